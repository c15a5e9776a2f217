//! The reads of the history, and the responses to them, to transactions and to lease requests.

use super::frame::{Kind, Message, postcard_message};
use super::lease::{LeasePage, LeaseRequest};
use super::request::{Consistency, Route, Scan};
use crate::store::codec::{self, DecodeError, Raw};
use crate::store::txn::{ResultsPage, ResultsPosition, Transaction, TxnOutcome};
use crate::store::watch::{WatchFilter, WatchItem, WatchPage};
use crate::store::{
    FeatureLevel, HistoryPage, HistoryPosition, KeyState, KeyVersion, Keys, LeaseId, Rejection,
    Revision,
};
use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};

/// A read of the history whose answer is one frame.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Query {
    /// How much longer the client waits, in milliseconds.
    pub timeout_ms: u32,
    /// How fresh the history must be.
    pub consistency: Consistency,
    /// Who may answer.
    pub route: Route,
    /// What is read.
    pub subject: Box<QuerySubject>,
}

/// What a [`Query`] reads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QuerySubject {
    /// A key as it was; the answer is that to a get.
    Key {
        /// The key.
        key: Bytes,
        /// At which revision.
        revision: Revision,
    },
    /// A page of changes.
    Changes {
        /// Of which keys.
        keys: Keys,
        /// From where on; `None` for the oldest change that is kept.
        from: Option<HistoryPosition>,
        /// Up to which revision; `None` for the present one.
        through: Option<Revision>,
    },
    /// A later page of the results of a transaction.
    TxnResults {
        /// The transaction.
        txn: Transaction,
        /// What it did.
        outcome: TxnOutcome,
        /// Where the page begins.
        from: ResultsPosition,
    },
}

/// Asks for the next page of a watch. The answer comes when there is an event, and else, empty,
/// after half of the timeout or two seconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Watch {
    /// How much longer the client waits, in milliseconds.
    pub timeout_ms: u32,
    /// How fresh the history must be when the wait begins.
    pub consistency: Consistency,
    /// Who may answer.
    pub route: Route,
    /// Which changes.
    pub filter: Box<WatchFilter>,
    /// Where the page begins. `None` asks where the history ends, and is answered at once.
    pub from: Option<HistoryPosition>,
}

/// The first bytes of the id of a cluster: enough to notice a mix-up.
pub type ClusterTag = [u8; 8];

/// The revision that a scan reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinnedRevision {
    /// The revision.
    pub revision: Revision,
    /// The cluster whose revision it is, if it comes from a cursor.
    pub cluster: Option<ClusterTag>,
}

/// A scan at a revision. It is answered like any scan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScanAt {
    /// The revision.
    pub at: PinnedRevision,
    /// The scan.
    pub scan: Box<Scan>,
}

/// Asks a server about feature levels and its history. It answers with or without a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Features {
    /// How much longer the client waits, in milliseconds.
    pub timeout_ms: u32,
}

/// The answer to [`Features`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeatureReport {
    /// The highest level that the server's program can apply.
    pub supported: FeatureLevel,
    /// The level of the cluster, as far as the server has applied the log.
    pub level: FeatureLevel,
    /// The oldest revision that can be read; `None` without a history.
    pub compacted: Option<Revision>,
    /// How many changes the history keeps.
    pub history_changes: u64,
    /// What they take in memory.
    pub history_bytes: u64,
}

/// A response about the history, a transaction or a lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoreAnswer {
    /// Nothing was read or changed.
    Rejected(Rejection),
    /// A transaction was carried out. Its results may be compacted, if this is a late retry.
    Txn(TxnOutcome, Result<ResultsPage, Rejection>),
    /// A later page of the results of a transaction.
    TxnResults(ResultsPage),
    /// The history is compacted at this revision.
    Compacted(Revision),
    /// A page of changes.
    Changes(HistoryPage),
    /// Feature levels and the size of the history.
    Features(FeatureReport),
    /// A page of a watch.
    Events(WatchPage),
    /// A get has found a key that is on a lease, at this revision of the store.
    LeasedKey(Revision, KeyVersion),
    /// A lease was made.
    Granted(LeaseId),
    /// A lease has ended: the revision afterwards, and how many keys went with it.
    Revoked(Revision, u64),
    /// Leases with their time.
    Leases(LeasePage),
}

postcard_message!(Query, Kind::QUERY);
postcard_message!(Watch, Kind::WATCH);
postcard_message!(LeaseRequest, Kind::LEASE);
postcard_message!(Features, Kind::FEATURES);

/// The first byte of an encoded [`StoreAnswer::Events`]: its position in the enum.
const EVENTS_TAG: u8 = 6;

/// A [`WatchItem`] where it lies in a frame.
#[derive(Deserialize)]
enum WatchItemRef<'a> {
    Previous(#[serde(borrow)] KeyVersionRef<'a>),
    Change(#[serde(borrow)] KeyVersionRef<'a>, Option<u32>),
}

/// The fields of a [`KeyVersion`].
type KeyVersionRef<'a> = (KeyState, Raw<'a>, Raw<'a>, Option<LeaseId>);

impl Message for StoreAnswer {
    const KIND: Kind = Kind::STORE_ANSWER;

    fn encode_body(&self, out: &mut BytesMut) {
        codec::append(out, self);
    }

    /// The keys and values of a watch page share the frame, which saves two allocations an item.
    fn decode_body(body: &Bytes) -> Result<StoreAnswer, DecodeError> {
        let Some((&EVENTS_TAG, page)) = body.split_first() else {
            return codec::exact("StoreAnswer", body);
        };
        let (next, items): (_, Vec<WatchItemRef<'_>>) = codec::exact("StoreAnswer", page)?;
        let share = |(state, key, value, lease): KeyVersionRef<'_>| KeyVersion {
            state,
            key: key.share(body),
            value: value.share(body),
            lease,
        };
        let items = items.into_iter().map(|item| match item {
            WatchItemRef::Previous(version) => WatchItem::Previous(share(version)),
            WatchItemRef::Change(version, minute) => WatchItem::Change(share(version), minute),
        });
        Ok(StoreAnswer::Events(WatchPage { next, items: items.collect() }))
    }
}

impl Message for ScanAt {
    const KIND: Kind = Kind::SCAN_AT;

    fn encode_body(&self, out: &mut BytesMut) {
        codec::append(out, &self.at);
        self.scan.encode_body(out);
    }

    fn decode_body(body: &Bytes) -> Result<ScanAt, DecodeError> {
        let (at, rest) = codec::take("ScanAt", body)?;
        Ok(ScanAt { at, scan: Box::new(Scan::decode_body(&body.slice_ref(rest))?) })
    }
}
