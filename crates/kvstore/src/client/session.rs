//! The client's side of exactly-once: which requests of its session are open, and how one is named
//! so that another process can repeat it.
//!
//! Each write tells the store the lowest open sequence, and the store discards the replies below
//! it. A write whose ID the caller knows therefore stays open after it completes, until the window
//! is needed for newer writes. Other writes close as soon as they complete.

use crate::store::command::{SessionId, SessionTag};
use crate::store::{Refusal, SessionLimits};
use std::collections::VecDeque;
use std::fmt;
use std::str::FromStr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::Notify;

/// The ID of one write. A write that is retried with its ID is applied at most once.
///
/// It converts to and from text of the form `session:sequence`, with the session in hexadecimal and
/// the sequence in decimal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId {
    /// The session in which the write was first sent.
    pub session: SessionId,
    /// The sequence number within that session.
    pub sequence: u64,
}

impl RequestId {
    /// What a write carries that is repeated under this name, perhaps by a process that knows
    /// nothing of the others in its session.
    ///
    /// The ID was issued within the window, so all sequences before that window were closed by
    /// then. The tag says so, because the store may not have learned it from any other write, and
    /// would refuse the sequence as too far ahead.
    pub(super) fn tag(&self) -> SessionTag {
        let window_max = SessionLimits::default().session_window_max;
        let lowest_unanswered = self.sequence.saturating_sub(window_max - 1);
        SessionTag { session: self.session, sequence: self.sequence, lowest_unanswered }
    }
}

/// The error for text that is not a valid [`RequestId`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("\"{0}\" is not a request ID; expected SESSION:SEQUENCE, such as 5f2c...:17")]
pub struct RequestIdError(String);

/// Hexadecimal digits of the random part of a session, which has a fixed width; the start follows.
const NONCE_DIGITS: usize = 16;

impl fmt::Display for RequestId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let RequestId { session: SessionId { start, nonce }, sequence } = self;
        write!(formatter, "{nonce:016x}{start:x}:{sequence}")
    }
}

impl FromStr for RequestId {
    type Err = RequestIdError;

    fn from_str(text: &str) -> Result<RequestId, RequestIdError> {
        let parse = || {
            let (session, sequence) = text.split_once(':')?;
            let (nonce, start) = session.split_at_checked(NONCE_DIGITS)?;
            // The standard parsers accept a leading sign, which is never printed.
            let plain = |digits: &str| digits.bytes().all(|it| it.is_ascii_hexdigit());
            if ![nonce, start, sequence].into_iter().all(plain) {
                return None;
            }
            let nonce = u64::from_str_radix(nonce, 16).ok()?;
            let start = u64::from_str_radix(start, 16).ok()?;
            let sequence = sequence.parse().ok()?;
            Some(RequestId { session: SessionId { start, nonce }, sequence })
        };
        parse().ok_or_else(|| RequestIdError(text.to_owned()))
    }
}

/// The session of a client, shared by its clones.
#[derive(Debug)]
pub(super) struct Sessions {
    state: Mutex<State>,
    /// Callers that wait for the window to move.
    pub(super) space_freed: Notify,
    window_max: u64,
}

#[derive(Debug, Default)]
struct State {
    current: Option<Session>,
    /// The highest index that is known to be committed, where a new session starts.
    committed: u64,
}

/// Invariant: `requests` is empty or begins with one that is open, and fits into the window.
#[derive(Debug)]
struct Session {
    id: SessionId,
    /// The lowest sequence that is open, or the next one if none is.
    lowest: u64,
    /// Why each sequence from there on is open; `None` once it is closed.
    requests: VecDeque<Option<RequestState>>,
}

/// Why a sequence is still open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RequestState {
    /// A caller knows its name, and has sent nothing under it yet.
    Reserved,
    /// A call waits for the answer.
    InFlight,
    /// It ended without an answer, or the caller dropped its future. It may be repeated by name.
    Unknown,
    /// It has completed, but a caller knows its ID and may retry it, so the store keeps the reply.
    Completed,
}

impl Session {
    /// Notes why a sequence is open from now on, or that it is not. One that was closed stays so,
    /// and one that has completed can only be closed.
    fn note(&mut self, sequence: u64, open: Option<RequestState>) {
        let at = sequence.checked_sub(self.lowest).and_then(|at| usize::try_from(at).ok());
        if let Some(noted @ Some(_)) = at.and_then(|at| self.requests.get_mut(at))
            && (open.is_none() || *noted != Some(RequestState::Completed))
        {
            *noted = open;
        }
        while self.requests.pop_front_if(|open| open.is_none()).is_some() {
            self.lowest += 1;
        }
    }
}

