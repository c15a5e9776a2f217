//! What came since the last turn of the event loop.

use std::sync::Arc;
use std::vec::Drain;

use raft::driver::Input;
use raft::node::Member;
use tokio::sync::Notify;

use crate::service::ForwardMessage;

/// What the next turn hands to the replica.
pub(super) struct Inbox {
    inputs: Vec<Input>,
    /// Messages for the service from verified peers.
    forwarded: Vec<(Member, ForwardMessage)>,
    /// The members with which a connection has been opened.
    connected: Vec<Member>,
    /// The replica has something to do although there is no input.
    requires_turn: bool,
    wake: Arc<Notify>,
}

impl Inbox {
    /// An inbox whose event loop waits for `wake`.
    pub(super) fn new(wake: Arc<Notify>) -> Self {
        let (inputs, forwarded, connected) = Default::default();
        Self { inputs, forwarded, connected, requires_turn: false, wake }
    }

    /// Adds something for the next turn. The loop is not woken for it: a task that adds much does
    /// that once.
    pub(super) fn push(&mut self, input: Input) {
        self.inputs.push(input);
    }

    pub(super) fn push_forwarded(&mut self, from: Member, message: ForwardMessage) {
        self.forwarded.push((from, message));
    }

    pub(super) fn take_forwarded(&mut self) -> Vec<(Member, ForwardMessage)> {
        std::mem::take(&mut self.forwarded)
    }

    pub(super) fn push_connected(&mut self, member: Member) {
        self.connected.push(member);
    }

    pub(super) fn pop_connected(&mut self) -> Option<Member> {
        self.connected.pop()
    }

    /// Makes the inbox count as not empty until it is drained.
    pub(super) fn require_turn(&mut self) {
        self.requires_turn = true;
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
        self.requires_turn = false;
        self.inputs.drain(..)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.inputs.is_empty() && !self.requires_turn
    }
}
