//! `revert`: returns keys to an earlier state, with conditional writes.

mod plan;
mod spool;

use std::io::{self, Write};

use futures_util::{StreamExt, stream};
use kvstore::{Client, Error, ErrorKind, Keys, Revision};
use serde_json::{Value, json};

use self::spool::{Action, Spool, Step};
use super::write::keys_in_words;
use crate::args::RevertArgs;
use crate::context::{CommandContext, ask, can_ask};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::key_filter::{KeyFilter, is_terminating_namespace};
use crate::output::{Answer, Format, json_key, visible};

const WRITES_IN_FLIGHT: usize = 64;

/// `kvctl revert`.
pub(super) async fn run(context: &CommandContext, args: RevertArgs) -> Result<(), Failure> {
    let (filter, is_dry_run) = (args.keys.selected()?, args.dry_run);
    // Loading an archive takes long, so an unusable cluster is reported first.
    plan::list(context, &filter).keys_only().limit(1).await?;
    let (mut earlier, revision) = plan::earlier_keys(context, filter.clone(), args).await?;
    check_earlier(context, (&filter, revision), &mut earlier)?;
    let mut plan = plan::plan(context, &filter, earlier).await?;
    // A reader that has left must not make the command look successful.
    let unprinted = |failure: Failure| match is_dry_run {
        true => failure,
        false => Failure::new(Exit::Unexpected, "cannot print the list; nothing was changed"),
    };
    let mut changes = Vec::new();
    for step in plan.steps()? {
        match context.format() {
            Format::Json => changes.push(step?.json()),
            _ => context.answer(&step?).map_err(unprinted)?,
        }
    }
    let planned = Summary { revision, counts: plan.counts, conflicts: 0, is_done: false, changes };
    if is_dry_run || planned.writes() == 0 {
        return context.answer(&planned);
    }
    if !context.assumes_yes() {
        if !can_ask() || context.format() == Format::Json {
            context.answer(&planned)?;
            return Err(Failure::usage("confirmation is required; nothing was changed")
                .hint(format!("to apply these changes, use --rev {revision} --yes")));
        }
        let question =
            format!("Revert {} to revision {revision}?", keys_in_words(planned.writes()));
        ask(&question, "nothing was changed").await?;
    }
    let done = Summary { counts: [0; 4], is_done: true, ..planned };
    let done = apply(context, &mut plan, done).await?;
    context.confirm(&done)?;
    match done.conflicts {
        0 => Ok(()),
        count => Err(Failure::new(
            Exit::ConditionFailed,
            format!("did not revert {} that changed after the preview", keys_in_words(count)),
        )
        .hint(format!("to see what remains, run the command again with --rev {revision}"))),
    }
}

/// Reports an earlier state that is unlikely to be the wanted one.
fn check_earlier(
    context: &CommandContext,
    (filter, revision): (&KeyFilter, Revision),
    earlier: &mut Spool,
) -> Result<(), Failure> {
    match (&filter.namespace, &filter.keys) {
        _ if earlier.counts != [0; 4] => {}
        (Some(name), _) => {
            let text = format!("the namespace {name} had no keys at revision {revision}");
            return Err(Failure::new(Exit::NotFound, text).hint("check its name and the revision"));
        }
        (None, Keys::Key(_)) => context.note(&format!(
            "this key did not exist at revision {revision}; to match a key prefix, use --prefix"
        )),
        _ => {}
    }
    for step in earlier.steps()? {
        let Step { key, value, .. } = step?;
        if is_terminating_namespace(&key, &value) {
            let text = format!("Kubernetes was deleting {} at revision {revision}", visible(&key));
            if filter.namespace.is_some() {
                return Err(Failure::new(Exit::Refused, text)
                    .detail("it would delete the restored namespace again")
                    .hint("to find the revision before that, use `history` with --from"));
            }
            context.warn(&format!("{text}, and will delete it again"));
        }
    }
    Ok(())
}

