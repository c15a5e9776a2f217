//! Prints the events of a demo: on a terminal above the prompt, and on stderr otherwise.
//!
//! The line editor can block its printer until the next prompt: during a completion, and if a line
//! is entered at that moment. It therefore has a thread of its own, which takes texts only while
//! the shell waits for a line.

use std::collections::VecDeque;
use std::io::Write;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use crate::shell::PrintAbove;

/// The most texts that wait to be printed. Further ones are dropped.
const UNPRINTED_MAX: usize = 1000;

/// How long the demo waits for a terminal or a pipe that takes no output.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(10);

/// What the shell is doing.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Activity {
    #[default]
    Running,
    Prompting,
}

#[derive(Clone, Default)]
pub(super) struct Printer(Arc<(Mutex<Queue>, Condvar)>);

#[derive(Default)]
struct Queue {
    texts: VecDeque<String>,
    activity: Activity,
    has_editor: bool,
    /// Whether a text is being written without the editor.
    is_writing: bool,
    /// A flush has timed out, and nothing was written since.
    is_stalled: bool,
}

impl Printer {
    pub(super) fn start() -> Printer {
        let printer = Printer::default();
        let shared = printer.clone();
        thread::spawn(move || {
            loop {
                let mut queue = shared.wait_for_text(|queue| !queue.goes_to_editor());
                let (text, has_editor) = (queue.texts.pop_front(), queue.has_editor);
                queue.is_writing = true;
                drop(queue);
                let text = text.unwrap_or_default();
                // If the output is gone, the user cannot be told.
                let _ = match has_editor {
                    true => crate::output::stdout().write_all(text.as_bytes()),
                    false => anstream::stderr().write_all(text.as_bytes()),
                };
                shared.change(|queue| (queue.is_writing, queue.is_stalled) = (false, false));
            }
        });
        printer
    }

    pub(super) fn use_editor(&self, mut above: PrintAbove) {
        self.change(|queue| (queue.has_editor, queue.activity) = (true, Activity::Prompting));
        let shared = self.clone();
        thread::spawn(move || {
            loop {
                let text = shared.wait_for_text(Queue::goes_to_editor).texts.pop_front();
                above(text.unwrap_or_default());
            }
        });
    }

    pub(super) fn set_activity(&self, activity: Activity) {
        self.change(|queue| queue.activity = activity);
    }

    pub(super) fn print(&self, text: String) {
        self.change(|queue| {
            queue.texts.extend((queue.texts.len() < UNPRINTED_MAX).then_some(text))
        });
    }

    /// Waits until all texts are printed. The shell must not be prompting.
    pub(super) fn flush(&self) {
        let is_busy = |it: &mut Queue| !it.is_stalled && (it.is_writing || !it.texts.is_empty());
        let waited = self.0.1.wait_timeout_while(self.lock(), FLUSH_TIMEOUT, is_busy);
        let (mut queue, result) = waited.unwrap_or_else(PoisonError::into_inner);
        queue.is_stalled |= result.timed_out();
    }

    fn wait_for_text(&self, is_mine: fn(&Queue) -> bool) -> MutexGuard<'_, Queue> {
        let waited = self.0.1.wait_while(self.lock(), |it| it.texts.is_empty() || !is_mine(it));
        waited.unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self, change: impl FnOnce(&mut Queue)) {
        change(&mut self.lock());
        self.0.1.notify_all();
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.0.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Queue {
    fn goes_to_editor(&self) -> bool {
        self.has_editor && self.activity == Activity::Prompting
    }
}
