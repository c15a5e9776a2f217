//! Runs a call: chooses a server, sends the request, and retries until there is an outcome or the
//! deadline passes.

use super::attempts::{CallResult, Retry};
use super::call::{Call, CallKind, WriteBody, check_runtime};
use super::connection::{NoAnswer, PendingAnswer, SendError, Sent};
use super::error::ClientError;
use super::options::Redirect;
use super::security::PLAINTEXT_PASSWORD;
use super::server_pool::{
    PooledConnection, ServerChoice, ServerIndex, Unreachable, refresh_members,
};
use super::session::{OpenRequest, RequestId};
use crate::store::auth::AuthError;
use crate::store::command::{Command, SessionTag};
use crate::store::prefix_quota::QuotaChange;
use crate::store::txn::Transaction;
use crate::wire::activity::ActivityRequest;
use crate::wire::auth::{AuthCall, AuthRequest, AuthResponse};
use crate::wire::feed::FeedRequest;
use crate::wire::frame::{self, FRAME_BYTES_MAX, Frame, FrameError};
use crate::wire::quota::QuotaRequest;
use crate::wire::read_txn::ReadTxn;
use crate::wire::request::{self, Request};
use crate::wire::snapshot::ExportRequest;
use crate::wire::usage::UsageRequest;
use crate::wire::{Consistency, Message, Response, Route};
use bytes::BytesMut;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout_at};

/// The first pause before a server is asked again that had no use for a request.
const PAUSE_MIN: Duration = Duration::from_millis(5);
/// The pause doubles up to this.
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// A server that has too much to do is left alone for so many times longer.
const LONG_PAUSE_FACTOR: u32 = 8;

/// How far the first attempt has come.
enum FirstAttempt {
    /// There was none.
    Nothing,
    /// A server was asked, and has not answered yet.
    Asked(PooledConnection, PendingAnswer),
    /// What this server said was not what was asked for.
    Retry(ServerIndex, Retry),
    Answered(Response),
}

/// The response with which a call has ended.
enum Answer {
    Response(Response),
    Auth(Result<AuthResponse, AuthError>),
    Report(Frame),
}

