//! Where the output of a demo's commands goes. It follows the events that have led to it.

use std::io::{self, Write};
use std::sync::{Mutex, PoisonError};

use kvstore::wire::texts::is_network_advice;

use super::timeline::Timeline;
use crate::context::Console;

/// The output of the shell.
pub(super) struct Terminal(pub(super) Timeline);

impl Console for Terminal {
    fn print(&self, output: &[u8]) -> io::Result<()> {
        self.0.flush();
        let mut stdout = crate::output::stdout();
        stdout.write_all(output)?;
        stdout.flush()
    }

    fn on_acknowledgement(&self) {
        self.0.add_acknowledgement();
    }

    fn shows_note(&self, text: &str) -> bool {
        // In a demo, the user has caused a fault of the network on purpose.
        !is_network_advice(text)
    }
}

/// The output of a command that the page has sent.
pub(super) struct Capture {
    timeline: Timeline,
    output: Mutex<Vec<u8>>,
}

impl Capture {
    pub(super) fn new(timeline: Timeline) -> Capture {
        Capture { timeline, output: Mutex::default() }
    }

    pub(super) fn text(&self) -> String {
        let output = self.output.lock().unwrap_or_else(PoisonError::into_inner);
        String::from_utf8_lossy(&output).into_owned()
    }
}

impl Console for Capture {
    fn print(&self, output: &[u8]) -> io::Result<()> {
        self.output.lock().unwrap_or_else(PoisonError::into_inner).write_all(output)
    }

    fn on_acknowledgement(&self) {
        self.timeline.add_acknowledgement();
    }

    fn shows_note(&self, _: &str) -> bool {
        false
    }
}
