//! `set`, `cas` and `del`: what changes something.

use std::io::{self, IsTerminal, Read, Write};
use std::time::Duration;

use bytes::Bytes;
use kvstore::store::command::CommandLimits;
use kvstore::{Deleted, RequestId, Revision, Set, Written};
use serde_json::{Map, Value, json};

use crate::args::{CasArgs, Command, DelArgs, ExpiryArgs, SetArgs, ValueSource};
use crate::context::CommandContext;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{self, Answer};
use crate::requests::Selection;
use crate::stdin::Stdin;

/// How long `set` and `cas` wait to learn whether the key had a lease.
const FORMER_LEASE_TIMEOUT: Duration = Duration::from_millis(500);

/// What a write did, in one line.
pub(super) struct WriteAnswer {
    sentence: String,
    key: Option<Bytes>,
    result: WriteResult,
}

/// What the library says of it.
enum WriteResult {
    Written(Written),
    Deleted(Deleted),
}

impl WriteResult {
    fn revision(&self) -> Revision {
        match self {
            WriteResult::Written(written) => written.revision,
            WriteResult::Deleted(deleted) => deleted.revision,
        }
    }
}

impl WriteAnswer {
    pub(super) fn set(key: Bytes, value: &[u8], written: Written) -> WriteAnswer {
        let lease =
            written.lease.map(|id| format!(", expires with lease {id}")).unwrap_or_default();
        let sentence =
            format!("{} set to {}{lease}", output::visible(&key), output::visible_short(value));
        WriteAnswer { sentence, key: Some(key), result: WriteResult::Written(written) }
    }

    pub(super) fn deleted_key(key: Bytes, deleted: Deleted) -> WriteAnswer {
        let sentence = format!("{} deleted", output::visible(&key));
        WriteAnswer { sentence, key: Some(key), result: WriteResult::Deleted(deleted) }
    }

    pub(super) fn deleted_keys(deleted: Deleted) -> WriteAnswer {
        let bound = if deleted.is_complete { "" } else { "at least " };
        let sentence = format!("{bound}{} deleted", keys_in_words(deleted.keys));
        WriteAnswer { sentence, key: None, result: WriteResult::Deleted(deleted) }
    }
}

impl Answer for WriteAnswer {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "{}", self.sentence)
    }

    fn json(&self) -> Value {
        let mut object = Map::new();
        if let Some(key) = &self.key {
            output::json_key(&mut object, key);
        }
        object.insert("revision".to_owned(), json!(self.result.revision().0));
        match &self.result {
            // A script must not take a placeholder for a result.
            WriteResult::Written(Written { is_complete: false, .. })
            | WriteResult::Deleted(Deleted { is_complete: false, .. }) => {}
            WriteResult::Written(written) => {
                object.insert("create_revision".to_owned(), json!(written.create_revision.0));
                object.insert("mod_revision".to_owned(), json!(written.revision.0));
                object.insert("version".to_owned(), json!(written.version));
                object.extend(written.lease.map(|id| ("lease".to_owned(), json!(id.to_string()))));
            }
            WriteResult::Deleted(deleted) => {
                object.insert("deleted".to_owned(), json!(deleted.keys));
            }
        }
        Value::Object(object)
    }

    fn value(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "{}", self.result.revision())
    }
}

/// Describes the condition of a `set`, `cas` or `del`, for the message that it has failed.
pub(super) fn condition_of(command: &Command) -> Option<String> {
    let value = |value| format!("the value `{}`", output::visible_short(value));
    Some(match command {
        Command::Set(SetArgs { if_absent: true, .. }) => {
            "--if-absent requires that the key does not exist".to_owned()
        }
        Command::Set(SetArgs { if_rev: Some(0), .. })
        | Command::Del(DelArgs { if_rev: Some(0), .. }) => {
            "--if-rev 0 requires that the key does not exist".to_owned()
        }
        Command::Set(SetArgs { if_rev: Some(revision), .. })
        | Command::Del(DelArgs { if_rev: Some(revision), .. }) => {
            format!("--if-rev requires that the key was last changed at revision {revision}")
        }
        Command::Set(SetArgs { if_value: Some(expected), .. })
        | Command::Del(DelArgs { if_value: Some(expected), .. }) => {
            format!("--if-value requires that the key has {}", value(expected))
        }
        Command::Cas(args) => format!("cas requires that the key has {}", value(&args.old)),
        _ => return None,
    })
}

