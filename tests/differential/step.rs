//! The steps of a program, and the form in which all answers are compared. Leases and watches are
//! numbered by the program, from 1.

use bytes::Bytes;
use kvstore::store::txn::{Transaction, TxnOperation};
use kvstore::store::watch::WatchFilter;
use kvstore::{ChangeKind, LeaseId};

#[derive(Clone, Debug)]
pub(crate) enum Step {
    /// A set, or a delete of a key or a prefix, outside a transaction.
    Write(TxnOperation),
    /// A get outside a transaction, perhaps at a revision.
    Read(TxnOperation, Option<u64>),
    Txn(Transaction),
    Compact(u64),
    Lease(LeaseId, LeaseStep),
    ListLeases,
    Watch(u64, WatchStep),
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum LeaseStep {
    Grant { ttl_seconds: u64 },
    Revoke,
    KeepAlive,
    Show,
}

#[derive(Clone, Debug)]
pub(crate) enum WatchStep {
    /// From now, or from a revision.
    Begin(WatchFilter, Option<u64>),
    /// Awaits all events up to a revision, in which the watch must have one.
    ReadThrough(u64),
    Cancel,
}

impl Step {
    /// A transaction without comparisons.
    pub(crate) fn all(operations: impl IntoIterator<Item = TxnOperation>) -> Step {
        let (fences, comparisons, otherwise) = Default::default();
        Step::Txn(Transaction { fences, comparisons, then: Vec::from_iter(operations), otherwise })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    /// With the revision that was read, or that the store has afterwards.
    Done {
        revision: u64,
        succeeded: bool,
        results: Vec<Found>,
    },
    /// A success with nothing more to compare.
    Accepted,
    Revoked {
        revision: u64,
    },
    /// Only [`LeaseStep::Show`] reads the keys.
    Lease {
        ttl_seconds: u64,
        keys: Vec<Bytes>,
    },
    Leases(Vec<u64>),
    /// A list for each revision, whose events must arrive together.
    Events(Vec<Vec<Event>>),
    WatchCompacted {
        oldest: u64,
    },
    Compacted,
    Future,
    WrittenTwice,
    NoSuchLease,
    NoLeaseToKeep,
}

/// The result of one operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Found {
    Entries {
        entries: Vec<Entry>,
        has_more: bool,
    },
    /// Keys that were counted or deleted.
    Count(u64),
    Set,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) key: Bytes,
    pub(crate) value: Bytes,
    pub(crate) create_revision: u64,
    pub(crate) mod_revision: u64,
    pub(crate) version: u64,
    /// 0 for none.
    pub(crate) lease: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Event {
    pub(crate) kind: ChangeKind,
    pub(crate) entry: Entry,
    pub(crate) previous: Option<Entry>,
}

impl Answer {
    /// The answer to an operation outside a transaction.
    pub(crate) fn single(revision: u64, found: Found) -> Answer {
        Answer::Done { revision, succeeded: true, results: vec![found] }
    }

    /// The answer to [`WatchStep::ReadThrough`]. `receive` gives events that have arrived together,
    /// or the oldest revision if the watch is compacted.
    pub(crate) fn read_through(
        revision: u64,
        mut receive: impl FnMut() -> Result<Vec<Event>, u64>,
    ) -> Answer {
        let mut revisions: Vec<Vec<Event>> = Vec::new();
        while revisions.last().is_none_or(|last| last[0].entry.mod_revision < revision) {
            let same = |a: &Event, b: &Event| a.entry.mod_revision == b.entry.mod_revision;
            match receive() {
                Ok(events) => revisions.extend(events.chunk_by(same).map(Vec::from)),
                Err(oldest) => {
                    assert!(revisions.is_empty(), "compacted at {oldest} after {revisions:?}");
                    return Answer::WatchCompacted { oldest };
                }
            }
        }
        Answer::Events(revisions)
    }
}
