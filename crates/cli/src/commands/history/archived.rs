//! `history --from`: prints the changes in an archive, and the command that undoes a mistake.

use std::io::{self, BufWriter, Stdout, Write};
use std::ops::ControlFlow::{self, Break, Continue};

use archive::{ArchivedRevision, ChangeQuery, Destination, Error, FileError, read_changes};
use kvstore::wire::feed::Moment;
use kvstore::{KeyValue, Revision};
use serde_json::{Value, json};
use tokio::task::spawn_blocking;

use super::deletes::Deletes;
use super::mistake::{MistakeFinder, marks_namespace};
use super::proposal::{advice, revert_command};
use super::{is_delete, is_selected, more_changes, no_changes, table};
use crate::args::HistoryArgs;
use crate::backup;
use crate::context::CommandContext;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::key_filter::KeyFilter;
use crate::key_output::{self, Shown};
use crate::local_time::{local, utc};
use crate::output::{Format, visible, visible_short};
use crate::snapshot::Console;

/// This many rows wait at most until it is known whether the deletes among them are summarized.
const HELD_ROWS_MAX: usize = 1000;

const MARKED: &str = "(Kubernetes begins to delete this namespace)";

type Row = [String; 5];

pub(super) async fn run(
    context: &CommandContext,
    archive: Destination,
    filter: KeyFilter,
    args: HistoryArgs,
) -> Result<(), Failure> {
    let (since_ms, until_ms) = (args.since.unwrap_or(0), args.until.unwrap_or(u64::MAX));
    if since_ms > until_ms {
        let (since, until) = (local(since_ms), local(until_ms));
        return Err(Failure::usage(format!("--since is after --until: {since} and {until}"))
            .hint("add the dates, such as 'yesterday 23:50'"));
    }
    let (console, invocation) = (Console::from(context), context.invocation().clone());
    let listed = spawn_blocking(move || {
        let (keys, is_wanted) = (&filter.keys, &|key: &[u8]| filter.contains(key));
        let first_revision = Revision(args.rev);
        let query = ChangeQuery { keys, is_wanted, first_revision, since_ms, until_ms };
        list(&archive, (&query, &filter), &args, (&console, &invocation))
    });
    listed.await.map_err(|error| Failure::new(Exit::Unexpected, error.to_string()))?
}

fn list(
    destination: &Destination,
    (query, filter): (&ChangeQuery<'_>, &KeyFilter),
    args: &HistoryArgs,
    (console, invocation): (&Console, &Invocation),
) -> Result<(), Failure> {
    let (mut printer, mut finder) = (Printer::new(console, args), MistakeFinder::default());
    args.since.inspect(|it| console.note(&format!("the period starts at {}", local(*it))));
    args.until.inspect(|it| console.note(&format!("the period ends at {}", local(*it))));
    let archive = backup::open((destination, &args.storage), &args.identities, console)?;
    let mut printed = Ok(Continue(()));
    let coverage = read_changes(&archive, query, &mut |mut revision| {
        let is_in_period = !query.starts_after(revision.moment);
        finder.observe_namespaces(&revision, is_in_period);
        revision.changes.retain(|change| {
            is_in_period && (is_selected(&change.0, filter, args.only) || marks_namespace(change))
        });
        finder.observe(&revision);
        printed = printer.print(&revision);
        printed.as_ref().map_or(Break(()), |flow| *flow)
    });
    let _ = printed?;
    let coverage = coverage.map_err(|error| match error {
        Error::File(FileError::WrongKey(_)) => {
            Failure::from(error).hint("add its key, or start later with --since")
        }
        error => error.into(),
    })?;
    // The mistake may be among the changes that --limit has cut off.
    let mistakes = if printer.next.is_none() { finder.finish(filter) } else { Vec::new() };
    let commands = mistakes.iter().map(|it| revert_command(it, destination, args, invocation));
    printer.finish(json!({
        "revision": coverage.last.revision.0,
        "changes_from": coverage.first.revision.0 + 1,
        "more": printer.next.is_some(),
        "revert": Vec::from_iter(commands.clone().flatten()),
    }))?;
    if coverage.until_ms < query.until_ms {
        console.note(&format!("the archive is complete until {}", local(coverage.until_ms)));
    }
    match printer.next {
        Some(next) => console.note(&more_changes(next, printer.last)),
        None if printer.count == 0 => console.note(no_changes(filter)),
        None => {}
    }
    mistakes.iter().zip(commands).for_each(|(it, command)| console.note(&advice(it, command)));
    backup::check_coverage(&archive, coverage)
}

/// Lines are printed as they are known. A table or a document waits for the last.
struct Printer<'a> {
    console: &'a Console,
    out: BufWriter<crate::output::Screen<Stdout>>,
    limit: Option<u64>,
    count: u64,
    last: Option<Revision>,
    /// The revision of the first change beyond the limit.
    next: Option<Revision>,
    deletes: Option<Deletes>,
    /// The rows since `deletes` began, while it is not large, and whether each is a delete.
    held: Vec<(Row, bool)>,
    rows: Vec<Row>,
    objects: Vec<Value>,
}

