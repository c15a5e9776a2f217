//! The client API of the first release, exported as [`kvstore::client`](crate::client). It is a
//! facade over the transport and gains no new features.

use crate::client::{
    ClientError, ClusterStatus, Endpoint, KeyStream, Redirect, RequestId, Scan, ScanError,
    ScannedKeys, ServerCondition, Settings, Transport, WriteOptions, found_by_get, unexpected,
};
use crate::config::{Config, Transition};
use crate::store::{Condition, Operation, Reply, Revision};
use crate::wire::Consistency;
use crate::wire::admin::{Changed, MemberChange, Transferred};
use crate::wire::response::{Entry, LogEntries, StatusReport, Value};
use bytes::Bytes;
use std::time::Duration;

/// The options of a [`Client`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientOptions {
    /// The initial servers. One reachable server is enough, because the client discovers the
    /// others.
    pub endpoints: Vec<Endpoint>,
    /// The expected cluster name. The client rejects servers of other clusters.
    pub cluster: Option<String>,
    /// The timeout of a call, including its retries.
    pub timeout: Duration,
    /// Whether the client follows redirects to the leader.
    pub redirect: Redirect,
}

impl ClientOptions {
    fn from_settings(Settings { endpoints, cluster, timeout, redirect, .. }: Settings) -> Self {
        ClientOptions { endpoints, cluster, timeout, redirect }
    }
}

impl Default for ClientOptions {
    /// Uses one server at `127.0.0.1:10000` and a timeout of 5 seconds.
    fn default() -> ClientOptions {
        ClientOptions::from_settings(Settings::default())
    }
}

impl From<&Config> for ClientOptions {
    /// Uses the servers and the cluster name of a configuration. This API has no TLS, so if the
    /// configuration requires it, the options have no endpoints and [`Client::new`] fails.
    fn from(config: &Config) -> ClientOptions {
        let mut options = ClientOptions::from_settings(config.into());
        let tls = config.tls().filter(|tls| tls.covers_native_clients());
        if tls.is_some_and(|tls| tls.transition != Some(Transition::DialPlaintext)) {
            options.endpoints.clear();
        }
        options
    }
}

/// A client for one cluster. Clones share their connections and their session.
#[derive(Clone, Debug)]
pub struct Client {
    pub(crate) transport: Transport,
}

impl Client {
    /// Creates a client. It connects on the first call, which must run inside a tokio runtime.
    pub fn new(options: ClientOptions) -> Result<Client, ClientError> {
        let ClientOptions { endpoints, cluster, timeout, redirect } = options;
        if endpoints.is_empty() {
            let text = "a client needs at least one endpoint; a configuration with [tls] provides \
                        none to this API, so use kvstore::Client for it";
            return Err(ClientError::Invalid(text.to_owned()));
        }
        let settings = Settings { endpoints, cluster, timeout, redirect, ..Settings::default() };
        Ok(Client { transport: Transport::new(settings)? })
    }

    /// Reads a key. The read is linearizable: it sees every write acknowledged before it started.
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Value, ClientError> {
        self.read(Bytes::copy_from_slice(key.as_ref()), Consistency::Linearizable).await
    }

    /// Reads a key from any server, without a leader. The result may be out of date.
    pub async fn get_stale(&self, key: impl AsRef<[u8]>) -> Result<Value, ClientError> {
        self.read(Bytes::copy_from_slice(key.as_ref()), Consistency::Stale).await
    }

    async fn read(&self, key: Bytes, consistency: Consistency) -> Result<Value, ClientError> {
        match found_by_get(self.transport.read(key, consistency, None).await?) {
            Ok((value, _lease)) => Ok(value),
            Err(other) => Err(ClientError::Invalid(unexpected(*other).to_string())),
        }
    }

    /// Sets the value of a key.
    pub async fn set(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
    ) -> Result<Reply, ClientError> {
        let (key, value) = (key.as_ref(), value.as_ref());
        let operation = Operation::Set { key, value, condition: Condition::None };
        self.transport.write(operation, WriteOptions::default()).await
    }

    /// Deletes a key. If the key does not exist, the call succeeds and reports 0 deleted keys.
    pub async fn delete(&self, key: impl AsRef<[u8]>) -> Result<Reply, ClientError> {
        let operation = Operation::Delete { key: key.as_ref(), condition: Condition::None };
        self.transport.write(operation, WriteOptions::default()).await
    }

    /// Deletes all keys with a prefix.
    pub async fn delete_prefix(&self, prefix: impl AsRef<[u8]>) -> Result<Reply, ClientError> {
        let operation = Operation::DeletePrefix { prefix: prefix.as_ref() };
        self.transport.write(operation, WriteOptions::default()).await
    }

