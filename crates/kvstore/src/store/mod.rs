//! The deterministic state machine: a function of its commands and their log indexes.
//!
//! Every server applies the same commands at the same indexes and must reach the same state, bit
//! for bit. So nothing here reads a clock, a random number or the order of a hash map, and every
//! limit that is enforced here is part of the state.
//!
//! Reading order: [`command`] is what comes in, [`Reply`] what comes out, and clients know no more
//! than these. [`Action`] and [`txn`] are the commands that need a [`FeatureLevel`]. `keyspace`
//! holds the keys, `history` their past, `lease` which of them expire, `session` makes retries
//! safe, `auth` and `admission` decide who may do what, `snapshot` writes all of it down, and
//! `state` ties them together.

mod action;
#[doc(hidden)]
pub mod auth;
pub(crate) mod codec;
pub mod command;
mod extension;
mod fence;
mod lease;
mod level;
mod limits;
mod member_attributes;
#[doc(hidden)]
pub mod nested;
mod range;
mod reply;
pub mod txn;
mod version;
pub mod watch;

#[cfg(feature = "server")]
mod admission;
#[cfg(feature = "server")]
mod digest;
#[cfg(feature = "server")]
pub(crate) mod growth;
#[cfg(feature = "server")]
mod history;
#[cfg(feature = "server")]
mod keyspace;
#[cfg(feature = "server")]
mod reading;
#[cfg(feature = "server")]
mod record;
#[cfg(feature = "server")]
mod select;
#[cfg(feature = "server")]
mod session;
#[cfg(feature = "server")]
mod snapshot;
#[cfg(feature = "server")]
mod state;
#[cfg(test)]
#[cfg(feature = "server")]
mod tests;
#[cfg(feature = "server")]
mod tree;
#[cfg(feature = "server")]
mod view;
#[cfg(feature = "server")]
mod work;

pub use action::{Action, Applied, Rejection};
pub use command::{Condition, Operation, SessionId, SessionTag, Undecodable};
#[doc(hidden)]
pub use extension::Extension;
pub use fence::{Fence, ParseFenceError};
#[doc(hidden)]
pub use lease::{CHECKPOINT_LEASES_MAX, LeaseCheckpoint};
pub use lease::{Grant, LEASES_MAX, LeaseId, ParseLeaseIdError, SetLease, Ttl};
pub use level::FeatureLevel;
pub use limits::{SessionLimits, StoreLimits};
#[doc(hidden)]
pub use member_attributes::{
    CLIENT_URL_BYTES_MAX, CLIENT_URLS_MAX, MEMBER_NAME_BYTES_MAX, MemberAttributes, MemberKey,
    MemberTable, UrlList,
};
pub use range::{Content, KeyRange, Keys, Order};
pub use reply::{EntryRef, KeyState, Outcome, Refusal, Reply, Revision};
pub use version::{HistoryPage, HistoryPosition, KeyVersion, PageBudget, ScanStep};

#[cfg(feature = "server")]
pub(crate) use command::LogCommand;
#[cfg(feature = "server")]
#[doc(hidden)]
pub use history::EventRef;
#[cfg(feature = "server")]
pub use history::{HistorySize, WatchReader};
#[cfg(feature = "server")]
pub use lease::{LeaseOrigin, LeaseRecord, LeaseSeed, Leases};
#[cfg(feature = "server")]
#[doc(hidden)]
pub use reading::{Entry, ReadError, Reading, Work};
#[cfg(feature = "server")]
#[doc(hidden)]
pub use select::{Selection, Selector, SortKey};
#[cfg(feature = "server")]
#[doc(hidden)]
pub use snapshot::ImportedState;
#[cfg(feature = "server")]
pub use snapshot::{
    RECORD_BYTES_MAX, RestoreError, SnapshotCounter, SnapshotLoader, SnapshotSummary,
};
#[cfg(feature = "server")]
pub(crate) use state::released_result;
#[cfg(feature = "server")]
pub use state::{Store, StoreSize};
#[cfg(feature = "server")]
pub(crate) use tree::{PREFETCHED_MAX, TreePath};
#[cfg(feature = "server")]
pub use view::View;
