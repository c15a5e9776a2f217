//! Leases: keys that go together when their holder stops renewing. The store reads no clock.
//! It keeps the leases, their keys and their checkpoints. The leader measures the time, and
//! proposes checkpoints and expiries.

#[cfg(feature = "service")]
mod apply;
mod checkpoint;
#[cfg(feature = "service")]
mod table;

pub use self::checkpoint::{CHECKPOINT_LEASES_MAX, LeaseCheckpoint};
#[cfg(feature = "service")]
pub use self::table::{LeaseOrigin, LeaseRecord, LeaseSeed, Leases};

use serde::{Deserialize, Serialize};
use std::fmt;
use std::num::{NonZeroU32, NonZeroU64};
use std::str::FromStr;

/// The most leases of a store. All servers must reject the same grants, so another limit needs
/// another feature level.
pub const LEASES_MAX: u64 = 1_000_000;

/// The id of a lease. It is printed and parsed in hexadecimal.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LeaseId(NonZeroU64);

/// Text that is no [`LeaseId`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a lease id must be a nonzero number of up to 16 hexadecimal digits, such as 694d7f3a1c20b85e"
)]
#[non_exhaustive]
pub struct ParseLeaseIdError;

/// The time to live of a lease, in seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Ttl(pub NonZeroU32);

/// One lease, as distinct from an earlier or later one with the same id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Grant {
    /// The log index of the command that made it.
    pub index: u64,
    /// Its id.
    pub id: LeaseId,
}

/// On which lease a set puts its key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SetLease {
    /// On none: the key does not expire.
    #[default]
    None,
    /// On this one, which must exist.
    Existing(LeaseId),
    /// On the one that the key is on, if any. The key must exist.
    Keep,
    /// On a new one, which the sets of one transaction with the same TTL share.
    New(Ttl),
}

impl LeaseId {
    /// The id with this number. 0 stands for no lease.
    #[must_use]
    pub fn new(number: u64) -> Option<LeaseId> {
        NonZeroU64::new(number).map(LeaseId)
    }

    /// Its number.
    #[must_use]
    pub fn get(self) -> u64 {
        self.0.get()
    }
}

impl FromStr for LeaseId {
    type Err = ParseLeaseIdError;

    fn from_str(text: &str) -> Result<LeaseId, ParseLeaseIdError> {
        let digits = text.strip_prefix("0x").unwrap_or(text);
        u64::from_str_radix(digits, 16).ok().and_then(LeaseId::new).ok_or(ParseLeaseIdError)
    }
}

impl fmt::Display for LeaseId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::LowerHex::fmt(&self.0, formatter)
    }
}

impl fmt::Debug for LeaseId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "LeaseId({self})")
    }
}

impl fmt::Display for Ttl {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}s", self.0)
    }
}

/// The option of `kvctl set`, with a space before it.
impl fmt::Display for SetLease {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SetLease::None => Ok(()),
            SetLease::Existing(id) => write!(formatter, " --lease {id}"),
            SetLease::Keep => formatter.write_str(" --keep-lease"),
            SetLease::New(ttl) => write!(formatter, " --ttl {ttl}"),
        }
    }
}