impl Sessions {
    pub(super) fn new() -> Sessions {
        let window_max = SessionLimits::default().session_window_max;
        Sessions { state: Mutex::default(), space_freed: Notify::new(), window_max }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Opens the next request of the session, and the session if there is none; `committed` is
    /// what the server says that will be asked. `None` if as many requests are open as a session
    /// may have; `space_freed` tells when to try again.
    pub(super) fn begin(
        self: &Arc<Sessions>,
        committed: u64,
    ) -> Result<Option<OpenRequest>, getrandom::Error> {
        let mut state = self.state();
        state.committed = state.committed.max(committed);
        let start = state.committed;
        let session = match &mut state.current {
            Some(session) => session,
            none => {
                let id = SessionId { start, nonce: getrandom::u64()? };
                none.insert(Session { id, lowest: 1, requests: VecDeque::new() })
            }
        };
        // Only a request in flight holds its place when the window is full.
        while session.requests.len() as u64 >= self.window_max {
            if session.requests.front() == Some(&Some(RequestState::InFlight)) {
                return Ok(None);
            }
            session.note(session.lowest, None);
        }
        let sequence = session.lowest + session.requests.len() as u64;
        session.requests.push_back(Some(RequestState::InFlight));
        let tag = SessionTag { session: session.id, sequence, lowest_unanswered: session.lowest };
        Ok(Some(OpenRequest { sessions: Arc::clone(self), tag, end: Some(RequestState::Unknown) }))
    }

    /// Opens a request that is sent later, and returns its name; `None` as for
    /// [`begin`](Self::begin).
    pub(super) fn reserve(
        self: &Arc<Sessions>,
        committed: u64,
    ) -> Result<Option<RequestId>, getrandom::Error> {
        let Some(mut open) = self.begin(committed)? else { return Ok(None) };
        open.end = Some(RequestState::Reserved);
        Ok(Some(RequestId { session: open.tag.session, sequence: open.tag.sequence }))
    }

    /// The request that was reserved under this name, if nothing was sent under it yet.
    pub(super) fn take_reserved(self: &Arc<Sessions>, id: &RequestId) -> Option<OpenRequest> {
        let mut state = self.state();
        let session = state.current.as_mut().filter(|session| session.id == id.session)?;
        let at = usize::try_from(id.sequence.checked_sub(session.lowest)?).ok()?;
        let open =
            session.requests.get_mut(at).filter(|open| **open == Some(RequestState::Reserved))?;
        *open = Some(RequestState::InFlight);
        let lowest_unanswered = session.lowest;
        let tag = SessionTag { session: id.session, sequence: id.sequence, lowest_unanswered };
        Some(OpenRequest { sessions: Arc::clone(self), tag, end: Some(RequestState::Unknown) })
    }

    /// Gives up the session `id`, because of what a server said about it. Later requests open
    /// another one, with a start that the server can accept.
    pub(super) fn abandon(&self, id: SessionId, refusal: &Refusal) {
        let mut state = self.state();
        match *refusal {
            // Every session ever forgotten started at or below this, and all of them started
            // below entries that are in the log by now.
            Refusal::SessionExpired { evicted_start_max } => {
                state.committed = state.committed.max(evicted_start_max + 1);
            }
            Refusal::SessionStart { index, .. } => state.committed = index.saturating_sub(1),
            _ => {}
        }
        if state.current.as_ref().is_some_and(|session| session.id == id) {
            state.current = None;
            drop(state);
            // Writes that waited for a full window can go on in the next session.
            self.space_freed.notify_waiters();
        }
    }

    /// The requests of the session that ended as unknown, oldest first.
    pub(super) fn unknown(&self) -> Vec<RequestId> {
        let state = self.state();
        let Some(session) = &state.current else { return Vec::new() };
        let noted = (session.lowest..).zip(&session.requests);
        let unknown = noted.filter(|(_, open)| **open == Some(RequestState::Unknown));
        unknown.map(|(sequence, _)| RequestId { session: session.id, sequence }).collect()
    }

    fn end(&self, tag: &SessionTag, end: Option<RequestState>) {
        let mut state = self.state();
        let Some(session) = &mut state.current else { return };
        if session.id != tag.session {
            return;
        }
        session.note(tag.sequence, end);
        drop(state);
        self.space_freed.notify_waiters();
    }

    /// Notes that a write with this ID has completed.
    pub(super) fn resolved(&self, request: &RequestId) {
        self.end(&request.tag(), Some(RequestState::Completed));
    }
}

/// A request that holds its place in the session until it is dropped. Unless it was settled before,
/// the caller has dropped its future, and its outcome is unknown.
#[derive(Debug)]
pub(super) struct OpenRequest {
    sessions: Arc<Sessions>,
    tag: SessionTag,
    end: Option<RequestState>,
}

impl OpenRequest {
    pub(super) fn tag(&self) -> SessionTag {
        self.tag
    }

    /// Ends the request: its outcome is known, and no caller knows its ID.
    pub(super) fn settle(mut self) {
        self.end = None;
    }

    /// Ends the request, but lets the store keep its reply for a retry with its ID.
    pub(super) fn retain(mut self) {
        self.end = Some(RequestState::Completed);
    }

    /// Gives the name back: nothing was sent under it, or nothing of that was applied.
    pub(super) fn release(mut self) {
        self.end = Some(RequestState::Reserved);
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        self.sessions.end(&self.tag, self.end);
    }
}
