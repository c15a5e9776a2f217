//! The request for what the clients of a cluster do, and its response.
//!
//! Names, addresses and prefixes are text for display, in which control characters are escaped. An
//! empty text means that there is none, and [`OTHERS`] stands for what did not fit in a table.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use super::frame::{Kind, Message, postcard_message};
use crate::store::LeaseId;
use crate::store::codec::{self, DecodeError};

/// The most items in any list of a report.
pub const ITEMS_MAX: usize = 256;

/// The length of one step of [`Activity::history`], in seconds.
pub const STEP_SECONDS: u64 = 2;

/// The name of a row that sums up several users, addresses or prefixes.
pub const OTHERS: &str = "(others)";

/// Requests a [`ClusterActivity`]. Any server responds, with or without a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActivityRequest {
    /// How much longer the client waits, in milliseconds.
    pub timeout_ms: u32,
}

/// The ID of each member, and its report unless it has not responded.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterActivity(
    #[serde(deserialize_with = "codec::at_most::<ITEMS_MAX, _, _>")]
    pub  Vec<(String, Option<Arc<Activity>>)>,
);

/// What the clients of one server do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Activity {
    /// Whether auth is enabled in its store.
    pub is_auth_enabled: bool,
    /// The number of writes that wait for admission.
    pub queued_writes: u64,
    /// About the last ten seconds.
    pub recent: Period,
    /// About the last five minutes.
    pub long: Period,
    /// All requests in each of the last steps, the newest last.
    #[serde(deserialize_with = "codec::at_most::<ITEMS_MAX, _, _>")]
    pub history: Vec<Load>,
    /// The latest slow requests, the newest last.
    #[serde(deserialize_with = "codec::at_most::<ITEMS_MAX, _, _>")]
    pub slow: Vec<SlowRequest>,
    /// The clients with the most watches.
    #[serde(deserialize_with = "codec::at_most::<ITEMS_MAX, _, _>")]
    pub watches: Vec<Holder>,
    /// The clients that renew the most leases.
    #[serde(deserialize_with = "codec::at_most::<ITEMS_MAX, _, _>")]
    pub leases: Vec<Holder>,
}

/// The requests that have ended in a period.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Period {
    /// Its length in milliseconds.
    pub length_ms: u64,
    /// The requests.
    #[serde(deserialize_with = "codec::at_most::<ITEMS_MAX, _, _>")]
    pub rows: Vec<Row>,
}

/// The requests of one kind from one client.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Row {
    /// The user, or the common name of a certificate.
    pub user: String,
    /// The IP address.
    pub address: String,
    /// The client's port in the latest of these requests, or 0.
    pub port: u16,
    /// The name of the operation, such as `put`.
    pub operation: String,
    /// The start of the keys.
    pub prefix: String,
    /// What the requests have cost.
    pub load: Load,
}

/// Sums over requests. Those of a busy connection are estimated from a sample.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Load {
    /// Their number.
    pub requests: u64,
    /// The number of those that were denied, were refused, or have an unknown outcome.
    pub failures: u64,
    /// The size of the commands, and of the keys and values that were read.
    pub bytes: u64,
    /// The sum of their latencies, in microseconds.
    pub total_us: u64,
    /// The highest latency.
    pub max_us: u64,
}

impl Load {
    /// Adds other requests.
    pub fn add(&mut self, other: Load) {
        self.requests = self.requests.saturating_add(other.requests);
        self.failures = self.failures.saturating_add(other.failures);
        self.bytes = self.bytes.saturating_add(other.bytes);
        self.total_us = self.total_us.saturating_add(other.total_us);
        self.max_us = self.max_us.max(other.max_us);
    }

    /// The order of rows. A request counts as much as a kilobyte.
    #[must_use]
    pub fn weight(&self) -> u64 {
        self.requests.saturating_mul(1024).saturating_add(self.bytes)
    }
}

/// A request that took at least `[node] slow_request`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlowRequest {
    /// When it ended, in milliseconds since 1970.
    pub time_ms: u64,
    /// The user.
    pub user: String,
    /// The client's address, with its port.
    pub address: String,
    /// The name of the operation.
    pub operation: String,
    /// Its first key or range.
    pub keys: String,
    /// Its size, as in [`Load::bytes`].
    pub bytes: u64,
    /// Its latency in microseconds.
    pub took_us: u64,
    /// How it ended, such as `ok`.
    pub result: String,
}

/// A connection that has watches, or renews leases.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holder {
    /// The user.
    pub user: String,
    /// The client's address, with its port.
    pub address: String,
    /// The number of watches or leases.
    pub count: u64,
    /// Some of the leases.
    #[serde(deserialize_with = "codec::at_most::<ITEMS_MAX, _, _>")]
    pub leases: Vec<LeaseId>,
}

postcard_message!(ActivityRequest, Kind::ACTIVITY);
postcard_message!(ClusterActivity, Kind::ACTIVITY_REPORT);
