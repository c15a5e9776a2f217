//! The `revert` command that `history --from` proposes for a mistake.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use archive::Destination;
use kvstore::Keys;

use super::mistake::Mistake;
use crate::args::HistoryArgs;
use crate::invocation::Invocation;
use crate::local_time::describe;
use crate::quote::{quoted, quoted_at_prompt};

/// Introduces the command, and says what else it undoes.
pub(super) fn advice(mistake: &Mistake, command: Option<String>) -> String {
    let Mistake { description, moment, filter } = mistake;
    let Some((moment, command)) = moment.zip(command) else {
        return format!(
            "the beginning of {description} was not found; start earlier, or see: kvctl help backup"
        );
    };
    let effect = match &filter.keys {
        Keys::Key(_) => "run this command, which also undoes all later changes of that key",
        _ if filter.namespace.is_some() => {
            "stop every kube-controller-manager, and run this command, which also undoes all later \
             changes in the namespace"
        }
        _ => "run this command, which also undoes all later changes of the keys that it selects",
    };
    format!("if the mistake was {description} at {}, {effect}:\n  {command}", describe(moment))
}

/// The command has the options of `args` with which it reaches the archive.
pub(super) fn revert_command(
    Mistake { moment, filter, .. }: &Mistake,
    archive: &Destination,
    args: &HistoryArgs,
    invocation: &Invocation,
) -> Option<String> {
    let word = |text: &OsStr| match invocation.is_at_prompt() {
        true => quoted_at_prompt(&text.to_string_lossy()),
        false => quoted(text),
    };
    let option = |name: &str, value: &OsStr| {
        let separator = if value.as_bytes().starts_with(b"-") { '=' } else { ' ' };
        format!("--{name}{separator}{}", word(value))
    };
    let (mut options, mut operands) = (Vec::new(), Vec::new());
    match &filter.keys {
        Keys::Prefix(prefix) => options.push(option("prefix", OsStr::from_bytes(prefix))),
        Keys::Range(from, Some(to)) => {
            let [from, to] = [from, to].map(|it| word(OsStr::from_bytes(it)));
            options.push(format!("--range {from} {to}"));
        }
        Keys::Key(key) => operands.push(key.as_ref()),
        _ => return None,
    }
    options.extend(filter.namespace.iter().map(|it| option("namespace", it.as_ref())));
    options.push(format!("--rev {}", moment.as_ref()?.revision.0.saturating_sub(1)));
    options.push(option("from", &archive.argument()));
    let (storage, identities) = (&args.storage, &args.identities.identity);
    options.extend(storage.s3_endpoint.iter().map(|it| option("s3-endpoint", it.as_ref())));
    options.extend(storage.s3_credentials.iter().map(|it| option("s3-credentials", it.as_ref())));
    options.extend(storage.instance_role.then(|| "--instance-role".to_owned()));
    options.extend(identities.iter().map(|it| option("identity", it.as_ref())));
    let options = Vec::from_iter(options.iter().map(String::as_str));
    Some(invocation.command("revert", &options, &operands))
}
