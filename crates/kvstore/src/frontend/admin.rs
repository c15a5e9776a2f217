//! The calls of a [`Handle`] for operators: the state of the cluster, and backups.

use std::time::Duration;

use raft::node::{Reservation, ReservedRole, SnapshotPoint};
use tokio::time::sleep;

use super::backup::Backup;
use super::handle::Handle;
use crate::config::Url;
use crate::service::{
    Admin, Caller, ClusterReport, ErrorKind, NumberedChange, Operation, Response, ResponseBody,
    ServiceError,
};
use crate::store::Store;
use crate::store::UrlList;
use crate::wire::request::Consistency;

/// How often a backup that waits for its turn checks whether a download has ended.
const DOWNLOAD_POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Handle {
    /// Reports on the cluster. A stale report needs no leader.
    ///
    /// # Errors
    /// As for [`call`](Self::call).
    pub async fn cluster(
        &self,
        caller: Caller,
        consistency: Consistency,
        timeout: Duration,
    ) -> Result<ClusterReport, ServiceError> {
        match self.admin(caller, Admin::Cluster(consistency), timeout).await?.body {
            ResponseBody::Cluster(report) => Ok(*report),
            _ => Err(unexpected_response()),
        }
    }

    /// Returns a copy of the whole store, which takes constant time, and its position in the log.
    ///
    /// # Errors
    /// As for [`call`](Self::call).
    pub async fn store(
        &self,
        caller: Caller,
        consistency: Consistency,
        timeout: Duration,
    ) -> Result<(SnapshotPoint, Store), ServiceError> {
        match self.admin(caller, Admin::Snapshot(consistency), timeout).await?.body {
            ResponseBody::Snapshot(state) => Ok(*state),
            _ => Err(unexpected_response()),
        }
    }

    /// Starts the download of a backup. It first waits while this server is sending too many
    /// snapshots. `timeout` limits neither that wait nor the download.
    ///
    /// # Errors
    /// As for [`call`](Self::call).
    pub async fn backup(
        &self,
        caller: Caller,
        consistency: Consistency,
        timeout: Duration,
    ) -> Result<Backup, ServiceError> {
        // A call that waits holds no state, so that it keeps no earlier revisions in memory.
        let permit = loop {
            match self.snapshot_downloads().try_acquire() {
                Some(permit) => break permit,
                None => sleep(DOWNLOAD_POLL_INTERVAL).await,
            }
        };
        Backup::start(self.store(caller, consistency, timeout).await?, permit).await
    }

    /// Reserves a place for a new member under a random number, and records `urls` for it.
    ///
    /// # Errors
    /// As for [`call`](Self::call).
    pub async fn reserve(
        &self,
        caller: Caller,
        (Url { address, has_tls }, urls): (Url, Option<UrlList>),
        role: ReservedRole,
        timeout: Duration,
    ) -> Result<Reservation, ServiceError> {
        let number = getrandom::u64()
            .map_err(|error| ServiceError::not_applied(ErrorKind::Internal, error.to_string()))?;
        let reservation = Reservation::new(number.max(1), address, has_tls, role);
        let change = Admin::ChangeByNumber(match urls {
            Some(urls) => NumberedChange::ReserveWithUrls(reservation.clone(), urls),
            None => NumberedChange::Reserve(reservation.clone()),
        });
        self.admin(caller, change, timeout).await.map(|_| reservation)
    }

    /// Makes an operator's request.
    ///
    /// # Errors
    /// As for [`call`](Self::call).
    pub async fn admin(
        &self,
        caller: Caller,
        admin: Admin,
        timeout: Duration,
    ) -> Result<Response, ServiceError> {
        self.call(caller, Operation::Admin(Box::new(admin)), timeout).await
    }
}

pub(super) fn too_many_downloads() -> ServiceError {
    let message = "this server is already sending too many snapshots; retry later";
    ServiceError::not_applied(ErrorKind::Overloaded, message)
}

fn unexpected_response() -> ServiceError {
    ServiceError::not_applied(ErrorKind::Internal, "the response does not match the request")
}
