//! Finds the forwarded request to which an applied entry or a message of the leader belongs.

use std::collections::BTreeMap;

use raft::node::Member;

use super::message::Attempt;
use super::sessions::SessionPool;
use crate::service::table::{Key, Pending, RequestTable};

/// The names under which the requests of this server are known to other members.
#[derive(Debug)]
pub(in crate::service) struct Forwarder {
    /// The sequence numbers of the writes.
    pub(in crate::service) sessions: SessionPool,
    /// The requests of which an attempt was sent to another member, by their serial.
    pub(in crate::service) sent: BTreeMap<u64, Key>,
}

impl Forwarder {
    pub(in crate::service) fn new(nonce: u64) -> Forwarder {
        Forwarder { sessions: SessionPool::new(nonce), sent: BTreeMap::new() }
    }

    /// The request of an undecided attempt, if that attempt was sent to `member`. A message can
    /// arrive at any time after its request has ended.
    pub(super) fn request_of<R>(
        &self,
        table: &RequestTable<R>,
        member: Member,
        attempt: Attempt,
    ) -> Option<Key> {
        let key = *self.sent.get(&attempt.request)?;
        let attempts = table[key].attempts.as_ref()?;
        attempts.undecided.contains(&(attempt.number, member)).then_some(key)
    }

    /// Stops forwarding a request, if it is forwarded. Its attempts are no longer recognized.
    #[inline]
    pub(in crate::service) fn forget<R>(&mut self, pending: &mut Pending<R>) {
        if pending.attempts.take().is_some() {
            self.sent.remove(&pending.serial());
            let session = pending.proposal().and_then(|proposal| proposal.session);
            session.into_iter().for_each(|tag| self.sessions.close(tag));
        }
    }
}
