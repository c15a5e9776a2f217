//! The input of an import. A thread reads and parses it, so that a pipe that stalls holds up
//! neither the writes in flight nor Ctrl-C.

use std::fs::File;
use std::io::{self, IsTerminal, Read, Seek};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kvstore::config::Config;

use super::batch::{Batcher, Batches};
use super::document::{self, DocumentError};
use super::format::Format;
use super::record::{self, RECORD_BYTES_MAX, Rules};
use crate::args::ImportArgs;
use crate::context::CommandContext;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::file_kind::FileKind;
use crate::stdin::Stdin;
use crate::text_lines::{TextError, TextLines};

const ETCD_LINES: &str = "the line looks like an element of etcd's `kvs`, whose base64 would be \
    stored without decoding\nhint: import the output of `etcdctl get -w json` unchanged, or remove \
    `create_revision` if the key and the value are plain text";

/// An open input.
#[derive(Clone)]
pub(super) struct Source {
    file: Arc<File>,
    path: PathBuf,
    /// Where a regular file begins; `None` for a stream, which can be read only once.
    start: Option<u64>,
    rules: Rules,
}

impl Source {
    pub(super) async fn open(context: &CommandContext, args: &ImportArgs) -> Result<Self, Failure> {
        let path = args.file.clone();
        let failed = |error| Failure::file("read", &args.file, &error);
        let mut file = if path != Path::new("-") {
            // Opening a named pipe waits for its writer.
            let opened = tokio::task::spawn_blocking(|| File::open(path)).await;
            opened.map_err(io::Error::other).flatten().map_err(failed)?
        } else if context.stdin() == Stdin::Taken {
            return Err(Failure::usage("cannot read `-`: the shell is using standard input")
                .hint("specify a file: kvctl import FILE"));
        } else if io::stdin().is_terminal() {
            return Err(Failure::usage("cannot read `-`: standard input is a terminal")
                .hint("specify a file: kvctl import FILE"));
        } else {
            io::stdin().as_fd().try_clone_to_owned().map_err(failed)?.into()
        };
        let is_regular = file.metadata().map_err(failed)?.is_file();
        let start = is_regular.then(|| file.stream_position()).transpose().map_err(failed)?;
        // A configuration can only make the default limits stricter.
        let config = context.file().and_then(|path| Config::load(path).ok());
        let limits = config.unwrap_or_default().limits.command;
        let (file, path) = (Arc::new(file), args.file.clone());
        let rules = Rules {
            limits,
            from_line: args.from_line,
            allows_empty_values: args.allow_empty_values,
            allows_partial: args.allow_partial,
            drops_flags: args.drop_flags,
        };
        Ok(Source { file, path, start, rules })
    }

    /// Whether it can be read more than once.
    pub(super) fn is_regular(&self) -> bool {
        self.start.is_some()
    }

    /// Begins a pass over the records from `--from-line` on.
    pub(super) fn read(&self) -> Result<Batches, Failure> {
        let failed = |error| Failure::file("read", &self.path, &error);
        if let Some(start) = self.start {
            (&*self.file).seek(io::SeekFrom::Start(start)).map_err(failed)?;
        }
        let (source, (batcher, batches)) = (self.clone(), Batcher::channel());
        let parse = move || {
            let result = source.parse(&batcher);
            batcher.finish(result);
        };
        std::thread::Builder::new().spawn(parse).map_err(failed)?;
        Ok(batches)
    }

    fn parse(&self, batcher: &Batcher) -> Result<(), Failure> {
        let failed = |error| Failure::file("read", &self.path, &error);
        let mut text = TextLines::new(batcher.before_reading(&*self.file), RECORD_BYTES_MAX);
        let format = text.peek(Format::detect).map_err(failed)?.unwrap_or_default();
        batcher.batch.borrow_mut().format = format;
        let (last, warnings) = if format == Format::JsonLines {
            (self.parse_lines(text, batcher)?, Vec::new())
        } else {
            match document::read(text, format, &self.rules, &mut |record| batcher.push(record)) {
                Ok(summary) => (summary.entries, summary.warnings),
                Err(DocumentError::Io(error)) => return Err(failed(error)),
                Err(DocumentError::Invalid(at, why)) => return Err(self.invalid(at, &why)),
            }
        };
        let (from, (unit, _)) = (self.rules.from_line, format.unit());
        if from - 1 > last {
            let what = format!("--from-{unit} is {from}, but the input ends at {unit} {last}");
            return Err(Failure::usage(what));
        }
        batcher.batch.borrow_mut().warnings = warnings;
        Ok(())
    }

    /// Returns the number of the last line.
    fn parse_lines(
        &self,
        mut lines: TextLines<impl Read>,
        batcher: &Batcher,
    ) -> Result<u64, Failure> {
        let mut number = 0;
        loop {
            number += 1;
            let is_skipped = number < self.rules.from_line;
            let parsed = match lines.next_line() {
                Ok(None) => return Ok(number - 1),
                Ok(Some(_)) | Err(TextError::Encoding(_)) if is_skipped => continue,
                Ok(Some(line)) if number == 1 && record::resembles_etcd(&line) => {
                    return Err(self.invalid(Some("line 1".to_owned()), ETCD_LINES));
                }
                Ok(Some(line)) => record::parse(&line, &self.rules),
                Err(TextError::Io(error)) => return Err(Failure::file("read", &self.path, &error)),
                Err(error) => Err(error.to_string()),
            };
            batcher.push(parsed.map_err(|why| self.bad_line(number, &why, lines.head()))?);
        }
    }

    fn bad_line(&self, number: u64, why: &str, head: &[u8]) -> Failure {
        if let Some(kind) = FileKind::detect(head).filter(|it| number == 1 && !it.is_importable()) {
            let [what, next] = kind.explain(&self.path, "kvctl import -");
            let what = format!("{} is not in JSON Lines format: {what}", self.name());
            return Failure::usage(what).hint(next);
        }
        let failure = self
            .invalid(Some(format!("line {number}")), why)
            .hint(r#"each line must look like this: {"key":"ana","value":"4"}"#);
        match number == 1 && FileKind::detect(head).is_none() {
            true => {
                failure.hint("from another store, use `etcdctl get -w json` or `consul kv export`")
            }
            false => failure,
        }
    }

    fn invalid(&self, position: Option<String>, why: &str) -> Failure {
        let position = position.map(|it| format!(", {it}")).unwrap_or_default();
        Failure::from_text(Exit::Usage, &format!("{}{position}: {why}", self.name()))
    }

    fn name(&self) -> String {
        match self.path == Path::new("-") {
            true => "standard input".to_owned(),
            false => self.path.display().to_string(),
        }
    }
}