/// `kvctl set`.
pub(crate) async fn set(context: &CommandContext, args: SetArgs) -> Result<(), Failure> {
    let value = read_value(context, args.value).await?;
    let set = context.client().set(&args.key, value.clone());
    let set = match (args.if_absent, args.if_rev, args.if_value) {
        (true, _, _) => set.if_absent(),
        (_, Some(revision), _) => set.if_revision(Revision(revision)),
        (_, _, Some(value)) => set.if_value(value),
        _ => set,
    };
    put(context, args.key, &value, set, args.expiry, args.request).await
}

/// `kvctl cas`.
pub(crate) async fn cas(context: &CommandContext, args: CasArgs) -> Result<(), Failure> {
    let value = read_value(context, args.value).await?;
    let set = context.client().set(&args.key, value.clone()).if_value(args.old);
    put(context, args.key, &value, set, args.expiry, args.request).await
}

async fn put(
    context: &CommandContext,
    key: Bytes,
    value: &[u8],
    set: Set,
    expiry: ExpiryArgs,
    request: Option<RequestId>,
) -> Result<(), Failure> {
    let set = if let Some(request) = request { set.request_id(request) } else { set };
    let set = match expiry {
        ExpiryArgs { ttl: Some(ttl), .. } => set.ttl(ttl),
        ExpiryArgs { lease: Some(id), .. } => set.lease(id),
        ExpiryArgs { keep_lease: true, .. } => set.keep_lease(),
        _ => set,
    };
    let selection = Selection::Key(key.clone());
    let written = context.write(&selection, set, |it| it.revision).await?;
    context.on_acknowledgement();
    context.confirm(&WriteAnswer::set(key.clone(), value, written.clone()))?;
    if written.version > 1 && written.lease.is_none() && !context.is_quiet() {
        note_former_lease(context, &key, written.revision).await;
    }
    Ok(())
}

/// Says so if the write at this revision has taken a key off its lease. The reply to a plain set
/// has no place for that, so the history is asked. The write is done whatever comes of it.
async fn note_former_lease(context: &CommandContext, key: &Bytes, written: Revision) {
    // An earlier revision never changes, so the leader need not confirm its role for this read.
    let before =
        context.client().get(key).stale().at_revision(Revision(written.0.saturating_sub(1)));
    if let Ok(Ok(Some(before))) = tokio::time::timeout(FORMER_LEASE_TIMEOUT, before).await
        && let Some(id) = before.lease
    {
        let key = output::visible_short(key);
        context.note(&format!(
            "{key} no longer expires; --keep-lease would have kept it attached to lease {id}"
        ));
    }
}

/// `kvctl del`.
pub(crate) async fn del(context: &CommandContext, args: DelArgs) -> Result<(), Failure> {
    match (args.key.clone(), args.prefix.clone()) {
        (Some(key), _) => del_key(context, key, args).await,
        (None, Some(prefix)) => del_prefix(context, prefix, args.request).await,
        (None, None) => Err(Failure::usage("del requires a key or --prefix")),
    }
}

async fn del_key(
    context: &CommandContext,
    key: Bytes,
    DelArgs { if_rev, if_value, request, .. }: DelArgs,
) -> Result<(), Failure> {
    let mut delete = context.client().delete(&key);
    if let Some(value) = if_value {
        delete = delete.if_value(value);
    }
    if let Some(revision) = if_rev {
        delete = delete.if_revision(Revision(revision));
    }
    if let Some(request) = request {
        delete = delete.request_id(request);
    }
    let selection = Selection::Key(key.clone());
    let deleted = context.write(&selection, delete, |it| it.revision).await?;
    if deleted.keys == 0 {
        let sentence = format!("there is no key `{}`", output::visible_short(&key));
        return Err(Failure::new(Exit::NotFound, sentence).detail("nothing was deleted"));
    }
    context.on_acknowledgement();
    context.confirm(&WriteAnswer::deleted_key(key, deleted))
}

