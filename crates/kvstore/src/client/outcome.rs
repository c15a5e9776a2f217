//! What answers, refusals and silence mean for a call.
//!
//! The outcome of a call is the join over its attempts. Once a write may have been seen by a server
//! that did not answer, no later refusal makes it certain that nothing happened. Only an answer to
//! the write itself does, and the session makes sure that all attempts get the same one.

use super::attempts::{CallResult, Retry};
use super::call::{Call, CallKind, WriteBody};
use super::diagnose::Diagnosis;
use super::error::{ClientError, ServerCondition, ServerReport};
use super::options::Redirect;
use super::server_pool::PooledConnection;
use crate::store::auth::AuthError;
use crate::store::{Outcome, Refusal, Reply};
use crate::wire::auth::{AuthFailure, AuthResponse};
use crate::wire::frame::{Frame, Kind, Message};
use crate::wire::request::Request;
use crate::wire::response::ErrorReply;
use crate::wire::response::ServerRole;
use crate::wire::snapshot::ExportRequest;
use crate::wire::{Consistency, ErrorCode, RequestOutcome, Response};
use std::time::Duration;

/// How often a write opens a new session because the one before was not accepted.
const SESSIONS_MAX: u32 = 8;

impl Call<'_> {
    /// A server may have seen the request and will not answer it any more.
    pub(super) fn unanswered(&self, pooled: &PooledConnection, why: String) -> Retry {
        let mut attempts = self.attempts();
        let server = pooled.server();
        attempts.why = why;
        attempts.note_unanswered(server);
        drop(attempts);
        // No session makes it safe to ask again.
        if !self.kind.is_repeatable() {
            return Retry::Stop(CallResult::Unreachable);
        }
        self.lost()
    }

    /// The connection is no more. The first time, another server is tried at once; a call that
    /// loses one connection after the other takes its time.
    pub(super) fn lost(&self) -> Retry {
        let mut attempts = self.attempts();
        attempts.connections_lost += 1;
        match attempts.connections_lost {
            1 => Retry::OtherServer,
            _ => Retry::AfterPause,
        }
    }

    /// Decides what an answer means for the call.
    pub(super) fn classify(&self, pooled: &PooledConnection, response: Response) -> Retry {
        let pool = &self.inner.pool;
        match (&self.kind, response) {
            (_, Response::Error(error)) if self.logs_in_again(pooled, &error) => Retry::AtOnce,
            (_, Response::Error(error)) => self.classify_error(pooled, error),
            (
                CallKind::Write(..),
                Response::Written(Reply { outcome: Outcome::Refused(it), .. }),
            ) => {
                pool.note_leader(pooled.index);
                self.classify_refusal(it)
            }
            (CallKind::Write(WriteBody::Operation(_), given), response @ Response::Written(_))
            | (CallKind::Write(WriteBody::Action(_), given), response @ Response::Store(_)) => {
                pool.note_leader(pooled.index);
                if let Some(request) = given {
                    self.inner.sessions.resolved(request);
                }
                Retry::Stop(CallResult::Answered(response))
            }
            (
                CallKind::Read(Request::Get(_) | Request::Query(_)),
                response @ Response::Value(_),
            )
            | (
                CallKind::Read(Request::Scan(_) | Request::ScanAt(_)),
                response @ (Response::ScanCount(_) | Response::KeysChunk(_)),
            )
            | (
                CallKind::Read(
                    Request::Get(_) | Request::Query(_) | Request::ScanAt(_) | Request::Watch(_),
                ),
                response @ Response::Store(_),
            )
            | (CallKind::ReadTxn(_), response @ Response::Store(_))
            | (
                CallKind::Read(Request::Snapshot(_)) | CallKind::Export(_),
                response @ Response::SnapshotPart(_),
            ) => {
                pool.note_answer(pooled.index);
                Retry::Stop(CallResult::Answered(response))
            }
            (CallKind::Read(Request::Lease(_)), response @ Response::Store(_)) => {
                pool.note_leader(pooled.index);
                Retry::Stop(CallResult::Answered(response))
            }
            (CallKind::Admin(Request::Change(_)), response @ Response::Changed(_))
            | (CallKind::Admin(Request::Transfer(_)), response @ Response::Transferred(_)) => {
                Retry::Stop(CallResult::Answered(response))
            }
            (_, other) => {
                let why = format!("unexpected response of kind {:#04x}", other.kind().0);
                pooled.connection.close(&why, u64::MAX);
                self.unanswered(pooled, why)
            }
        }
    }

    /// Whether the request is retried after a new login. That happens once for each server.
    fn logs_in_again(&self, pooled: &PooledConnection, error: &ErrorReply) -> bool {
        if error.outcome == RequestOutcome::Unknown
            || self.attempts().logged_in_again.contains(&pooled.index)
            || !self.inner.pool.renew_login(pooled, error.code)
        {
            return false;
        }
        let mut attempts = self.attempts();
        attempts.logged_in_again.push(pooled.index);
        attempts.why.clone_from(&error.text);
        true
    }

    /// The result in a response to a request about users and roles. A failed authentication and an
    /// unknown outcome are left to [`classify`](Self::classify), as for any other request.
    pub(super) fn auth_result(&self, frame: &Frame) -> Option<Result<AuthResponse, AuthError>> {
        match (&self.kind, frame.kind) {
            (CallKind::Auth(_), Kind::AUTH_RESPONSE) => {
                AuthResponse::decode_body(&frame.body).ok().map(Ok)
            }
            (CallKind::Auth(_), Kind::AUTH_FAILURE) => {
                let AuthFailure { error, outcome } = AuthFailure::decode_body(&frame.body).ok()?;
                let is_final = outcome != RequestOutcome::Unknown && !error.is_unauthenticated();
                is_final.then_some(Err(error))
            }
            _ => None,
        }
    }

    /// A server could not serve the request.
    fn classify_error(&self, pooled: &PooledConnection, error: ErrorReply) -> Retry {
        let (pool, index) = (&self.inner.pool, pooled.index);
        let mut attempts = self.attempts();
        attempts.why = error.text.clone();
        if error.outcome == RequestOutcome::Unknown {
            attempts.note_unanswered(pooled.server());
        }
        if let Some(refusal) = refusal_of_leader(&error, pooled) {
            attempts.refusal = Some(Box::new(refusal));
        }
        let refused = ClientError::Refused {
            code: error.code,
            text: error.text,
            server: pooled.server(),
            leader: error.leader.clone(),
        };
        if !self.kind.is_repeatable() && error.outcome == RequestOutcome::Unknown {
            return Retry::Stop(CallResult::Failed(refused));
        }
        match error.code {
            ErrorCode::NotLeader if self.inner.options.redirect == Redirect::Never => {
                Retry::Stop(CallResult::Failed(refused))
            }
            ErrorCode::NotLeader => attempts.follow(pool, index, error.leader.as_ref()),
            // It needs no leader, so that there is none is not what stands in its way.
            ErrorCode::NotReady if self.is_stale_read() => {
                attempts.refusal = Some(Box::new(refused));
                pool.note_late(index);
                Retry::AfterPause
            }
            ErrorCode::NoLeader | ErrorCode::NotReady => match attempts.leave(pool, pooled) {
                // Another attempt would be in doubt when the time is over.
                Retry::OtherServer if !self.has_time_for_another(Duration::ZERO) => {
                    Retry::AfterPause
                }
                next => next,
            },
            ErrorCode::ShuttingDown => {
                pool.forget_leader(index);
                attempts.refusal = Some(Box::new(refused));
                Retry::AfterPause
            }
            ErrorCode::Overloaded | ErrorCode::Busy | ErrorCode::NotAnnounced => {
                attempts.refusal = Some(Box::new(refused));
                self.after_passing_refusal(error.code, pooled)
            }
            // It could not; perhaps another one can.
            ErrorCode::Timeout if self.may_ask_another(pooled) => {
                attempts.note_unanswered(pooled.server());
                pool.note_late(index);
                Retry::OtherServer
            }
            ErrorCode::Timeout => Retry::Stop(match self.kind.is_read() {
                false => CallResult::Failed(refused),
                true => CallResult::Settled(ClientError::ReadTimeout {
                    server: pooled.server(),
                    timeout: self.timeout,
                    why: attempts.why.clone(),
                }),
            }),
            ErrorCode::TooLarge
            | ErrorCode::Invalid
            | ErrorCode::Auth(_)
            | ErrorCode::SessionExpired
            | ErrorCode::NoSpace
            | ErrorCode::UnknownKind
            | ErrorCode::Internal => Retry::Stop(CallResult::Failed(refused)),
        }
    }

    /// Whom to ask next, and how soon, after a refusal that will not last.
    fn after_passing_refusal(&self, code: ErrorCode, pooled: &PooledConnection) -> Retry {
        if code == ErrorCode::Overloaded && pooled.connection.path.is_full {
            // Another server can relay the next connection to it, once this client knows one.
            pooled.connection.hang_up();
            self.inner.pool.forget_leader(pooled.index);
            self.inner.pool.note_late(pooled.index);
            return Retry::AfterPause;
        }
        match (code, self.kind.is_read()) {
            // Any server can read; only the leader can write.
            (ErrorCode::Overloaded, true) => Retry::AfterPause,
            (ErrorCode::Overloaded, false) => Retry::SameServerAfterLongPause,
            _ => Retry::SameServerAfterPause,
        }
    }

    pub(super) fn is_stale_read(&self) -> bool {
        match &self.kind {
            CallKind::Read(Request::Get(get)) => get.consistency == Consistency::Stale,
            CallKind::Read(Request::Scan(scan)) => scan.consistency == Consistency::Stale,
            CallKind::Read(Request::ScanAt(at)) => at.scan.consistency == Consistency::Stale,
            CallKind::Read(Request::Query(query)) => query.consistency == Consistency::Stale,
            CallKind::Read(Request::Watch(watch)) => watch.consistency == Consistency::Stale,
            CallKind::Read(Request::Snapshot(save)) | CallKind::Export(ExportRequest(save, _)) => {
                save.consistency == Consistency::Stale
            }
            CallKind::Usage(_, consistency) => *consistency == Consistency::Stale,
            _ => false,
        }
    }

    /// Whether a read that one server could not answer in time may be asked of another one.
    fn may_ask_another(&self, pooled: &PooledConnection) -> bool {
        let follows = self.inner.options.redirect == Redirect::Follow && pooled.others > 0;
        // Another server would take as long for a measurement.
        let is_quick = self.kind.is_read() && !matches!(self.kind, CallKind::Usage(..));
        follows && is_quick && self.has_time_for_another(Duration::ZERO)
    }

    /// The state machine answered that it has not applied this attempt.
    fn classify_refusal(&self, refusal: Refusal) -> Retry {
        let settled = Retry::Stop(CallResult::Settled(ClientError::StoreRefused(refusal)));
        let failed = Retry::Stop(CallResult::Failed(ClientError::StoreRefused(refusal)));
        match refusal {
            // These are the state machine's word about the sequence, whichever server carried it
            // there.
            Refusal::Full { .. } => {
                if let CallKind::Write(_, Some(request)) = &self.kind {
                    self.inner.sessions.resolved(request);
                }
                settled
            }
            Refusal::SequenceReused { .. } => settled,
            // This attempt was not applied; an earlier one may have been.
            Refusal::WindowFull { .. } => failed,
            // The session no longer accepts this sequence. A write in flight is below the mark if
            // a retry with a mistyped, much higher sequence has moved the session's window.
            Refusal::BelowMark { .. }
            | Refusal::SessionExpired { .. }
            | Refusal::SessionStart { .. } => {
                let mut attempts = self.attempts();
                // Another process may have used the name, before the session was forgotten.
                let was_named = std::mem::take(&mut attempts.is_first_use);
                let Some(open) = attempts.open.take() else { return failed };
                self.inner.sessions.abandon(open.tag().session, &refusal);
                attempts.sessions_lost += 1;
                let is_over = attempts.sessions_lost > SESSIONS_MAX || was_named;
                if !attempts.unanswered.is_empty() || is_over {
                    return failed;
                }
                // The only attempt was not applied, so it can be made again under another name.
                attempts.request = None;
                Retry::AtOnce
            }
        }
    }

    /// The error of an attempt, as the error of the call.
    pub(super) fn join(&self, error: ClientError) -> ClientError {
        let why = match error {
            ClientError::StoreRefused(Refusal::BelowMark { .. }) => {
                "the request ID has expired, so read the key to learn the outcome".to_owned()
            }
            _ => error.to_string(),
        };
        self.unknown(why).unwrap_or(error)
    }

    /// The error of a call whose time is over, or that reaches no server, if that can be told
    /// without knowing how the servers are.
    pub(super) fn without_answer(&self) -> Option<ClientError> {
        let mut attempts = self.attempts();
        let timeout = self.timeout;
        let in_flight = attempts.in_flight.take();
        if let Some(server) = &in_flight {
            attempts.why = format!("no response within {} ms", timeout.as_millis());
            attempts.note_unanswered(server.clone());
        }
        if !self.kind.is_read() {
            let why = attempts.why.clone();
            drop(attempts);
            return self.unknown(why).or_else(|| self.attempts().refusal.take().map(|it| *it));
        }
        let read_timeout = |server: &String| {
            let (server, why) = (server.clone(), attempts.why.clone());
            ClientError::ReadTimeout { server, timeout, why }
        };
        if let Some(server) = &in_flight {
            return Some(read_timeout(server));
        }
        if attempts.refusal.is_some() || attempts.met_no_leader {
            return attempts.refusal.as_deref().cloned();
        }
        attempts.unanswered.last().map(read_timeout)
    }

    /// The error of a call that met no server that could have served it.
    pub(super) fn without_server(&self, diagnosis: Diagnosis) -> ClientError {
        let Diagnosis { servers, needed, .. } = diagnosis;
        let answered =
            |report: &ServerReport| matches!(report.condition, ServerCondition::Ok { .. });
        if self.attempts().met_no_leader || servers.iter().any(answered) {
            return ClientError::NoLeader { servers, needed };
        }
        ClientError::without_server(servers)
    }

    /// Gives up the request's place in the session, once its outcome is known. A name that the
    /// caller knows stays good for another call if no server has dealt with the write.
    pub(super) fn settle(&self, result: &Result<Response, ClientError>) {
        let mut attempts = self.attempts();
        let Some(open) = attempts.open.take() else { return };
        let is_untouched =
            matches!(result, Err(error) if !matches!(error, ClientError::StoreRefused(_)));
        match (attempts.is_first_use, is_untouched) {
            (true, true) => open.release(),
            (true, false) => open.retain(),
            (false, _) => open.settle(),
        }
    }

    /// *Unknown*, if some attempt at this write may have had an effect. An attempt that was made
    /// before this call, under the same name, counts.
    fn unknown(&self, why: String) -> Option<ClientError> {
        let mut attempts = self.attempts();
        let given = match &self.kind {
            CallKind::Write(_, given) => given,
            kind if kind.is_read() => return None,
            _ => {
                let sent_to = attempts.unanswered.clone();
                return (!sent_to.is_empty()).then_some(ClientError::InDoubt { sent_to, why });
            }
        };
        let request = attempts.request?;
        let was_sent_before = given.is_some() && !attempts.is_first_use;
        if attempts.unanswered.is_empty() && !was_sent_before {
            return None;
        }
        // Dropped without a word, it can be asked for again by its name.
        drop(attempts.open.take());
        let why = if why.is_empty() { "no server could be reached".to_owned() } else { why };
        Some(ClientError::Unknown { request, sent_to: attempts.unanswered.clone(), why })
    }
}

/// If the leader itself is not ready, its reason explains more than a search for the leader.
fn refusal_of_leader(error: &ErrorReply, pooled: &PooledConnection) -> Option<ClientError> {
    let is_leader = error.server.is_some_and(|server| server.role == ServerRole::Leader);
    (error.code == ErrorCode::NotReady && is_leader).then(|| ClientError::Refused {
        code: ErrorCode::NoLeader,
        text: error.text.clone(),
        server: pooled.server(),
        leader: None,
    })
}
