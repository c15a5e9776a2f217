//! What only the leader knows of leases: their time. Grants and revokes are writes.

use super::request::Route;
use crate::store::command::SHORT_KEY_BYTES_MAX;
use crate::store::{Grant, LeaseId, Ttl};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::num::NonZeroU32;
use std::time::Duration;

/// A request that the leader answers once a majority has confirmed it, without a log entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseRequest {
    /// How much longer the client waits, in milliseconds.
    pub timeout_ms: u32,
    /// Whether a server may wait for a leader.
    pub route: Route,
    /// What is asked.
    pub subject: LeaseSubject,
}

/// What a [`LeaseRequest`] asks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaseSubject {
    /// Give a lease its full time again.
    KeepAlive(LeaseId),
    /// A lease, and its keys after this one.
    Show(LeaseId, Bytes),
    /// The leases that were granted after this one, or from the oldest on.
    List(Option<Grant>),
}

/// Requests no keys. No key comes after this one in the releases that have only short keys.
static LAST_KEY: [u8; SHORT_KEY_BYTES_MAX as usize] = [u8::MAX; SHORT_KEY_BYTES_MAX as usize];

impl LeaseSubject {
    /// Shows a lease without its keys, which needs no permission on them.
    #[doc(hidden)]
    #[must_use]
    pub fn without_keys(id: LeaseId) -> LeaseSubject {
        LeaseSubject::Show(id, Bytes::from_static(&LAST_KEY))
    }

    #[cfg(feature = "service")]
    pub(crate) fn is_without_keys(&self) -> bool {
        matches!(self, LeaseSubject::Show(_, after) if *after == LAST_KEY[..])
    }
}

/// The answer to a [`LeaseRequest`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeasePage {
    /// The lease that was named, or those of a list.
    pub leases: Vec<LeaseStatus>,
    /// The keys of a lease that is shown, ascending.
    pub keys: Vec<Bytes>,
    /// Whether more leases or keys follow the last one.
    pub has_more: bool,
}

/// A lease as the leader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseStatus {
    /// Which one it is.
    pub grant: Grant,
    /// Its time to live.
    pub ttl: Ttl,
    /// What is left of that, in milliseconds.
    pub remaining_ms: u64,
}

// The store keeps a TTL as a number, and knows no time.
impl Ttl {
    /// The shortest TTL that lasts so long; `None` for zero, and beyond 136 years.
    #[must_use]
    pub fn at_least(time: Duration) -> Option<Ttl> {
        let seconds = u32::try_from(time.as_nanos().div_ceil(1_000_000_000)).ok()?;
        NonZeroU32::new(seconds).map(Ttl)
    }

    /// How long it is.
    #[must_use]
    pub fn duration(self) -> Duration {
        Duration::from_secs(self.0.get().into())
    }
}
