//! The pool of sessions in which a server forwards writes.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::service::table::Key;
use crate::store::{SessionId, SessionTag, Store};

/// Each session allows a window of open writes, so this bounds the forwarded writes in flight.
const SESSIONS_MAX: usize = 8;

#[derive(Clone, Copy, Debug)]
struct Session {
    id: SessionId,
    next_sequence: u64,
}

/// Invariant: a session and a sequence number are handed out only once.
#[derive(Debug)]
pub(in crate::service) struct SessionPool {
    /// The session in slot `n` has the nonce `first_nonce + n`.
    first_nonce: u64,
    slots: [Option<Session>; SESSIONS_MAX],
    /// The request of each write that has not ended. Its session may have left the pool.
    open: BTreeMap<(SessionId, u64), Key>,
}

impl SessionPool {
    pub(super) fn new(nonce: u64) -> SessionPool {
        let first_nonce = nonce.min(u64::MAX - SESSIONS_MAX as u64);
        SessionPool { first_nonce, slots: [None; SESSIONS_MAX], open: BTreeMap::new() }
    }

    pub(super) fn nonces(&self) -> Range<u64> {
        self.first_nonce..self.first_nonce + SESSIONS_MAX as u64
    }

    /// Gives a request the next sequence number of the first session whose window has room.
    pub(super) fn open(&mut self, request: Key, store: &Store) -> Option<SessionTag> {
        let window = store.limits().sessions.session_window_max;
        for (slot, nonce) in self.slots.iter_mut().zip(self.first_nonce..) {
            // The store has applied the expiry of the slot's previous session, so `start` is above
            // the start of that session and of every other evicted one.
            let id = SessionId { start: store.applied(), nonce };
            let Session { id, next_sequence } =
                slot.get_or_insert(Session { id, next_sequence: 1 });
            let sequence = *next_sequence;
            let lowest = self.open.range((*id, 0)..(*id, sequence)).next();
            let lowest_unanswered = lowest.map_or(sequence, |((_, lowest), _)| *lowest);
            if sequence - lowest_unanswered < window {
                *next_sequence += 1;
                self.open.insert((*id, sequence), request);
                return Some(SessionTag { session: *id, sequence, lowest_unanswered });
            }
        }
        None
    }

    /// The request that has this session and sequence number, unless it has ended.
    pub(super) fn request_of(&self, tag: SessionTag) -> Option<Key> {
        self.open.get(&(tag.session, tag.sequence)).copied()
    }

    /// The writes that have a sequence number.
    pub(in crate::service) fn open_writes(&self) -> &BTreeMap<(SessionId, u64), Key> {
        &self.open
    }

    /// A write has ended, and will not be sent again.
    pub(super) fn close(&mut self, tag: SessionTag) {
        self.open.remove(&(tag.session, tag.sequence));
    }

    /// The store no longer accepts this session.
    pub(super) fn retire(&mut self, id: SessionId) {
        for slot in &mut self.slots {
            slot.take_if(|session| session.id == id);
        }
    }
}
