//! The input of an import. A thread reads and parses it, so that a pipe that stalls holds up
//! neither the writes in flight nor Ctrl-C.

use std::fs::File;
use std::io::{self, IsTerminal, Read, Seek};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kvstore::config::Config;
use kvstore::store::command::CommandLimits;
use tokio::sync::mpsc;

use super::record::{self, Record};
use crate::args::ImportArgs;
use crate::context::{CommandContext, Stdin};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::file_kind::FileKind;
use crate::text_lines::{TextError, TextLines};

/// The largest key and value fit, with every byte escaped as `\u0000`.
const LINE_BYTES_MAX: usize = 10 << 20;

/// The records of consecutive lines, one for each. A failure is the last item of a pass.
pub(super) type Batch = Result<Vec<Record>, Failure>;

/// An open input.
#[derive(Clone)]
pub(super) struct Source {
    file: Arc<File>,
    path: PathBuf,
    /// Where a regular file begins; `None` for a stream, which can be read only once.
    start: Option<u64>,
    from_line: u64,
    limits: CommandLimits,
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
        Ok(Source { file, path, start, from_line: args.from_line, limits })
    }

    /// Whether it can be read more than once.
    pub(super) fn is_regular(&self) -> bool {
        self.start.is_some()
    }

    /// Begins a pass over the lines from `--from-line` on.
    pub(super) fn read(&self) -> Result<mpsc::Receiver<Batch>, Failure> {
        let failed = |error| Failure::file("read", &self.path, &error);
        if let Some(start) = self.start {
            (&*self.file).seek(io::SeekFrom::Start(start)).map_err(failed)?;
        }
        let (sender, receiver) = mpsc::channel(2);
        let source = self.clone();
        std::thread::Builder::new().spawn(move || source.send_all(&sender)).map_err(failed)?;
        Ok(receiver)
    }

    /// A batch is what one read has brought, which bounds its size.
    fn send_all(&self, sender: &mpsc::Sender<Batch>) {
        let mut lines = TextLines::new(&*self.file, LINE_BYTES_MAX);
        let (mut batch, mut number) = (Vec::new(), 0);
        let failure = loop {
            match self.next_record(&mut lines, &mut number) {
                Ok(Some(record)) => batch.push(record),
                end => break end.err(),
            }
            if !lines.has_buffered_line()
                && sender.blocking_send(Ok(std::mem::take(&mut batch))).is_err()
            {
                return;
            }
        };
        for item in [Ok(batch)].into_iter().chain(failure.map(Err)) {
            // The import may have stopped.
            let _ = sender.blocking_send(item);
        }
    }

    fn next_record(
        &self,
        lines: &mut TextLines<impl Read>,
        number: &mut u64,
    ) -> Result<Option<Record>, Failure> {
        loop {
            *number += 1;
            let is_skipped = *number < self.from_line;
            let parsed = match lines.next_line() {
                Ok(None) if is_skipped => {
                    let (from, last) = (self.from_line, *number - 1);
                    let what = format!("--from-line is {from}, but the input ends at line {last}");
                    return Err(Failure::usage(what));
                }
                Ok(None) => return Ok(None),
                Ok(Some(_)) | Err(TextError::Encoding(_)) if is_skipped => continue,
                Ok(Some(line)) => record::parse(&line, &self.limits),
                Err(TextError::Io(error)) => return Err(Failure::file("read", &self.path, &error)),
                Err(error) => Err(error.to_string()),
            };
            return parsed.map(Some).map_err(|why| self.bad_line(*number, &why, lines.head()));
        }
    }

    fn bad_line(&self, number: u64, why: &str, head: &[u8]) -> Failure {
        let name = match self.path == Path::new("-") {
            true => "standard input".to_owned(),
            false => self.path.display().to_string(),
        };
        match FileKind::detect(head).filter(|kind| number == 1 && *kind != FileKind::JsonLines) {
            Some(kind) => {
                let [what, next] = kind.explain(&self.path, "kvctl import -");
                Failure::usage(format!("{name} is not in JSON Lines format: {what}")).hint(next)
            }
            None => Failure::from_text(Exit::Usage, &format!("{name}, line {number}: {why}"))
                .hint(r#"each line must look like this: {"key":"ana","value":"4"}"#),
        }
    }
}
