//! The Raft messages in flight while time is frozen. They bypass the proxies, so that their
//! delivery does not depend on when the servers connect to each other.

use std::collections::VecDeque;
use std::sync::{MutexGuard, PoisonError};
use std::time::Duration;

use raft::node::Envelope;
use serde_json::Value;

use super::messages::{Delivery, describe, in_words};
use super::{Network, State};

/// The most messages that are held for one server. Further ones are lost.
const HELD_MAX: usize = 64;

/// The most messages that the shell lists.
const LISTED_MAX: usize = 8;

impl Network {
    pub(in crate::demo) fn hold(&self, envelope: Envelope) {
        let mut held = self.held();
        if self.connects(&envelope)
            && held.iter().filter(|it| it.to == envelope.to).count() < HELD_MAX
        {
            held.push_back(envelope);
        }
    }

    /// How many messages a step would deliver or lose.
    pub(in crate::demo) fn movable(&self) -> usize {
        self.held().iter().filter(|it| !self.waits(it)).count()
    }

    /// Removes the oldest message that does not wait for a paused server. Returns it unless the
    /// partition drops it.
    pub(in crate::demo) fn take_held(&self) -> Option<Envelope> {
        let mut held = self.held();
        let position = held.iter().position(|it| !self.waits(it))?;
        let envelope = held.remove(position)?;
        let is_lost = self.is_lost(&envelope);
        if is_lost {
            // No page may be open.
            let _ = self.messages.send(self.describe(&envelope).to_string().into());
        }
        (!is_lost).then_some(envelope)
    }

    /// Loses all messages.
    pub(in crate::demo) fn clear_held(&self) {
        self.held().clear();
    }

    /// Loses the messages from and to servers that are not running.
    pub(in crate::demo) fn forget_stopped(&self) {
        self.held().retain(|it| self.connects(it));
    }

    /// Describes the messages for the page.
    pub(in crate::demo) fn held_as_json(&self) -> Vec<Value> {
        let is_frozen = self.faults.borrow().is_frozen;
        self.held().iter().filter(|_| is_frozen).map(|it| self.describe(it)).collect()
    }

    /// Describes the messages for the shell.
    pub(in crate::demo) fn held_in_words(&self) -> String {
        let held = self.held();
        let words =
            |it: &Envelope| format!("{}->{} {}", it.from.id, it.to.id, in_words(&it.message));
        let mut listed: Vec<String> = held.iter().take(LISTED_MAX).map(words).collect();
        listed.extend((held.len() > LISTED_MAX).then(|| "...".to_owned()));
        match listed.is_empty() {
            true => "nothing is in flight".to_owned(),
            false => format!("in flight: {}", listed.join(", ")),
        }
    }

    fn describe(&self, envelope: &Envelope) -> Value {
        let Envelope { from, to, term, message } = envelope;
        let delivery = Delivery { delay: Duration::ZERO, is_lost: self.is_lost(envelope) };
        describe(message, *term, (from.id.as_str(), to.id.as_str()), delivery)
    }

    fn is_lost(&self, Envelope { from, to, .. }: &Envelope) -> bool {
        self.faults.borrow().separates(from.id.as_str(), to.id.as_str())
    }

    fn waits(&self, envelope: &Envelope) -> bool {
        self.faults.borrow().state(envelope.to.id.as_str()) == State::Paused
    }

    /// Whether both the sender and the receiver are running or paused.
    fn connects(&self, Envelope { from, to, .. }: &Envelope) -> bool {
        let faults = self.faults.borrow();
        [from, to].iter().all(|it| faults.state(it.id.as_str()) != State::Stopped)
    }

    fn held(&self) -> MutexGuard<'_, VecDeque<Envelope>> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
