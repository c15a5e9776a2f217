//! The reads and writes that have a single response.

use super::call::{Call, CallKind, WriteBody};
use super::diagnose;
use super::error::ClientError;
use super::options::{Redirect, WriteOptions};
use super::server_pool::refresh_members;
use super::transport::Transport;
use crate::store::prefix_quota::QuotaChange;
use crate::store::txn::Transaction;
use crate::store::usage::{UsageQuery, UsageReport};
use crate::store::watch::WatchFilter;
use crate::store::{Action, HistoryPosition, LeaseId, Operation, Reply};
use crate::wire::activity::ClusterActivity;
use crate::wire::feed::{FeedPage, FeedRequest};
use crate::wire::lease::{LeaseRequest, LeaseSubject};
use crate::wire::query::{Query, QuerySubject, StoreAnswer, Watch};
use crate::wire::quota::QuotaReport;
use crate::wire::request::Get;
use crate::wire::response::{Found, Value};
use crate::wire::{Consistency, Request, Response};
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;

impl Transport {
    /// Reads the current value of a key.
    pub(crate) async fn read(
        &self,
        key: Bytes,
        consistency: Consistency,
        timeout: Option<Duration>,
    ) -> Result<Response, ClientError> {
        let (route, timeout) = (self.inner.route(), self.inner.timeout(timeout)?);
        let get = Request::Get(Get { timeout_ms: 0, consistency, route, key });
        Call::new(&self.inner, CallKind::Read(get), timeout).run().await
    }

    /// Carries out one operation. The reply's outcome is never a refusal, those are errors; a
    /// condition that did not hold is an outcome.
    pub(crate) async fn write(
        &self,
        operation: Operation<'_>,
        options: WriteOptions,
    ) -> Result<Reply, ClientError> {
        let timeout = self.inner.timeout(options.timeout)?;
        let kind = CallKind::Write(WriteBody::Operation(operation), options.request);
        let call = Call::new(&self.inner, kind, timeout);
        match call.run().await? {
            Response::Written(reply) => Ok(reply),
            other => Err(ClientError::Invalid(diagnose::unexpected(other).to_string())),
        }
    }

    /// Has an action carried out, at most once.
    pub(crate) async fn act(
        &self,
        action: &Action,
        options: WriteOptions,
    ) -> Result<Response, ClientError> {
        let kind = CallKind::Write(WriteBody::Action(action), options.request);
        Call::new(&self.inner, kind, self.inner.timeout(options.timeout)?).run().await
    }

    /// Runs a transaction. One that only reads bypasses the log, unless it has a request ID, whose
    /// retry must return the first results.
    pub(crate) async fn txn(
        &self,
        txn: &Transaction,
        options: WriteOptions,
    ) -> Result<Response, ClientError> {
        if options.request.is_none() && txn.is_read_only() {
            let timeout = self.inner.timeout(options.timeout)?;
            return Call::new(&self.inner, CallKind::ReadTxn(txn), timeout).run().await;
        }
        self.act(&Action::Txn(txn.clone()), options).await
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

    /// Measures what fills the store.
    pub(crate) async fn usage(
        &self,
        query: &UsageQuery,
        consistency: Consistency,
    ) -> Result<UsageReport, ClientError> {
        let kind = CallKind::Usage(query, consistency);
        Call::new(&self.inner, kind, self.inner.options.timeout).run_report().await
    }

    /// Reports what the clients of the cluster do.
    pub(crate) async fn activity(&self) -> Result<ClusterActivity, ClientError> {
        Call::new(&self.inner, CallKind::Activity, self.inner.options.timeout).run_report().await
    }

    /// Lists the quotas of prefixes, after a change.
    pub(crate) async fn quotas(
        &self,
        change: Option<&QuotaChange>,
    ) -> Result<QuotaReport, ClientError> {
        let kind = CallKind::Quota(change);
        Call::new(&self.inner, kind, self.inner.options.timeout).run_report().await
    }

    /// Reads the committed entries after an index.
    pub(crate) async fn feed(&self, after: u64, durable: u64) -> Result<FeedPage, ClientError> {
        let kind = CallKind::Feed(FeedRequest { timeout_ms: 0, after, durable });
        Call::new(&self.inner, kind, self.inner.options.timeout).run_report().await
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
            refresh_members(&Arc::downgrade(&self.inner.pool)).await;
        }
    }

    /// Whether another cluster or program has answered at most of the known addresses.
    pub(crate) fn has_met_other_cluster(&self) -> bool {
        let pool = &self.inner.pool;
        let known = pool.endpoints();
        let failures = known.keys().filter_map(|index| pool.last_failure(*index));
        failures.filter(|failure| failure.is_permanent()).count() > known.len() / 2
    }
}

/// What the answer to a get has found, with the lease of the key; or the answer, if it is another.
pub(crate) fn found_by_get(response: Response) -> Result<(Value, Option<LeaseId>), Box<Response>> {
    match response {
        Response::Value(mut value) => {
            // A slice would keep all that was read with it for as long as it lives.
            if let Some(found) = &mut value.found {
                found.value = Bytes::copy_from_slice(&found.value);
            }
            Ok((value, None))
        }
        Response::Store(ref answer) if let StoreAnswer::LeasedKey(revision, key) = &**answer => {
            let found = Some(Found { state: key.state, value: key.value.clone() });
            Ok((Value { revision: *revision, found }, key.lease))
        }
        other => Err(Box::new(other)),
    }
}
