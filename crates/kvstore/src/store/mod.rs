//! The deterministic state machine: a function of its commands and their log indexes.
//!
//! Every server applies the same commands at the same indexes and must reach the same state, bit
//! for bit. So nothing here reads a clock, a random number or the order of a hash map, and every
//! limit that is enforced here is part of the state.
//!
//! Reading order: [`command`] and [`Action`] define the encodings in the log, and `mutation` lowers
//! them to one form. `execute` applies that to the `state`, and returns a `result`. `keyspace`
//! holds the keys, `history` their past, `value` loads their values, `lease` says which of them
//! expire, `session` makes retries safe, `upload` joins the parts of large transactions, `auth` and
//! `admission` decide who may do what, and `snapshot` saves all of it.

mod action;
mod alarm;
pub mod auth;
pub(crate) mod codec;
pub mod command;
pub mod compression;
mod extension;
mod fence;
mod lease;
mod level;
mod limits;
mod member_attributes;
mod mutation;
pub mod nested;
pub mod prefix_quota;
mod range;
mod reply;
pub mod txn;
pub mod upload;
pub mod usage;
mod version;
pub mod watch;

#[cfg(feature = "service")]
mod admission;
#[cfg(feature = "service")]
mod conversion;
#[cfg(feature = "service")]
pub(crate) mod cost;
#[cfg(feature = "service")]
pub mod counts;
#[cfg(feature = "service")]
pub(crate) mod damage;
#[cfg(feature = "service")]
mod digest;
#[cfg(feature = "service")]
mod execute;
#[cfg(feature = "service")]
mod history;
#[cfg(feature = "service")]
mod keyspace;
#[cfg(feature = "service")]
mod reading;
#[cfg(feature = "service")]
mod record;
#[cfg(feature = "service")]
mod result;
#[cfg(feature = "service")]
mod select;
#[cfg(feature = "service")]
mod session;
#[cfg(feature = "service")]
mod snapshot;
#[cfg(feature = "service")]
mod state;
#[cfg(feature = "service")]
mod stored;
#[cfg(test)]
#[cfg(feature = "service")]
mod tests;
#[cfg(feature = "service")]
mod tree;
#[cfg(feature = "service")]
mod value;
#[cfg(feature = "service")]
mod value_order;
#[cfg(feature = "service")]
mod view;

pub use action::{Action, Applied, Rejection};
pub use alarm::{ALARMS_MAX, Alarm, AlarmKind, Alarms};
pub use command::{Condition, Operation, SessionId, SessionTag, Undecodable};
pub use extension::Extension;
pub use fence::{Fence, ParseFenceError};
pub use lease::{CHECKPOINT_LEASES_MAX, LeaseCheckpoint};
pub use lease::{Grant, LEASES_MAX, LeaseId, ParseLeaseIdError, SetLease, Ttl};
pub use level::FeatureLevel;
pub use limits::{SessionLimits, StoreLimits};
pub use member_attributes::{
    CLIENT_URL_BYTES_MAX, CLIENT_URLS_MAX, MEMBER_NAME_BYTES_MAX, MemberAttributes, MemberKey,
    MemberTable, UrlList,
};
pub use mutation::{Class, Compaction, Dialect, LogCommand, Mutation, Txn};
pub use range::{Content, KeyRange, Keys, Order};
pub use reply::{EntryRef, KeyState, Outcome, Refusal, Reply, Revision};
pub use version::ValueName;
pub use version::{HistoryPage, HistoryPosition, KeyVersion, PageBudget};

#[cfg(feature = "service")]
pub use conversion::{Conversion, ConversionError, HistoryImport};
#[cfg(feature = "service")]
pub use history::EventRef;
#[cfg(feature = "server")]
pub(crate) use history::VersionLog;
#[cfg(feature = "service")]
pub use history::{HistorySize, WatchReader};
#[cfg(feature = "service")]
pub use history::{LoadedPage, SelectedPage};
#[cfg(feature = "service")]
pub use lease::{LeaseOrigin, LeaseRecord, LeaseSeed, Leases};
#[cfg(feature = "service")]
pub use reading::{ReadError, Reading, Work};
#[cfg(feature = "server")]
pub(crate) use record::Caching;
#[cfg(feature = "service")]
pub use record::{LoadedRecord, Record};
#[cfg(feature = "service")]
pub use result::{WriteError, WriteOutcome, WriteResult};
#[cfg(feature = "service")]
pub use select::{Selection, Selector, SortKey};
#[cfg(feature = "service")]
pub use snapshot::ImportedState;
#[cfg(feature = "service")]
pub use snapshot::{RECORD_BYTES_MAX, RestoreError, SnapshotSummary};
#[cfg(feature = "service")]
pub(crate) use snapshot::{References, SnapshotCounter, SnapshotLoader};
#[cfg(feature = "service")]
pub use state::{Store, StoreSize};
#[cfg(feature = "service")]
pub(crate) use tree::{PREFETCHED_MAX, TreePath};
#[cfg(feature = "service")]
pub use value::LoadedValues;
#[cfg(feature = "service")]
pub use value::{FetchedValues, HasValues, LoadError, LoadedRecords, Unloaded, WantedValues};
#[cfg(feature = "service")]
pub use view::ScannedKey;
#[cfg(feature = "service")]
pub use view::View;