/// What an attempt sends. A write stays a command until it is encoded into the connection's buffer.
pub(super) enum Draft<'a> {
    Request(Request),
    ReadTxn(ReadTxn),
    Export(ExportRequest),
    Feed(FeedRequest),
    Usage(UsageRequest),
    Activity,
    Quota(Option<&'a QuotaChange>),
    Auth(&'a AuthRequest),
    Write(Route, SessionTag, WriteBody<'a>),
}

impl Draft<'_> {
    pub(super) fn encode(
        &mut self,
        out: &mut BytesMut,
        id: u64,
        timeout_ms: u32,
    ) -> Result<(), FrameError> {
        match self {
            Draft::Request(request) => {
                request.set_timeout_ms(timeout_ms);
                request.encode(out, id)
            }
            Draft::ReadTxn(request) => {
                request.timeout_ms = timeout_ms;
                frame::encode(out, id, request, FRAME_BYTES_MAX)
            }
            Draft::Export(request) => {
                request.0.timeout_ms = timeout_ms;
                frame::encode(out, id, request, FRAME_BYTES_MAX)
            }
            Draft::Feed(request) => {
                request.timeout_ms = timeout_ms;
                frame::encode(out, id, request, FRAME_BYTES_MAX)
            }
            Draft::Usage(request) => {
                request.timeout_ms = timeout_ms;
                frame::encode(out, id, request, FRAME_BYTES_MAX)
            }
            Draft::Activity => {
                frame::encode(out, id, &ActivityRequest { timeout_ms }, FRAME_BYTES_MAX)
            }
            Draft::Quota(change) => {
                let request = QuotaRequest { timeout_ms, change: change.cloned() };
                frame::encode(out, id, &request, FRAME_BYTES_MAX)
            }
            Draft::Auth(request) => {
                let call = AuthCall { timeout_ms, request: request.clone() };
                frame::encode(out, id, &call, FRAME_BYTES_MAX)
            }
            Draft::Write(route, tag, body) => {
                let session = Some(*tag);
                request::encode_write(out, id, timeout_ms, *route, |out| match *body {
                    WriteBody::Operation(operation) => Command { session, operation }.encode(out),
                    WriteBody::Action(action) => action.encode(session, out),
                })
            }
        }
    }

    fn is_streamed(&self) -> bool {
        match self {
            Draft::Request(request) => is_streamed(request),
            other => matches!(other, Draft::Export(_)),
        }
    }
}

/// Whether the answer has many frames, and so comes on a connection of its own.
fn is_streamed(request: &Request) -> bool {
    matches!(request, Request::Scan(_) | Request::ScanAt(_) | Request::Snapshot(_))
}

fn mismatch() -> ClientError {
    ClientError::Invalid("the response does not match the request".to_owned())
}

impl<'a> Call<'a> {
    /// Carries the call out. Nearly every call is answered by the first server that it asks, so
    /// only that much stands in its future; the search for another one gets its own.
    pub(super) async fn run(&self) -> Result<Response, ClientError> {
        check_runtime()?;
        let result = match self.try_first().await {
            FirstAttempt::Answered(response) => Ok(response),
            begun => match Box::pin(self.unless_replaced(self.run_with_retries(begun))).await {
                Ok(Answer::Response(response)) => Ok(response),
                Ok(Answer::Auth(_) | Answer::Report(_)) => Err(mismatch()),
                Err(error) => Err(error),
            },
        };
        self.settle(&result);
        result
    }

    /// Carries out a request about users and roles.
    pub(super) async fn run_auth(&self) -> Result<Result<AuthResponse, AuthError>, ClientError> {
        check_runtime()?;
        match self.unless_replaced(self.run_with_retries(FirstAttempt::Nothing)).await? {
            Answer::Auth(result) => Ok(result),
            Answer::Response(_) | Answer::Report(_) => Err(mismatch()),
        }
    }

    /// Carries out a call that has a [report](CallKind::report_kind) as its response.
    pub(super) async fn run_report<Report: Message>(&self) -> Result<Report, ClientError> {
        check_runtime()?;
        match self.unless_replaced(self.run_with_retries(FirstAttempt::Nothing)).await? {
            Answer::Report(frame) => Report::decode_body(&frame.body).map_err(|error| {
                ClientError::Invalid(format!("the server sent a malformed response: {error}"))
            }),
            Answer::Response(_) | Answer::Auth(_) => Err(mismatch()),
        }
    }

    /// Asks the server of first choice, if nothing has to be waited for but its answer.
    async fn try_first(&self) -> FirstAttempt {
        let pool = &self.inner.pool;
        let Some(pooled) = pool.try_connected(self.server_choice(), None) else {
            return FirstAttempt::Nothing;
        };
        let Some(mut draft) = self.prepare_at_once(&pooled) else { return FirstAttempt::Nothing };
        let patience_ms = self.patience_ms(&pooled);
        let sent = pooled.connection.send(|out, id| draft.encode(out, id, patience_ms));
        let Ok(mut pending) = sent else { return FirstAttempt::Nothing };
        let patience = pooled.election_time().min(self.timeout - self.diagnosis_time());
        let Ok(answer) = timeout_at(self.started_at() + patience, &mut pending).await else {
            return FirstAttempt::Asked(pooled, pending);
        };
        match self.classify_answer(&pooled, answer) {
            Retry::Stop(CallResult::Answered(response)) => FirstAttempt::Answered(response),
            retry => FirstAttempt::Retry(pooled.index, retry),
        }
    }

    /// While the last part of the time runs, the servers are asked how they are, so that an error
    /// can tell; otherwise they are not asked.
    async fn run_with_retries(&self, begun: FirstAttempt) -> Result<Answer, ClientError> {
        let diagnosis_time = self.diagnosis_time();
        let mut retrying = pin!(self.retry_loop(begun));
        let mut diagnosis = pin!(self.inner.diagnose(diagnosis_time));
        let mut found = None;
        let end = match timeout_at(self.deadline - diagnosis_time, retrying.as_mut()).await {
            Ok(end) => end,
            Err(_) => loop {
                tokio::select! {
                    biased;
                    end = retrying.as_mut() => break end,
                    () = sleep_until(self.deadline) => break CallResult::Deadline,
                    servers = diagnosis.as_mut(), if found.is_none() => found = Some(servers),
                }
            },
        };
        match end {
            CallResult::Answered(response) => Ok(Answer::Response(response)),
            CallResult::Auth(result) => Ok(Answer::Auth(result)),
            CallResult::Report(frame) => Ok(Answer::Report(frame)),
            CallResult::Settled(error) => Err(error),
            CallResult::Failed(error) => Err(self.join(error)),
            CallResult::Unreachable | CallResult::Deadline => match self.without_answer() {
                Some(error) => Err(error),
                None => {
                    let servers = match found {
                        Some(servers) => servers,
                        None => diagnosis.await,
                    };
                    Err(self.without_server(servers))
                }
            },
        }
    }

    fn follows_redirects(&self) -> bool {
        self.inner.options.redirect == Redirect::Follow
    }

    fn server_choice(&self) -> ServerChoice {
        match (self.inner.options.redirect, &self.kind) {
            (Redirect::Never, _) => ServerChoice::Only(0),
            (
                Redirect::Follow,
                CallKind::Write(..) | CallKind::Admin(_) | CallKind::Read(Request::Lease(_)),
            ) => ServerChoice::Leader,
            (
                Redirect::Follow,
                CallKind::Read(_)
                | CallKind::ReadTxn(_)
                | CallKind::Export(_)
                | CallKind::Feed(_)
                | CallKind::Usage(..)
                | CallKind::Activity
                | CallKind::Quota(_)
                | CallKind::Auth(_),
            ) => ServerChoice::Any,
        }
    }

    /// Attempt after attempt. The caller ends it at the deadline.
    async fn retry_loop(&self, begun: FirstAttempt) -> CallResult {
        let mut pause = PAUSE_MIN;
        let (mut asked, mut retry) = match begun {
            FirstAttempt::Answered(response) => return CallResult::Answered(response),
            FirstAttempt::Nothing => (None, Retry::AtOnce),
            FirstAttempt::Asked(pooled, pending) => {
                let retry = self.await_answer(&pooled, self.started_at(), pending).await;
                (Some(pooled.index), retry)
            }
            FirstAttempt::Retry(index, retry) => (Some(index), retry),
        };
        loop {
            let avoid = match retry {
                Retry::Stop(end) => return end,
                Retry::AtOnce => None,
                Retry::OtherServer => asked,
                Retry::AfterPause
                | Retry::SameServerAfterPause
                | Retry::SameServerAfterLongPause => {
                    let long = pause * LONG_PAUSE_FACTOR;
                    let this_pause = match retry {
                        Retry::SameServerAfterLongPause if self.has_time_for_another(long) => long,
                        _ => pause,
                    };
                    if !self.has_time_for_another(this_pause) {
                        return CallResult::Deadline;
                    }
                    tokio::time::sleep(this_pause).await;
                    pause = (pause * 2).min(PAUSE_MAX);
                    asked.filter(|_| matches!(retry, Retry::AfterPause))
                }
            };
            if asked.is_some() {
                report!(DEBUG, why = %self.attempts().why, "retrying the request");
            }
            let retry_limit = self.inner.options.retry_limit;
            let reach = self.inner.pool.reach(self.server_choice(), avoid, retry_limit).await;
            let pooled = match reach {
                Ok(pooled) => pooled,
                Err(Unreachable::Login(error)) => {
                    let refused = ClientError::denied("the cluster".into(), error);
                    return CallResult::Failed(refused);
                }
                Err(_) => return CallResult::Unreachable,
            };
            asked = Some(pooled.index);
            if pooled.connection.path.is_full && pooled.others == 0 && self.follows_redirects() {
                refresh_members(&Arc::downgrade(&self.inner.pool)).await;
            }
            if let Some(next) = self.skip_unsuitable(&pooled) {
                retry = next;
                continue;
            }
            retry = match self.prepare(&pooled).await {
                Err(error) => Retry::Stop(CallResult::Failed(error)),
                Ok(draft) if draft.is_streamed() => match self.open_stream(&pooled, draft).await {
                    Ok(response) => self.classify(&pooled, response),
                    Err(retry) => retry,
                },
                Ok(draft) => match self.send(&pooled, draft).await {
                    Ok(pending) => self.await_answer(&pooled, Instant::now(), pending).await,
                    Err(retry) => retry,
                },
            };
        }
    }

    /// What to do instead, if the request must not be sent on this connection.
    fn skip_unsuitable(&self, pooled: &PooledConnection) -> Option<Retry> {
        if self.is_unverified(pooled) {
            return Some(self.skip_unverified(pooled));
        }
        if !self.is_understood_by(pooled) {
            return Some(self.skip_outdated(pooled));
        }
        if !self.kind.has_password() || pooled.connection.path.may_carry_passwords {
            return None;
        }
        Some(match self.inner.pool.prefer_private_connection() {
            true => Retry::SameServerAfterPause,
            false => {
                Retry::Stop(CallResult::Failed(ClientError::Invalid(PLAINTEXT_PASSWORD.into())))
            }
        })
    }

    /// The request as the first attempt sends it, if it can be sent at once and like any other.
    fn prepare_at_once(&self, pooled: &PooledConnection) -> Option<Draft<'a>> {
        match &self.kind {
            _ if self.is_unverified(pooled) || !self.is_understood_by(pooled) => None,
            CallKind::Read(request) if is_streamed(request) => None,
            CallKind::Export(_)
            | CallKind::Feed(_)
            | CallKind::Usage(..)
            | CallKind::Activity
            | CallKind::Quota(_) => None,
            CallKind::Read(request) | CallKind::Admin(request) => {
                Some(Draft::Request(request.clone()))
            }
            CallKind::Auth(request) => Some(Draft::Auth(request)),
            CallKind::ReadTxn(txn) => Some(self.read_txn(txn)),
            CallKind::Write(operation, Some(request)) => {
                Some(self.write(operation, self.named_tag(request)))
            }
            CallKind::Write(operation, None) => {
                let tag = self.open_at_once(pooled).ok().flatten()?;
                Some(self.write(operation, tag))
            }
        }
    }

    /// The request as this attempt sends it. The first attempt at a write gives it its name.
    async fn prepare(&self, pooled: &PooledConnection) -> Result<Draft<'a>, ClientError> {
        match &self.kind {
            CallKind::Read(request) | CallKind::Admin(request) => {
                Ok(Draft::Request(request.clone()))
            }
            CallKind::Auth(request) => Ok(Draft::Auth(request)),
            CallKind::Export(request) => Ok(Draft::Export(*request)),
            CallKind::Activity => Ok(Draft::Activity),
            CallKind::Quota(change) => Ok(Draft::Quota(*change)),
            CallKind::Feed(request) => Ok(Draft::Feed(*request)),
            CallKind::Usage(query, consistency) => {
                let (query, consistency) = ((*query).clone(), *consistency);
                Ok(Draft::Usage(UsageRequest { timeout_ms: 0, consistency, query }))
            }
            CallKind::ReadTxn(txn) => Ok(self.read_txn(txn)),
            CallKind::Write(operation, Some(request)) => {
                Ok(self.write(operation, self.named_tag(request)))
            }
            CallKind::Write(operation, None) => {
                Ok(self.write(operation, self.open_request(pooled).await?))
            }
        }
    }

    /// What a write carries whose name the caller knows. The first use of a reserved name says,
    /// like any other write, which answers the client has: or servers would keep them all.
    fn named_tag(&self, request: &RequestId) -> SessionTag {
        let attempts = self.attempts();
        attempts.open.as_ref().map_or_else(|| request.tag(), OpenRequest::tag)
    }

    fn read_txn(&self, txn: &Transaction) -> Draft<'a> {
        let (consistency, route) = (Consistency::Linearizable, self.inner.route());
        Draft::ReadTxn(ReadTxn { timeout_ms: 0, consistency, route, txn: Box::new(txn.clone()) })
    }

    fn write(&self, body: &WriteBody<'a>, tag: SessionTag) -> Draft<'a> {
        Draft::Write(self.inner.route(), tag, *body)
    }

    /// The place of this write in the session. Waits while the session's window is full.
    async fn open_request(&self, pooled: &PooledConnection) -> Result<SessionTag, ClientError> {
        loop {
            let mut space_freed = pin!(self.inner.sessions.space_freed.notified());
            space_freed.as_mut().enable();
            if let Some(tag) = self.open_at_once(pooled)? {
                return Ok(tag);
            }
            space_freed.await;
        }
    }

    /// The place of this write in the session, unless the window is full.
    fn open_at_once(&self, pooled: &PooledConnection) -> Result<Option<SessionTag>, ClientError> {
        let mut attempts = self.attempts();
        if let Some(open) = &attempts.open {
            return Ok(Some(open.tag()));
        }
        let begun = self.inner.sessions.begin(pooled.connection.welcome.commit);
        let begun = begun.map_err(|error| {
            ClientError::Invalid(format!("cannot generate a random session ID: {error}"))
        })?;
        let Some(open) = begun else { return Ok(None) };
        let tag = open.tag();
        attempts.request = Some(RequestId { session: tag.session, sequence: tag.sequence });
        attempts.open = Some(open);
        Ok(Some(tag))
    }

    /// Sends the request once, as soon as the connection's queue has space.
    async fn send(
        &self,
        pooled: &PooledConnection,
        mut draft: Draft<'_>,
    ) -> Result<PendingAnswer, Retry> {
        let connection = &pooled.connection;
        loop {
            let mut space_freed = pin!(connection.space_freed.notified());
            space_freed.as_mut().enable();
            let patience_ms = self.patience_ms(pooled);
            match connection.send(|out, id| draft.encode(out, id, patience_ms)) {
                Ok(pending) => return Ok(pending),
                Err(SendError::QueueFull) => space_freed.await,
                Err(SendError::Closed(why)) => {
                    self.attempts().why = why.to_string();
                    return Err(self.lost());
                }
                Err(SendError::TooLong(error)) => return Err(Retry::too_long(&error)),
            }
        }
    }

    /// Waits for the answer to a request that was sent.
    async fn await_answer(
        &self,
        pooled: &PooledConnection,
        asked: Instant,
        pending: PendingAnswer,
    ) -> Retry {
        self.attempts().in_flight = Some(pooled.server());
        let answer = self.unless_another_leads(pooled, asked, pending).await;
        self.attempts().in_flight = None;
        match answer {
            Ok(answer) => self.classify_answer(pooled, answer),
            Err(retry) => retry,
        }
    }

    fn classify_answer(&self, pooled: &PooledConnection, answer: Result<Frame, NoAnswer>) -> Retry {
        match answer {
            Ok(frame) if let Some(result) = self.auth_result(&frame) => {
                Retry::Stop(CallResult::Auth(result))
            }
            Ok(frame) if self.kind.report_kind() == Some(frame.kind) => {
                self.inner.pool.note_answer(pooled.index);
                Retry::Stop(CallResult::Report(frame))
            }
            Ok(frame) => match Response::decode(&frame) {
                Ok(response) => self.classify(pooled, response),
                Err(error) => {
                    let why = format!("the server sent a malformed response: {error}");
                    pooled.connection.close(&why, u64::MAX);
                    self.unanswered(pooled, why)
                }
            },
            Err(NoAnswer { sent: Sent::Maybe, why }) => self.unanswered(pooled, why.to_string()),
            Err(NoAnswer { sent: Sent::No, why }) => {
                self.attempts().why = why.to_string();
                self.lost()
            }
        }
    }
}