async fn apply(
    context: &CommandContext,
    plan: &mut Spool,
    mut done: Summary,
) -> Result<Summary, Failure> {
    let revision = done.revision;
    let writes = stream::iter(plan.steps()?).map(async |step| {
        let step = step?;
        let result = write(context.client(), &step).await;
        Ok::<_, Failure>((step, result))
    });
    let mut results = writes.buffer_unordered(WRITES_IN_FLIGHT);
    let mut first_failure = None;
    while let Some(written) = results.next().await {
        let (Step { mut action, key, .. }, result) = written?;
        let key = visible(&key);
        match result {
            Ok(()) => {}
            Err(error) if error.kind() == ErrorKind::ConditionFailed => {
                context.warn(&format!("{key} has changed after the preview, and was left alone"));
                done.conflicts += 1;
                continue;
            }
            Err(error) if error.kind() == ErrorKind::LeaseLost && context.fences().is_empty() => {
                action = Action::Skip;
            }
            // A value that is too large for this protocol must not block the other keys.
            Err(error) if error.http_status() == 413 => {
                context.warn(&format!("{key} was not reverted: {error}"));
                first_failure.get_or_insert(Failure::from(error).detail(format!("key: {key}")));
                continue;
            }
            Err(error) => {
                return Err(Failure::from(error)
                    .detail(format!("at least {} reverted", keys_in_words(done.writes())))
                    .hint(format!(
                        "to revert the rest, run the command again with --rev {revision}"
                    )));
            }
        }
        done.counts.get_mut(action as usize).into_iter().for_each(|count| *count += 1);
    }
    match first_failure {
        Some(failure) => context.confirm(&done).and(Err(failure)),
        None => Ok(done),
    }
}

async fn write(client: &Client, step: &Step) -> Result<(), Error> {
    let Step { action, key, value, lease, seen } = step;
    let set = || client.set(key, value).if_revision(*seen);
    match (action, lease) {
        (Action::Skip, _) => Ok(()),
        (Action::Delete, _) => client.delete(key).if_revision(*seen).await.map(drop),
        (_, Some(id)) => set().lease(*id).await.map(drop),
        (_, None) => set().await.map(drop),
    }
}

impl Answer for Step {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let key = visible(&self.key);
        match self.action {
            Action::Create => writeln!(out, "+ {key}"),
            Action::Change => writeln!(out, "~ {key}"),
            Action::Delete => writeln!(out, "- {key}"),
            Action::Skip => writeln!(out, "! {key} (its lease has ended)"),
        }
    }

    fn json(&self) -> Value {
        let action = match self.action {
            Action::Create => "create",
            Action::Change => "change",
            Action::Delete => "delete",
            Action::Skip => "skip",
        };
        let mut fields = serde_json::Map::from_iter([("action".to_owned(), json!(action))]);
        json_key(&mut fields, &self.key);
        fields.into()
    }
}

struct Summary {
    revision: Revision,
    /// The number of keys with each action.
    counts: [u64; 4],
    conflicts: u64,
    is_done: bool,
    /// The steps, if they are printed as a part of one JSON document.
    changes: Vec<Value>,
}

impl Summary {
    fn writes(&self) -> u64 {
        let [created, changed, deleted, _] = self.counts;
        created + changed + deleted
    }
}

impl Answer for Summary {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let Summary { revision, counts: [created, changed, deleted, skipped], is_done, .. } = self;
        if self.counts == [0; 4] && !is_done {
            return writeln!(out, "no key differs from revision {revision}");
        }
        let verb = if *is_done { "reverted" } else { "would revert" };
        writeln!(
            out,
            "{verb} to revision {revision}: {created} created, {changed} changed, {deleted} \
             deleted, {skipped} skipped"
        )
    }

    fn json(&self) -> Value {
        let mut document = self.json_lines().pop().unwrap_or_default();
        if let Some(fields) = document.as_object_mut() {
            fields.insert("changes".to_owned(), self.changes.clone().into());
        }
        document
    }

    fn json_lines(&self) -> Vec<Value> {
        let [created, changed, deleted, skipped] = self.counts;
        vec![json!({
            "revision": self.revision.0,
            "applied": self.is_done,
            "created": created,
            "changed": changed,
            "deleted": deleted,
            "skipped": skipped,
            "conflicts": self.conflicts,
        })]
    }
}