impl<'a> Printer<'a> {
    fn new(console: &'a Console, args: &HistoryArgs) -> Printer<'a> {
        let (count, last, next, deletes, held, rows, objects) = Default::default();
        let (out, limit) = (BufWriter::new(crate::output::stdout()), args.limit);
        Printer { console, out, limit, count, last, next, deletes, held, rows, objects }
    }

    fn print(&mut self, revision: &ArchivedRevision) -> io::Result<ControlFlow<()>> {
        let ArchivedRevision { moment, changes } = revision;
        let deleted = changes.iter().filter(|(entry, _)| is_delete(entry)).count();
        if self.held.len() >= HELD_ROWS_MAX
            || changes.iter().any(marks_namespace)
            || self.deletes.as_ref().is_some_and(|it| it.ends_before(*moment, deleted))
        {
            self.end_deletes()?;
        }
        for change @ (entry, _) in changes {
            if Some(self.count) == self.limit {
                self.next = Some(moment.revision);
                return Ok(Break(()));
            }
            (self.count, self.last) = (self.count + 1, Some(moment.revision));
            match self.console.format {
                Format::Text | Format::Table => {
                    let value = marks_namespace(change).then(|| MARKED.to_owned());
                    self.add_row(
                        entry,
                        value.unwrap_or_else(|| visible_short(&entry.value)),
                        *moment,
                    )?;
                }
                Format::Jsonl => writeln!(self.out, "{}", object(entry, *moment))?,
                Format::Json => self.objects.push(object(entry, *moment)),
                Format::Value => {
                    key_output::print_line(&mut self.out, Format::Value, entry, Shown::Value)?;
                }
            }
        }
        if !self.out.buffer().is_empty() {
            self.console.suspend(|| self.out.flush())?;
        }
        Ok(Continue(()))
    }

    fn add_row(&mut self, entry: &KeyValue, value: String, moment: Moment) -> io::Result<()> {
        let kind = if is_delete(entry) { "delete" } else { "put" };
        let (revision, time) = (moment.revision.to_string(), local(moment.time_ms));
        self.held.push((
            [kind.to_owned(), revision, visible(&entry.key), value, time],
            is_delete(entry),
        ));
        if is_delete(entry) {
            Deletes::add(&mut self.deletes, moment, &entry.key);
        }
        match &self.deletes {
            Some(deletes) if deletes.is_large() => self.held.retain(|(_, is_delete)| !is_delete),
            Some(_) => return Ok(()),
            None => {}
        }
        self.release()
    }

    fn end_deletes(&mut self) -> io::Result<()> {
        if let Some(Deletes { first, last, keys, prefix, .. }) =
            self.deletes.take().filter(Deletes::is_large)
        {
            let revisions = match first.revision == last.revision {
                true => first.revision.to_string(),
                false => format!("{}-{}", first.revision, last.revision),
            };
            let (prefix, keys) = (visible(&prefix) + "*", format!("({keys} keys)"));
            self.held
                .push((["delete".to_owned(), revisions, prefix, keys, local(first.time_ms)], true));
        }
        self.release()
    }

    fn release(&mut self) -> io::Result<()> {
        for (row, _) in self.held.drain(..) {
            match self.console.format {
                Format::Table => self.rows.push(row),
                _ => writeln!(self.out, "{}", row.join("\t"))?,
            }
        }
        Ok(())
    }

    /// `document` has the fields of the JSON document, except for the changes.
    fn finish(&mut self, mut document: Value) -> io::Result<()> {
        self.end_deletes()?;
        match (self.console.format, document.as_object_mut()) {
            (Format::Table, _) => {
                let mut table = table();
                self.rows.drain(..).for_each(|row| table.row(row.to_vec()));
                writeln!(self.out, "{table}")?;
            }
            (Format::Json, Some(fields)) => {
                fields.insert("changes".to_owned(), std::mem::take(&mut self.objects).into());
                writeln!(self.out, "{document:#}")?;
            }
            _ => {}
        }
        self.out.flush()
    }
}

fn object(entry: &KeyValue, moment: Moment) -> Value {
    let mut fields = kvhttp::json::change(key_output::borrowed(entry), None);
    fields.insert("time".to_owned(), utc(moment.time_ms).into());
    fields.into()
}
