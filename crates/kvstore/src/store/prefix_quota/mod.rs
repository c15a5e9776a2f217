//! Limits on the keys below a prefix.
//!
//! The store only records the limits and counts what they cover (`table.rs`). The leader refuses
//! writes because of them, before it proposes those writes (`growth.rs`, `grace.rs`).
//!
//! A refusal when the command is applied would be exact, but a flood of refused writes would then
//! still fill the log and the disks. The counts are replicated, so a new leader needs no scan.

#[cfg(feature = "service")]
mod grace;
#[cfg(feature = "service")]
mod growth;
#[cfg(feature = "service")]
mod table;

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

#[cfg(feature = "service")]
pub(crate) use self::growth::{Amount, Limit, PrefixWrites};
#[cfg(feature = "service")]
pub(super) use self::table::Quotas;
use super::command::{Invalid, Words, check_size};

/// The maximum number of quotas.
pub const QUOTAS_MAX: usize = 256;

/// The longest prefix of a quota.
const PREFIX_BYTES_MAX: u32 = 1024;

/// The limits of one prefix. They cover its current keys, and not their history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrefixQuota {
    /// The prefix.
    pub prefix: Bytes,
    /// The limit on the size of the keys and their values.
    pub bytes_max: Option<u64>,
    /// The limit on the number of keys.
    pub keys_max: Option<u64>,
    /// Whether writes beyond the limits are only reported.
    pub only_warns: bool,
}

/// A change of the quotas. The order of the variants is part of the log format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QuotaChange {
    /// Replaces the quota of its prefix, or adds it unless there are [`QUOTAS_MAX`].
    Set(PrefixQuota),
    /// Removes the quota of this prefix.
    Remove(Bytes),
}

/// A quota, and what its prefix uses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaStatus {
    /// The limits.
    pub quota: PrefixQuota,
    /// The size of the keys and their values.
    pub bytes: u64,
    /// The number of keys.
    pub keys: u64,
    /// `bytes` at the time when the quota was set.
    pub bytes_when_set: u64,
}

impl QuotaChange {
    /// The prefix whose quota it changes.
    #[must_use]
    pub fn prefix(&self) -> &Bytes {
        let (QuotaChange::Set(PrefixQuota { prefix, .. }) | QuotaChange::Remove(prefix)) = self;
        prefix
    }

    pub(super) fn validate(&self) -> Result<(), Invalid> {
        check_size("prefix", self.prefix(), PREFIX_BYTES_MAX)
    }
}

impl QuotaStatus {
    /// How much of the tighter limit is used, in percent. A limit of 0 is always reached.
    #[must_use]
    pub fn percent_used(&self) -> u64 {
        let percent =
            |used: u64, max: u64| used.saturating_mul(100).checked_div(max).unwrap_or(100);
        let of_bytes = self.quota.bytes_max.map(|max| percent(self.bytes, max));
        of_bytes.max(self.quota.keys_max.map(|max| percent(self.keys, max))).unwrap_or(0)
    }
}

impl fmt::Display for QuotaChange {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let QuotaChange::Set(PrefixQuota { prefix, bytes_max, keys_max, only_warns }) = self else {
            return write!(out, "quota remove {}", Words(self.prefix()));
        };
        write!(out, "quota set {}", Words(prefix))?;
        bytes_max.iter().try_for_each(|bytes| write!(out, " --bytes {bytes}"))?;
        keys_max.iter().try_for_each(|keys| write!(out, " --keys {keys}"))?;
        out.write_str(if *only_warns { " --warn" } else { "" })
    }
}
