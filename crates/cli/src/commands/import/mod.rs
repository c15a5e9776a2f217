//! `import`: keys from a file into a running cluster. A regular file is read up to three times: to
//! check it, to compare it with the cluster if a user is to be asked, and to write it. A stream is
//! read once. In etcd's and Consul's formats, entries take the place of lines.

mod batch;
mod document;
mod format;
mod pipeline;
mod record;
mod request;
mod source;

use std::io::{self, IsTerminal, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use serde_json::{Value, json};

use super::leased_keys::not_copied;
use super::write::keys_in_words;
use crate::args::ImportArgs;
use crate::context::{CommandContext, ask, can_ask};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Answer;
use crate::quote::quoted;
use format::Format;
use pipeline::{Counts, Pipeline};
use request::Action;
use source::Source;

/// How long Ctrl-C waits for the writes in flight, so that their outcome is known.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
const NOTHING_WRITTEN: &str = "nothing was written";
const EMPTY_INPUT: &str =
    "the input is empty; if it came from an export, check the export's prefix and exit code";
const ETCD_NOTE: &str = "an import does not keep etcd's revisions, leases or users; to replace an \
    etcd cluster, see MIGRATION.md in the manual";

/// `kvctl import`.
pub(super) async fn run(
    context: &CommandContext,
    args: ImportArgs,
    interrupted: impl Future<Output = ()>,
) -> Result<(), Failure> {
    let mut pipeline = Pipeline::new(context.client(), action(&args), args.from_line);
    let result = tokio::select! {
        // Ctrl-C also ends the program before a pipe, which looks like the end of the input.
        biased;
        () = interrupted => {
            // What is not answered by then is reported as unknown.
            let _ = tokio::time::timeout(DRAIN_TIMEOUT, pipeline.drain()).await;
            Err(Failure::interrupted())
        }
        result = import(context, &args, &mut pipeline) => result,
    };
    result.map_err(|failure| stopped(context, &args, &pipeline, failure))?;
    let mut counts = pipeline.counts;
    if args.dry_run && args.if_absent {
        counts.unchanged += std::mem::take(&mut counts.replaced);
    }
    let lines = pipeline.next_line - args.from_line;
    if pipeline.next_line == 1 {
        // Unlike the documents of etcd and Consul, no lines are also what a failed export prints.
        if pipeline.format == Format::JsonLines && !args.allow_partial {
            return Err(Failure::usage(EMPTY_INPUT).hint("to accept it, add --allow-partial"));
        }
        context.note(EMPTY_INPUT);
    } else if pipeline.format == Format::Etcd {
        context.note(ETCD_NOTE);
    }
    let summary =
        ImportSummary { counts, lines, format: pipeline.format, is_dry_run: args.dry_run };
    if args.dry_run { context.answer(&summary) } else { context.confirm(&summary) }?;
    match counts.skipped_leases - counts.skipped_locks {
        keys if keys == 0 || args.skip_leased => Ok(()),
        keys => Err(not_copied(format!("skipped {} attached to a lease", keys_in_words(keys)))),
    }
}

fn action(args: &ImportArgs) -> Action {
    match args {
        ImportArgs { dry_run: true, skip_unchanged: true, .. } => Action::CompareWithLease,
        ImportArgs { dry_run: true, .. } => Action::Compare,
        ImportArgs { if_absent: true, .. } => Action::SetIfAbsent,
        ImportArgs { skip_unchanged: true, .. } => Action::SetIfChanged,
        _ => Action::Set,
    }
}

async fn import(
    context: &CommandContext,
    args: &ImportArgs,
    pipeline: &mut Pipeline,
) -> Result<(), Failure> {
    let source = Source::open(context, args).await?;
    let lines = if source.is_regular() { Some(check(context, &source).await?) } else { None };
    if !args.dry_run && !args.if_absent && !context.assumes_yes() && can_ask() {
        confirm(context, &source, args.from_line, lines).await?;
    }
    let step = if args.dry_run { "comparing" } else { "writing" };
    pipeline.run(source.read()?, progress_bar(context, step, lines)).await?;
    if !source.is_regular() {
        warn(context, &pipeline.warnings);
    }
    Ok(())
}

/// Parses the whole input, and returns the number of its records.
async fn check(context: &CommandContext, source: &Source) -> Result<u64, Failure> {
    let (mut input, mut lines) = (source.read()?, 0);
    let bar = progress_bar(context, "checking", None);
    while let Some(batch) = input.recv().await {
        let batch = batch?;
        lines += batch.records.len() as u64;
        bar.set_prefix(batch.format.unit().1);
        bar.set_position(lines);
        if !batch.warnings.is_empty() {
            bar.suspend(|| warn(context, &batch.warnings));
        }
    }
    Ok(lines)
}

/// These warnings mean that data may be missing, so `-q` does not suppress them.
fn warn(context: &CommandContext, warnings: &[String]) {
    for text in warnings {
        context.notice(&format!("warning: {text}"), &json!({ "warning": text }));
    }
}

/// Asks the user if existing keys would get other values.
async fn confirm(
    context: &CommandContext,
    source: &Source,
    from_line: u64,
    lines: Option<u64>,
) -> Result<(), Failure> {
    if context.client().list("").limit(1).count().await? == 0 {
        return Ok(());
    }
    let what = if source.is_regular() {
        let mut comparison = Pipeline::new(context.client(), Action::Compare, from_line);
        comparison.run(source.read()?, progress_bar(context, "comparing", lines)).await?;
        match comparison.counts.replaced {
            0 => return Ok(()),
            replaced => format!("{} would change existing keys", comparison.format.count(replaced)),
        }
    } else {
        "Piped input cannot be checked in advance and may change existing keys".to_owned()
    };
    ask(&format!("{what}. Continue?"), "use --if-absent to keep existing keys unchanged").await
}

fn progress_bar(context: &CommandContext, step: &'static str, lines: Option<u64>) -> ProgressBar {
    if context.is_quiet() || !io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let (bar, template) = match lines {
        Some(lines) => (ProgressBar::new(lines), "{msg} {bar:30} {pos}/{len} {prefix}, {eta} left"),
        None => (ProgressBar::no_length(), "{msg} {pos} {prefix}"),
    };
    if let Ok(style) = ProgressStyle::with_template(template) {
        bar.set_style(style);
    }
    bar.with_message(step).with_finish(ProgressFinish::AndClear)
}

/// The failure, with how far the import has come and how to go on.
fn stopped(
    context: &CommandContext,
    args: &ImportArgs,
    pipeline: &Pipeline,
    failure: Failure,
) -> Failure {
    let Pipeline { next_line, counts, .. } = *pipeline;
    if args.dry_run || (counts.created + counts.replaced == 0 && !pipeline.has_unanswered()) {
        return failure.detail(NOTHING_WRITTEN).field("next_line", args.from_line);
    }
    // Most exit codes promise that nothing has happened.
    let exit = match failure.exit() {
        Exit::Interrupted => Exit::Interrupted,
        _ if pipeline.has_unanswered() => Exit::Unknown,
        _ => Exit::Unexpected,
    };
    let (line, lines) = pipeline.format.unit();
    let done = match next_line - 1 {
        last if last < args.from_line => format!("no {lines} are known to have been written"),
        last if last == args.from_line => format!("{line} {last} was written"),
        last => format!("{lines} {} to {last} were written", args.from_line),
    };
    let rest = match failure.exit() {
        Exit::Usage if !pipeline.has_unanswered() => format!("no later {lines} were written"),
        _ => {
            format!("some later {lines} may have been written, and it is safe to import them again")
        }
    };
    let from_line = format!("--from-{line} {next_line}");
    let fences = Vec::from_iter(context.fences().iter().map(|it| quoted(format!("--fence={it}"))));
    let flags = [
        args.if_absent.then_some("--if-absent"),
        args.skip_unchanged.then_some("--skip-unchanged"),
        args.skip_leased.then_some("--skip-leased"),
        args.drop_flags.then_some("--drop-flags"),
        args.allow_empty_values.then_some("--allow-empty-values"),
        args.allow_partial.then_some("--allow-partial"),
    ];
    let mut options = Vec::from_iter(flags.into_iter().flatten());
    options.extend(fences.iter().chain([&from_line]).map(String::as_str));
    let (how, command) = match args.file == Path::new("-") {
        true => {
            let program = context.invocation().program_outside();
            (
                "to resume, pipe the complete input to",
                format!("{program} import - {}", options.join(" ")),
            )
        }
        false => {
            let file = args.file.as_os_str().as_bytes();
            ("to resume, run", context.invocation().command("import", &options, &[file]))
        }
    };
    Failure::from_text(exit, &failure.to_string())
        .detail(format!("{done}; {rest}"))
        .verbatim(format!("hint: {how}: {command}"))
        .field("next_line", next_line)
}

struct ImportSummary {
    counts: Counts,
    lines: u64,
    format: Format,
    is_dry_run: bool,
}

impl Answer for ImportSummary {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let Counts { created, replaced, unchanged, skipped_leases, .. } = self.counts;
        let verb = if self.is_dry_run { "dry run: would import" } else { "imported" };
        let lines = self.format.count(created + replaced + unchanged + skipped_leases);
        write!(out, "{verb} {lines}: {created} created, {replaced} replaced")?;
        for (count, what) in [(unchanged, "unchanged"), (skipped_leases, "with a lease skipped")] {
            if count > 0 {
                write!(out, ", {count} {what}")?;
            }
        }
        writeln!(out)
    }

    fn json(&self) -> Value {
        json!({
            "dry_run": self.is_dry_run,
            "format": self.format.name(),
            "lines": self.lines,
            "created": self.counts.created,
            "replaced": self.counts.replaced,
            "unchanged": self.counts.unchanged,
            "skipped_leases": self.counts.skipped_leases,
        })
    }
}
