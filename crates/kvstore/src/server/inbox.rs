//! What came since the last turn of the event loop.

use std::sync::Arc;
use std::vec::Drain;

use raft::driver::Input;
use tokio::sync::Notify;

/// What the next turn hands to the replica.
pub(super) struct Inbox {
    inputs: Vec<Input>,
    wake: Arc<Notify>,
}

impl Inbox {
    /// An inbox whose event loop waits for `wake`.
    pub(super) fn new(wake: Arc<Notify>) -> Self {
        Self { inputs: Vec::new(), wake }
    }

    /// Adds something for the next turn. The loop is not woken for it: a task that adds much does
    /// that once.
    pub(super) fn push(&mut self, input: Input) {
        self.inputs.push(input);
    }

    /// Has a turn taken soon.
    pub(super) fn wake(&self) {
        self.wake.notify_one();
    }

    pub(super) fn inputs(&self) -> &[Input] {
        &self.inputs
    }

    /// Adds something in front of all that is there.
    pub(super) fn push_front(&mut self, inputs: Vec<Input>) {
        self.inputs.splice(..0, inputs);
    }

    pub(super) fn drain(&mut self) -> Drain<'_, Input> {
        self.inputs.drain(..)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.inputs.is_empty()
    }
}
