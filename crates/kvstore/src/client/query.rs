//! The calls of protocol version 4. Only [`kvstore::Client`](crate::Client) offers them.

use super::call::{Call, CallKind, WriteBody};
use super::outcome::{CallResult, Retry};
use super::server_pool::{PooledConnection, RetryLimit, ServerChoice};
use super::{Client, ClientError, Endpoint, Redirect, ServerCondition, WriteOptions, diagnose};
use crate::store::watch::WatchFilter;
use crate::store::{Action, FeatureLevel, HistoryPosition};
use crate::wire::lease::{LeaseRequest, LeaseSubject};
use crate::wire::query::{FeatureReport, Features, Query, QuerySubject, StoreAnswer, Watch};
use crate::wire::response::ErrorReply;
use crate::wire::{Consistency, Request, Response};
use std::time::Duration;

impl Client {
    /// Has an action carried out, at most once.
    pub(crate) async fn act(
        &self,
        action: &Action,
        options: WriteOptions,
    ) -> Result<Response, ClientError> {
        let kind = CallKind::Write(WriteBody::Action(action), options.request);
        Call::new(&self.inner, kind, self.inner.timeout(options.timeout)?).run().await
    }

    /// Reads from the history.
    pub(crate) async fn query(
        &self,
        subject: QuerySubject,
        consistency: Consistency,
        timeout: Option<Duration>,
    ) -> Result<Response, ClientError> {
        let (route, subject) = (self.inner.route(), Box::new(subject));
        let query = Request::Query(Query { timeout_ms: 0, consistency, route, subject });
        Call::new(&self.inner, CallKind::Read(query), self.inner.timeout(timeout)?).run().await
    }

    /// Asks the leader about leases, or has it renew one.
    pub(crate) async fn lease(
        &self,
        subject: LeaseSubject,
        timeout: Option<Duration>,
    ) -> Result<Response, ClientError> {
        let lease =
            Request::Lease(LeaseRequest { timeout_ms: 0, route: self.inner.route(), subject });
        Call::new(&self.inner, CallKind::Read(lease), self.inner.timeout(timeout)?).run().await
    }

    /// Waits for the next page of a watch.
    pub(crate) async fn watch(
        &self,
        filter: WatchFilter,
        from: Option<HistoryPosition>,
        consistency: Consistency,
        timeout: Option<Duration>,
    ) -> Result<Response, ClientError> {
        let (route, filter) = (self.inner.route(), Box::new(filter));
        let watch = Request::Watch(Watch { timeout_ms: 0, consistency, route, filter, from });
        Call::new(&self.inner, CallKind::Read(watch), self.inner.timeout(timeout)?).run().await
    }

    /// Asks the only server that is known for the others, while it still answers. A lease or a
    /// watch is meant to outlast that server.
    pub(crate) async fn discover_members(&self) {
        if self.inner.options.redirect == Redirect::Follow && self.endpoints().len() == 1 {
            let report = diagnose::status(&self.inner, 0, diagnose::STATUS_TIMEOUT).await;
            diagnose::learn_members(&self.inner, report.as_ref().ok());
        }
    }

    /// Whether another cluster or program has answered at most of the known addresses.
    pub(crate) fn has_met_other_cluster(&self) -> bool {
        let pool = &self.inner.pool;
        let known = pool.endpoints().len();
        let failures = (0..known).filter_map(|at| pool.last_failure(at));
        failures.filter(|failure| failure.is_permanent()).count() > known / 2
    }

    /// Asks one server about feature levels and its history.
    pub(crate) async fn features(
        &self,
        server: &Endpoint,
    ) -> Result<FeatureReport, ServerCondition> {
        let index = self.inner.find(server)?;
        let patience = diagnose::STATUS_TIMEOUT.min(self.inner.options.timeout);
        let reach = self.inner.pool.reach(ServerChoice::Only(index), None, RetryLimit::OneAttempt);
        if let Ok(Ok(pooled)) = tokio::time::timeout(patience, reach).await
            && pooled.connection.welcome.level == FeatureLevel::BASE
        {
            return Ok(FeatureReport::default());
        }
        let request = Request::Features(Features { timeout_ms: 0 });
        match diagnose::ask(&self.inner, index, request, patience).await? {
            Response::Store(answer) if let StoreAnswer::Features(report) = *answer => Ok(report),
            other => Err(diagnose::unexpected(other)),
        }
    }
}

impl Call<'_> {
    /// Whether this server's program understands the call.
    pub(super) fn is_understood_by(&self, pooled: &PooledConnection) -> bool {
        pooled.connection.welcome.level >= self.level()
    }

    fn level(&self) -> FeatureLevel {
        match self.kind {
            CallKind::Write(WriteBody::Action(action), _) => action.level(),
            CallKind::Read(Request::Lease(_)) => FeatureLevel::LEASES,
            CallKind::Read(Request::Query(_) | Request::ScanAt(_) | Request::Watch(_)) => {
                FeatureLevel::HISTORY
            }
            _ => FeatureLevel::BASE,
        }
    }

    /// The call is not sent to a server that would not understand it. Its cluster may have gone on
    /// without that server, so the others are asked before the call is refused.
    pub(super) fn skip_outdated(&self, pooled: &PooledConnection) -> Retry {
        let server = pooled.server();
        let cause = format!("{server} runs an older kvctl");
        let ErrorReply { code, text, .. } = ErrorReply::level_too_low(self.level(), &cause);
        let mut attempts = self.attempts();
        attempts.outdated_met += 1;
        if attempts.outdated_met > pooled.others {
            let refused = ClientError::Refused { code, text, server, leader: None };
            return Retry::Stop(CallResult::Failed(refused));
        }
        self.inner.pool.forget_leader(pooled.index);
        self.inner.pool.note_late(pooled.index);
        Retry::OtherServer
    }
}