    /// Applies one operation. A refusal is returned as an error, and a failed condition as the
    /// outcome of the reply.
    pub async fn write(
        &self,
        operation: Operation<'_>,
        options: WriteOptions,
    ) -> Result<Reply, ClientError> {
        self.transport.write(operation, options).await
    }

    /// Reads many keys at one revision. The stream uses a dedicated connection until it is dropped.
    pub async fn scan(&self, scan: Scan) -> Result<ScanStream, ClientError> {
        match self.transport.scan_within(scan, None, None).await {
            Ok(keys) => Ok(ScanStream { keys }),
            Err(ScanError::Client(error)) => Err(error),
            Err(ScanError::Rejected(rejection)) => Err(ClientError::Invalid(rejection.to_string())),
        }
    }

    /// Returns the IDs of writes whose outcome is unknown or whose future was dropped, oldest
    /// first. Each can be retried with its ID. An ID is kept for about 4,000 later writes.
    pub fn unknown_writes(&self) -> Vec<RequestId> {
        self.transport.unknown_writes()
    }

    /// Returns the known servers: the configured ones, then the discovered ones.
    pub fn endpoints(&self) -> Vec<Endpoint> {
        self.transport.endpoints()
    }

    /// Requests the status of one server. Does not need a leader.
    pub async fn status(&self, endpoint: &Endpoint) -> Result<StatusReport, ServerCondition> {
        self.transport.status(endpoint).await
    }

    /// Requests the status of all known and discovered servers concurrently. Does not need a
    /// leader.
    pub async fn cluster_status(&self) -> ClusterStatus {
        self.transport.cluster_status().await
    }

    /// Returns the reasons that servers reported for the latest [`ClientError::NoLeader`], one per
    /// line. The list may be empty.
    pub fn why_no_leader(&self) -> Vec<String> {
        self.transport.why_no_leader()
    }

    /// Reads up to `limit` entries of one server's log as text, starting at index `from`.
    pub async fn log(
        &self,
        endpoint: &Endpoint,
        from: u64,
        limit: u32,
    ) -> Result<LogEntries, ServerCondition> {
        self.transport.log(endpoint, from, limit).await
    }

    /// Changes the membership, and returns when the change is committed. Waits while another change
    /// is in progress or a new server has not started yet. A new voter starts to vote later, when
    /// it has caught up.
    ///
    /// # Errors
    /// [`ClientError::InDoubt`] if the leader did not respond. Check the member list before
    /// retrying.
    pub async fn change_members(&self, change: MemberChange) -> Result<Changed, ClientError> {
        self.transport.change_members(change).await
    }

    /// Transfers leadership to the given voter, or to the voter with the longest log. Returns when
    /// a later term has started.
    ///
    /// # Errors
    /// The transfer was refused or timed out, or no server responded.
    pub async fn transfer_leadership(&self, to: Option<&str>) -> Result<Transferred, ClientError> {
        self.transport.transfer_leadership(to).await
    }

    /// Reads a snapshot of the whole state.
    ///
    /// # Errors
    /// No server could serve the request.
    #[cfg(feature = "server")]
    pub async fn snapshot(
        &self,
        consistency: Consistency,
    ) -> Result<crate::client::SnapshotStream, ClientError> {
        self.transport.snapshot(consistency, None).await
    }
}

/// The keys of a scan, as they arrive. All of them are read at one revision.
#[derive(Debug)]
pub struct ScanStream {
    keys: KeyStream,
}

impl ScanStream {
    /// Returns the store revision at which the keys are read.
    pub fn revision(&self) -> Revision {
        self.keys.revision()
    }

    /// Returns the next key, or `None` after the last one or after an error.
    pub async fn next(&mut self) -> Result<Option<Entry>, ClientError> {
        Ok(self.keys.next().await?.map(Entry::from))
    }

    /// Reads all remaining keys into memory.
    pub async fn collect(self) -> Result<ScanResult, ClientError> {
        let ScannedKeys { revision, entries, count, has_more } = self.keys.collect().await?;
        let entries = entries.into_iter().map(Entry::from).collect();
        let rest = if has_more { Rest::Some } else { Rest::None };
        Ok(ScanResult { revision, entries, count, rest })
    }
}

/// The complete result of a scan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScanResult {
    /// The store revision at which the keys were read.
    pub revision: Revision,
    /// The keys in scan order; empty if they were only counted.
    pub entries: Vec<Entry>,
    /// The number of keys counted or returned, up to the limit.
    pub count: u64,
    /// Whether there are more keys than the limit allowed.
    pub rest: Rest,
}

/// Whether more keys follow the last key of a scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rest {
    /// No keys follow.
    None,
    /// More keys follow. A scan that starts after the last key returns them.
    Some,
}
