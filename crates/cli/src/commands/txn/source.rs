//! The input of a transaction: how it is read, how a place in it is named, and how it is given to
//! the command a second time.

use std::fs::File;
use std::io::{self, IsTerminal, Read, Write};
use std::path::{Path, PathBuf};

use kvstore::store::txn::Transaction;
use unicode_width::UnicodeWidthStr;

use super::builder::Mistake;
use super::{json, text};
use crate::args::TxnArgs;
use crate::commands::TypedCommand;
use crate::context::CommandContext;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::stdin::Stdin;
use crate::text_lines::{TextError, TextLines};

/// The largest command fits, with every byte escaped as `\u0000`.
const INPUT_BYTES_MAX: usize = 16 << 20;
/// The longest input that a message repeats.
const REPEATED_BYTES_MAX: usize = 1000;
/// The longest line that is shown below a mistake.
const SHOWN_COLUMNS_MAX: usize = 120;

/// The whole input, as UTF-8 with LF.
pub(super) struct Source {
    name: String,
    text: String,
    /// The same command would not find the same input again.
    is_consumed: bool,
    may_read_files: bool,
}

impl Source {
    /// Blocks until the input ends.
    pub(super) fn read(context: &CommandContext, args: TxnArgs) -> Result<Source, Failure> {
        let empty = |name: &str, is_consumed| Source {
            name: name.to_owned(),
            text: String::new(),
            is_consumed,
            may_read_files: args.read_files,
        };
        if let Some(text) = args.text {
            return empty("the transaction", false).filled(text.as_bytes());
        }
        if let Some(path) = args.file.filter(|path| path != Path::new("-")) {
            let file = File::open(&path).map_err(|error| {
                Failure::file("read", &path, &error).hint(
                    "to pass the transaction inline, use: kvctl txn --text 'set a 1; set b 2'",
                )
            })?;
            // /dev/stdin may lead to a regular file.
            let is_consumed = !path.is_file() || path.starts_with("/dev");
            return empty(&path.display().to_string(), is_consumed).filled(file);
        }
        if context.stdin() == Stdin::Taken {
            return Err(Failure::usage(
                "cannot read the transaction: the shell is using standard input",
            )
            .hint(
                "specify a file, or write it on one line: txn if value(a) = 1 then set a 2; get b",
            ));
        }
        if io::stdin().is_terminal() {
            context.note("type the transaction (see kvctl help txn), then press Ctrl-D");
        }
        empty("standard input", true).filled(io::stdin())
    }

    fn filled(mut self, input: impl Read) -> Result<Source, Failure> {
        let mut lines = TextLines::new(input, INPUT_BYTES_MAX);
        let problem = loop {
            match lines.next_line() {
                Ok(None) => {
                    // A mistake at the end then stands in the last line, not below it.
                    self.text.pop();
                    return Ok(self);
                }
                Ok(Some(line)) if self.text.len() + line.len() <= INPUT_BYTES_MAX => {
                    self.text.extend([line.as_str(), "\n"]);
                }
                Ok(Some(_)) | Err(TextError::TooLong(_)) => {
                    break format!(
                        "the input is larger than {INPUT_BYTES_MAX} bytes\nhint: split the \
                         transaction"
                    );
                }
                Err(TextError::Io(error)) => {
                    return Err(Failure::file("read", Path::new(&self.name), &error));
                }
                Err(error) => break error.to_string(),
            }
        };
        Err(self.failure(Mistake::new(self.text.len(), problem)))
    }

    /// Reads either form, and the files that its values name.
    pub(super) fn parse(&self, context: &CommandContext) -> Result<Transaction, Failure> {
        let is_json = self.text.trim_start().starts_with(['{', '[']);
        let builder = if is_json {
            json::parse(&self.text)
        } else {
            text::parse(&self.text, self.may_read_files)
        };
        let txn = builder.and_then(|builder| {
            for Mistake { offset, text } in builder.warnings() {
                let line = self.text.get(..*offset).unwrap_or_default().split('\n').count();
                context.warn(&format!("{}, line {line}: {text}", self.name));
            }
            if !context.assumes_yes() {
                builder.refuse_deleting_all()?;
            }
            builder.finish()
        });
        txn.map_err(|mistake| self.failure(mistake))
    }

    fn failure(&self, Mistake { offset, text }: Mistake) -> Failure {
        let (before, after) = self.text.split_at(self.text.floor_char_boundary(offset));
        let [left, right] = [before.rsplit('\n').next(), after.lines().next()]
            .map(|part| part.unwrap_or_default().replace(char::is_control, " "));
        let (line, column) = (before.split('\n').count(), left.chars().count() + 1);
        let message = format!("{}, line {line}, column {column}: {text}", self.name);
        let failure = Failure::from_text(Exit::Usage, &message)
            .field("line", line)
            .field("column", column)
            .detail("nothing was sent; for the syntax, see: kvctl help txn");
        let marker = format!("| {}^", " ".repeat(left.width()));
        match left.width() + right.width() {
            1..=SHOWN_COLUMNS_MAX => failure.verbatim(format!("| {left}{right}")).verbatim(marker),
            _ => failure,
        }
    }

    /// Adds the command that repeats the transaction, if the failure names a request. An input that
    /// cannot be read again stands in that command, or in a temporary file if it is long.
    pub(super) fn with_repetition(&self, failure: Failure, line: &TypedCommand) -> Failure {
        if !failure.can_be_repeated() || !self.is_consumed {
            return failure.repeated_by(line.typed());
        }
        if self.text.len() <= REPEATED_BYTES_MAX && !self.text.contains('\0') {
            return failure.repeated_by(line.with_operands(&["--text", &self.text]).typed());
        }
        match self.save() {
            Ok(path) => failure
                .detail(format!(
                    "the input was saved to {}; delete the file after the retry",
                    path.display()
                ))
                .repeated_by(line.with_operands(&[path]).typed()),
            Err(_) => failure.detail("the retry needs the same input").repeated_by(line.typed()),
        }
    }

    /// Only the user can read the file.
    fn save(&self) -> io::Result<PathBuf> {
        let mut file = tempfile::NamedTempFile::with_prefix("kvctl-txn-")?;
        writeln!(file, "{}", self.text)?;
        Ok(file.into_temp_path().keep()?)
    }
}