async fn del_prefix(
    context: &CommandContext,
    prefix: Bytes,
    request: Option<RequestId>,
) -> Result<(), Failure> {
    if prefix.is_empty() && context.may_not_delete_all() {
        let sentence = "an empty prefix matches every key";
        return Err(Failure::usage(sentence).hint("add --yes to delete all keys"));
    }
    let selection = Selection::Prefix(prefix.clone());
    if context.asks_before_deleting() {
        let counted = context.count(&selection, context.client().list(&prefix)).await?;
        let question = format!(
            "delete {} with prefix `{}`?",
            keys_in_words(counted.found),
            output::visible_short(&prefix)
        );
        context.ask(&question).await?;
    }
    let mut delete = context.client().delete_prefix(prefix);
    if let Some(request) = request {
        delete = delete.request_id(request);
    }
    let deleted = context.write(&selection, delete, |it| it.revision).await?;
    if deleted.keys > 0 {
        warn_if_oversized(context, deleted.revision).await;
    }
    context.on_acknowledgement();
    context.confirm(&WriteAnswer::deleted_keys(deleted))
}

/// Warns if the values that a write has deleted at `revision` will not stay in the history.
pub(super) async fn warn_if_oversized(context: &CommandContext, revision: Revision) {
    if !context.is_quiet()
        && let Some(warning) = context.client().cluster().oversized_revision_warning(revision).await
    {
        context.warn(&warning);
    }
}

pub(super) fn keys_in_words(keys: u64) -> String {
    match keys {
        1 => "1 key".to_owned(),
        _ => format!("{keys} keys"),
    }
}

/// Reads a value that comes from a file or from standard input, before anything is sent. Returns it
/// if it cannot be read a second time: then the line that repeats the write must contain it.
pub(super) async fn read_ahead(
    context: &CommandContext,
    command: &mut Command,
) -> Result<Option<Bytes>, Failure> {
    let source = match command {
        Command::Set(args) => &mut args.value,
        Command::Cas(args) => &mut args.value,
        _ => return Ok(None),
    };
    let is_there_again = match source {
        ValueSource::Inline(_) => return Ok(None),
        ValueSource::Stdin => false,
        ValueSource::File(path) => path.is_file(),
    };
    let value = read_value(context, source.clone()).await?;
    *source = ValueSource::Inline(value.clone());
    Ok((!is_there_again).then_some(value))
}

async fn read_value(context: &CommandContext, source: ValueSource) -> Result<Bytes, Failure> {
    match source {
        ValueSource::Inline(value) => Ok(value),
        ValueSource::File(path) => {
            let opened = path.clone();
            let read = move || read_all(std::fs::File::open(opened)?);
            blocking(read).await.map_err(|error| Failure::file("read", &path, &error))
        }
        ValueSource::Stdin if context.stdin() == Stdin::Taken => {
            Err(Failure::usage("cannot read `-`: the shell is using standard input")
                .hint("use --file, or pipe the value to kvctl outside the shell"))
        }
        ValueSource::Stdin => {
            if io::stdin().is_terminal() {
                context.note("type the value, then press Ctrl-D");
            }
            let read = || read_all(io::stdin().lock());
            let value = blocking(read).await.map_err(|error| {
                Failure::new(Exit::Unexpected, format!("cannot read standard input: {error}"))
            })?;
            // A command that fails before a pipe prints nothing, and must not erase the value.
            if value.is_empty() {
                return Err(Failure::usage("standard input is empty; nothing was written")
                    .hint("to store an empty value, pass '' in place of -, or --file /dev/stdin"));
            }
            Ok(value)
        }
    }
}

/// Reads on another thread, so that Ctrl-C is heard meanwhile.
async fn blocking(read: impl FnOnce() -> io::Result<Bytes> + Send + 'static) -> io::Result<Bytes> {
    tokio::task::spawn_blocking(read).await.map_err(io::Error::other)?
}

/// Everything there is, unless that is more than any command can carry.
pub(super) fn read_all(from: impl Read) -> io::Result<Bytes> {
    let bytes_max = u64::from(CommandLimits::default().command_bytes_max);
    let mut value = Vec::new();
    from.take(bytes_max + 1).read_to_end(&mut value)?;
    if value.len() as u64 > bytes_max {
        let what = format!("the value is too large (limit {bytes_max} bytes per command)");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, what));
    }
    Ok(Bytes::from(value))
}
