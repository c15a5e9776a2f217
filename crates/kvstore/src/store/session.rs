//! Sessions: why a write that is sent twice is applied once. The table of sessions is replicated
//! state like the keys, so that a retry finds its answer on whichever server leads by then.
//!
//! A client makes up its session: the commit index that some server told it (`start`), and a
//! random number. Nothing is registered; the first command of a session creates it. Room is made
//! by forgetting the session whose last command is the oldest in the log. What makes forgetting
//! safe is `evicted_start_max`: a command of an unknown session is taken for the first of a new
//! one only if the session started above every session ever forgotten. Otherwise it might be a
//! retry whose answer is lost, and it is refused.
//!
//! A start that is not below the entry's own index is refused too. Without that rule a session
//! could claim any start, and one eviction would shut out every other new session.

use super::command::{SessionId, SessionTag};
use super::digest::Digest;
use super::limits::SessionLimits;
use super::{Applied, Refusal, WriteResult};
use imbl::OrdMap;
use replies::{CachedReply, Replies};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

mod replies;

/// What a session is taken to cost, beside its replies.
const SESSION_BYTES: u64 = 128;
/// What a kept reply is taken to cost. Part of the definition of the state: it decides when
/// sessions are forgotten.
const REPLY_BYTES: u64 = 96;

/// Who may use a session while auth is enabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Owner {
    /// The members, which forward the writes of their clients in it.
    Member,
    /// The user that the entry at this index has added.
    User(u64),
}

/// One session.
///
/// Invariant: every sequence in `replies` lies in `acked_below .. acked_below +
/// session_window_max`.
#[derive(Clone, Debug)]
struct Session {
    /// The client has the answers to all sequences below.
    acked_below: u64,
    /// The index of the session's latest command.
    last_used: u64,
    replies: Replies,
    /// `None` until it is used by a member, or while auth is enabled.
    owner: Option<Owner>,
}

/// All sessions of a store.
///
/// Invariants: `by_use` holds each session once, under the index of one of its commands, which is
/// not always the latest: that is put right when room is to be made, and not with every command.
/// `bytes` is what all sessions and replies are taken to cost; no session in the table starts at or
/// below `evicted_start_max` unless it was there before that value was reached.
///
/// The maps are persistent: a clone costs nothing and stays as it was, so that a snapshot can be
/// written while commands go on.
#[derive(Clone, Debug)]
pub(super) struct Sessions {
    limits: SessionLimits,
    by_id: OrdMap<SessionId, Arc<Session>>,
    by_use: OrdMap<u64, SessionId>,
    bytes: u64,
    evicted_start_max: Option<u64>,
}

/// All that is to be known of one session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SessionRecord {
    pub(super) id: SessionId,
    pub(super) acked_below: u64,
    pub(super) last_used: u64,
    /// Sequence, digest of the request, reply; by ascending sequence.
    pub(super) replies: Vec<(u64, u64, WriteResult)>,
    pub(super) owner: Option<Owner>,
}

impl Sessions {
    pub(super) fn new(limits: SessionLimits) -> Sessions {
        Sessions {
            limits,
            by_id: OrdMap::new(),
            by_use: OrdMap::new(),
            bytes: 0,
            evicted_start_max: None,
        }
    }

