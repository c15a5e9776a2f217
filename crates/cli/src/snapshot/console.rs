//! The output of `snapshot` and `backup`: results on stdout, and warnings and progress on stderr.

use std::io::{self, IsTerminal, Write};

use archive::{Reporter, Step};
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::json;

use crate::args::Global;
use crate::context::CommandContext;
use crate::failure::Failure;
use crate::output::{self, Answer, Format};

const TEMPLATE: &str = "{prefix:9} {bar:40} {percent:>3} %  {binary_bytes_per_sec}";

/// Clones share one progress bar.
#[derive(Clone, Debug)]
pub(crate) struct Console {
    pub(crate) format: Format,
    is_quiet: bool,
    bar: ProgressBar,
}

impl From<&Global> for Console {
    fn from(global: &Global) -> Console {
        Console::new(global.output, global.quiet)
    }
}

impl From<&CommandContext> for Console {
    fn from(context: &CommandContext) -> Console {
        Console::new(context.format(), context.is_quiet())
    }
}

impl Console {
    pub(crate) fn new(format: Format, is_quiet: bool) -> Console {
        let bar = match !is_quiet && io::stderr().is_terminal() {
            true => ProgressBar::no_length(),
            false => ProgressBar::hidden(),
        };
        if let Ok(style) = ProgressStyle::with_template(TEMPLATE) {
            bar.set_style(style);
        }
        Console { format, is_quiet, bar }
    }

    /// Shows the progress of a step that processes about this many bytes, until it is dropped.
    pub(crate) fn progress(&self, step: &'static str, bytes: u64) -> Step<'_> {
        Step::begin(self, step, bytes)
    }

    /// Removes the progress bar of a step that continues on another thread.
    pub(crate) fn clear(&self) {
        if self.bar.length().is_some() {
            self.bar.finish_and_clear();
        }
    }

    /// Hides the progress bar while `print` writes to the terminal.
    pub(crate) fn suspend<T>(&self, print: impl FnOnce() -> T) -> T {
        self.bar.suspend(print)
    }

    /// Prints a warning, unless `-q` was given.
    pub(crate) fn warn(&self, text: &str) {
        // If stderr is gone, the user cannot be told.
        let _ = match self.format.is_json() {
            _ if self.is_quiet => Ok(()),
            true => writeln!(output::stderr(), "{}", json!({ "warning": text })),
            false => writeln!(output::stderr(), "kvctl: warning: {text}"),
        };
    }

    /// Reports progress, unless `-q` was given.
    pub(crate) fn note(&self, text: &str) {
        // If stderr is gone, the user cannot be told.
        let _ = match self.format.is_json() {
            _ if self.is_quiet => Ok(()),
            true => writeln!(output::stderr(), "{}", json!({ "note": text })),
            false => writeln!(output::stderr(), "kvctl: {text}"),
        };
    }

    /// Prints the result of the command.
    pub(crate) fn print(&self, answer: &dyn Answer) -> Result<(), Failure> {
        output::print_stdout(answer, self.format)
    }
}

impl Reporter for Console {
    fn note(&self, text: &str) {
        Console::note(self, text);
    }

    fn warn(&self, text: &str) {
        Console::warn(self, text);
    }

    fn begin_step(&self, name: &'static str, bytes: u64) {
        self.bar.set_prefix(name);
        self.bar.set_length(bytes);
        self.bar.reset();
    }

    fn advance(&self, bytes: u64) {
        self.bar.inc(bytes);
    }

    fn end_step(&self) {
        self.bar.finish_and_clear();
    }
}
