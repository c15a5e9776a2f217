//! `history` and `compact`: the changes of keys, and the command that discards them.

mod archived;
mod deletes;
mod mistake;
mod proposal;

use std::io::{self, BufWriter, Write};
use std::time::{Instant, UNIX_EPOCH};

use kvstore::{Change, ChangeKind, HistoryStream, KeyValue, Keys, Revision};
use serde_json::{Value, json};

use crate::args::{CompactArgs, EventType, HistoryArgs};
use crate::context::{self, CommandContext};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::key_filter::KeyFilter;
use crate::key_output::{self, Shown};
use crate::output::{self, Answer, Format, Table};
use crate::quote::quoted;
use crate::requests::Selection;

/// The revision of the first write to a new cluster. A history that begins here is complete.
const FIRST_WRITE: Revision = Revision(2);

/// `kvctl history`. Lines are printed as they arrive; a table or a document waits for the last.
pub(super) async fn history(context: &CommandContext, args: HistoryArgs) -> Result<(), Failure> {
    let filter = args.keys.selected()?;
    if let Some(archive) = args.from.clone() {
        return archived::run(context, archive, filter, args).await;
    }
    if archive::StorageOptions::from(&args.storage).is_given()
        || !args.identities.identity.is_empty()
    {
        return Err(Failure::usage("the options for an archive need --from DEST"));
    }
    let start = Instant::now();
    let mut stream = open(context, &filter, &args).await?;
    let oldest = stream.oldest_revision();
    if args.rev == 0 && oldest > FIRST_WRITE {
        context.note(&format!(
            "the history starts at revision {oldest}; to read the value before a change, use: get \
             KEY --rev N"
        ));
        context
            .note("earlier changes are compacted; to read them from an archive, add --from DEST");
    }
    let mut out = BufWriter::new(output::stdout());
    let (mut kept, mut count, mut last) = (Vec::new(), 0, None);
    let next = loop {
        let read = stream.next().await;
        let change = match read.map_err(|error| context.read_failed(&Selection::Other, error))? {
            Some(change) if !is_selected(&change.entry, &filter, args.only) => continue,
            Some(change) if Some(count) != args.limit => change,
            beyond => break beyond.map(|change| change.entry.mod_revision),
        };
        (count, last) = (count + 1, Some(change.entry.mod_revision));
        match context.format() {
            Format::Text => writeln!(out, "{}", columns(&change, output::visible).join("\t"))?,
            Format::Jsonl => writeln!(out, "{}", change_json(&change))?,
            Format::Value => {
                key_output::print_line(&mut out, Format::Value, &change.entry, Shown::Value)?
            }
            Format::Table | Format::Json => kept.push(change),
        }
    };
    if context.format() == Format::Table {
        let mut table = table();
        kept.iter().for_each(|change| table.row(columns(change, output::visible_short)));
        writeln!(out, "{table}")?;
    } else if context.format() == Format::Json {
        let document = json!({
            "revision": stream.revision().0,
            "changes_from": oldest.0,
            "more": next.is_some(),
            "changes": kept.iter().map(change_json).collect::<Value>(),
        });
        writeln!(out, "{document:#}")?;
    }
    out.flush()?;
    context.trace(stream.revision(), start);
    match next {
        Some(next) => context.note(&more_changes(next, last)),
        None if count == 0 => context.note(no_changes(&filter)),
        None => {}
    }
    Ok(())
}

fn is_selected(entry: &KeyValue, filter: &KeyFilter, only: Option<EventType>) -> bool {
    filter.contains(&entry.key)
        && only.is_none_or(|it| (it == EventType::Delete) == is_delete(entry))
}

fn is_delete(entry: &KeyValue) -> bool {
    entry.version == 0
}

/// `last` is the revision of the last change that was printed.
fn more_changes(next: Revision, last: Option<Revision>) -> String {
    let more = "more changes exist than --limit allows";
    match Some(next) == last {
        true => format!(
            "{more}, including more at revision {next}; raise --limit and continue with --rev \
             {next}"
        ),
        false => format!("{more}; continue with --rev {next}"),
    }
}

fn no_changes(filter: &KeyFilter) -> &'static str {
    match filter.keys {
        Keys::Key(_) => "no changes found for this key; to match a key prefix, use --prefix",
        _ => "no changes found",
    }
}

async fn open(
    context: &CommandContext,
    filter: &KeyFilter,
    args: &HistoryArgs,
) -> Result<HistoryStream, Failure> {
    let mut call = context.client().history(filter.keys.clone());
    if args.rev > 0 {
        call = call.since(Revision(args.rev));
    }
    if args.stale {
        call = call.stale();
    }
    call.stream().await.map_err(|error| match context.read_failed(&Selection::Other, error) {
        failure if failure.exit() == Exit::Compacted => {
            failure.hint("to read earlier changes from an archive, add --from DEST")
        }
        failure => failure,
    })
}

pub(super) fn type_name(change: &Change) -> &'static str {
    if change.kind == ChangeKind::Delete { "delete" } else { "put" }
}

fn table() -> Table {
    Table::new(&["type", "revision", "key", "value", "time"]).data(&["key", "value"])
}

fn columns(change: &Change, escape: fn(&[u8]) -> String) -> Vec<String> {
    vec![
        type_name(change).to_owned(),
        change.entry.mod_revision.to_string(),
        escape(&change.entry.key),
        escape(&change.entry.value),
        change.time.map_or("-".to_owned(), |time| output::utc_minute(time) + "Z"),
    ]
}

pub(super) fn change_json(change: &Change) -> Value {
    let since_1970 = change.time.and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    let minute = since_1970.and_then(|time| u32::try_from(time.as_secs() / 60).ok());
    kvhttp::json::change(key_output::borrowed(&change.entry), minute).into()
}

/// The oldest revision that can be read after a compaction.
struct Compacted(Revision);

impl Answer for Compacted {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "compacted: the history begins at revision {}", self.0)
    }

    fn json(&self) -> Value {
        json!({ "oldest_revision": self.0.0 })
    }

    fn value(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "{}", self.0)
    }
}

/// `kvctl compact`.
pub(super) async fn compact(context: &CommandContext, args: CompactArgs) -> Result<(), Failure> {
    let revision = Revision(args.revision);
    if context.asks_before_deleting() {
        let question = format!("discard the history of all keys before revision {revision}?");
        context::ask(&question, "nothing was compacted").await?;
    }
    match context.client().compact(revision).await.map_err(Failure::from) {
        Ok(oldest) => {
            if oldest > revision {
                context.note(&format!("revision {revision} is already compacted"));
            }
            context.confirm(&Compacted(oldest))
        }
        Err(failure) if failure.exit() == Exit::Unknown => {
            let fences = context.fences().iter().map(|it| quoted(format!("--fence={it}")));
            let options = String::from_iter(fences.map(|option| format!(" {option}")));
            Err(failure.hint(format!("it is safe to retry: kvctl compact {revision}{options}")))
        }
        Err(failure) => Err(failure),
    }
}