    pub(super) fn len(&self) -> u64 {
        self.by_id.len() as u64
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Answers the command at `index`, whose operation has the digest `digest`. It is carried out
    /// if that has not been done before, and the reply is kept for retries.
    ///
    /// # Errors
    /// The session does not allow it; nothing was carried out, and it may be asked again.
    pub(super) fn answer(
        &mut self,
        index: u64,
        tag: &SessionTag,
        digest: u64,
        execute: impl FnOnce() -> WriteResult,
    ) -> Result<WriteResult, Refusal> {
        let SessionTag { session: id, sequence, lowest_unanswered: acked_below } = *tag;
        if id.start >= index {
            return Err(Refusal::SessionStart { start: id.start, index });
        }
        let session = match self.by_id.get_mut(&id) {
            Some(session) => session,
            None => {
                self.check_new(&id)?;
                self.limits.check_window(sequence, acked_below)?;
                self.by_use.insert(index, id);
                self.bytes += SESSION_BYTES;
                let session = Session {
                    acked_below,
                    last_used: index,
                    replies: Replies::default(),
                    owner: None,
                };
                self.by_id.entry(id).or_insert(Arc::new(session))
            }
        };
        let session = Arc::make_mut(session);
        session.last_used = index;
        self.bytes -= session.raise_acked_below(acked_below) * REPLY_BYTES;

        match session.replies.get(sequence) {
            None => {}
            Some(cached) if cached.digest == digest => return Ok(cached.reply),
            Some(_) => return Err(Refusal::SequenceReused { sequence }),
        }
        self.limits.check_window(sequence, session.acked_below)?;
        let reply = execute();
        session.replies.insert(CachedReply { sequence, digest, reply });
        self.bytes += REPLY_BYTES;
        self.evict_sessions();
        Ok(reply)
    }

    /// Whether the reply to this request is kept, so that a retry is not executed.
    pub(super) fn has_reply(&self, tag: &SessionTag) -> bool {
        self.reply(tag).is_some()
    }

    /// The reply that is kept for this request.
    pub(super) fn reply(&self, tag: &SessionTag) -> Option<WriteResult> {
        Some(self.by_id.get(&tag.session)?.replies.get(tag.sequence)?.reply)
    }

    pub(super) fn owner(&self, id: SessionId) -> Option<Owner> {
        self.by_id.get(&id)?.owner
    }

    /// Does nothing if there is no such session.
    pub(super) fn set_owner(&mut self, id: SessionId, owner: Owner) {
        if let Some(session) = self.by_id.get_mut(&id) {
            Arc::make_mut(session).owner = Some(owner);
        }
    }

    /// A session that is not in the table is new, or was forgotten.
    fn check_new(&self, id: &SessionId) -> Result<(), Refusal> {
        match self.evicted_start_max.filter(|evicted_start_max| id.start <= *evicted_start_max) {
            Some(evicted_start_max) => Err(Refusal::SessionExpired { evicted_start_max }),
            None => Ok(()),
        }
    }

    /// Forgets the sessions that were used least recently, by the order of the log, until the rest
    /// is within the limits. The one that was used last always stays.
    fn evict_sessions(&mut self) {
        while self.by_id.len() > 1
            && (self.len() > self.limits.sessions_max || self.bytes > self.limits.session_bytes_max)
        {
            let Some((used, id)) = self.by_use.get_min().copied() else { break };
            self.by_use.remove(&used);
            let last_used = self.by_id.get(&id).map(|session| session.last_used);
            if let Some(last_used) = last_used.filter(|last_used| *last_used > used) {
                self.by_use.insert(last_used, id);
                continue;
            }
            self.evict(id);
        }
        assert_eq!(self.by_id.len(), self.by_use.len(), "each session must be in both orders");
    }

    /// Forgets a session that `by_use` does not hold any more.
    fn evict(&mut self, id: SessionId) {
        let Some(session) = self.by_id.remove(&id) else { return };
        self.bytes -= SESSION_BYTES + session.replies.len() * REPLY_BYTES;
        self.evicted_start_max = self.evicted_start_max.max(Some(id.start));
    }

    pub(super) fn evicted_start_max(&self) -> Option<u64> {
        self.evicted_start_max
    }

    /// All sessions, in the order of their ids.
    pub(super) fn records(&self) -> impl Iterator<Item = SessionRecord> + '_ {
        self.by_id.iter().map(|(id, session)| {
            let reply = |cached: CachedReply| (cached.sequence, cached.digest, cached.reply);
            let replies = session.replies.in_order().into_iter().map(reply).collect();
            SessionRecord {
                id: *id,
                acked_below: session.acked_below,
                last_used: session.last_used,
                replies,
                owner: session.owner,
            }
        })
    }

    /// Sets what is known of forgotten sessions.
    pub(super) fn restore_evicted(&mut self, evicted_start_max: Option<u64>) {
        self.evicted_start_max = evicted_start_max;
    }

    /// Adds a session as it was. False if it is there already, or its numbers make no sense.
    pub(super) fn restore(&mut self, record: SessionRecord) -> bool {
        let SessionRecord { id, acked_below, last_used, replies: given, owner } = record;
        let mut replies = Replies::default();
        for (sequence, digest, reply) in given {
            if !replies.are_below(sequence)
                || self.limits.check_window(sequence, acked_below).is_err()
            {
                return false;
            }
            replies.insert(CachedReply { sequence, digest, reply });
        }
        if self.by_id.contains_key(&id) || self.by_use.contains_key(&last_used) {
            return false;
        }
        self.bytes += SESSION_BYTES + replies.len() * REPLY_BYTES;
        self.by_use.insert(last_used, id);
        self.by_id.insert(id, Arc::new(Session { acked_below, last_used, replies, owner }));
        true
    }

    /// Feeds all sessions, in the order of their ids, with all that decides about later commands.
    pub(super) fn digest(&self, digest: &mut Digest) {
        digest.word(self.limits.session_window_max);
        digest.word(self.limits.sessions_max);
        digest.word(self.limits.session_bytes_max);
        digest.word(u64::from(self.evicted_start_max.is_some()));
        digest.word(self.evicted_start_max.unwrap_or(0));
        digest.word(self.len());
        for (id, session) in &self.by_id {
            digest.word(id.start);
            digest.word(id.nonce);
            digest.word(session.acked_below);
            digest.word(session.last_used);
            digest.word(session.replies.len());
            for cached in session.replies.in_order() {
                digest.word(cached.sequence);
                digest.word(cached.digest);
                match Applied::from_result(cached.reply) {
                    Ok(applied) => applied.digest(digest),
                    Err(error) => digest.encoded(&(u8::MAX, error)),
                }
            }
            session.owner.iter().for_each(|owner| digest.encoded(owner));
        }
    }
}

impl SessionLimits {
    /// Whether a session with this mark can take this sequence.
    fn check_window(&self, sequence: u64, acked_below: u64) -> Result<(), Refusal> {
        let session_window_max = self.session_window_max;
        match sequence.checked_sub(acked_below) {
            None => Err(Refusal::BelowMark { sequence, lowest_unanswered: acked_below }),
            Some(distance) if distance >= session_window_max => Err(Refusal::WindowFull {
                sequence,
                lowest_unanswered: acked_below,
                session_window_max,
            }),
            Some(_) => Ok(()),
        }
    }
}

impl Session {
    /// Drops the replies that the client has, and says how many. A mark never falls: an older one
    /// only means that its command was overtaken.
    fn raise_acked_below(&mut self, acked_below: u64) -> u64 {
        self.acked_below = self.acked_below.max(acked_below);
        self.replies.drop_below(self.acked_below)
    }
}
