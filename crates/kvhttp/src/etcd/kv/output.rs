//! The results of KV requests. They refer to the store's own copy of each key and value, so a list
//! takes 16 bytes per key however large its values are.

use std::vec;

use kvstore::Revision;
use kvstore::store::nested::{BlockResult, StepResult};
use kvstore::store::txn::Branch;
use kvstore::store::{Entry, EntryRef, ReadError, Reading, Selector, Work};

use super::encode::protobuf_entry_bytes;
use super::request::{keys, selector};
use crate::etcd::work::drop_off_thread;
use crate::pb::etcdserverpb::range_request::SortTarget;
use crate::pb::etcdserverpb::request_op::Request as Op;
use crate::pb::etcdserverpb::{RangeRequest, ResponseHeader, TxnRequest};

/// Releasing more entries than this takes too long for the thread of a worker.
const DROPPED_INLINE_MAX: usize = 8192;

type Header = Option<ResponseHeader>;

/// A response message.
pub(super) enum Output {
    Range {
        header: Header,
        entries: Entries,
        has_more: bool,
        count: u64,
    },
    Put {
        header: Header,
        previous: Entries,
    },
    Delete {
        header: Header,
        deleted: u64,
        previous: Entries,
    },
    Txn {
        header: Header,
        succeeded: bool,
        responses: Vec<Output>,
    },
    /// A message of RangeStream, which contains a `Range`.
    StreamChunk(Box<Output>),
}

/// The `KeyValue` messages of one field.
#[derive(Default)]
pub(super) struct Entries {
    list: vec::IntoIter<Entry>,
    fields: Fields,
    /// Their size in protobuf, with tags and lengths.
    pub(super) protobuf_bytes: usize,
}

/// What a response includes of each key.
#[derive(Clone, Copy, Default)]
pub(super) enum Fields {
    #[default]
    All,
    NoValue,
    NoValueOrLease,
}

impl Output {
    pub(super) fn range(
        header: Header,
        range: &RangeRequest,
        reading: Reading<'_>,
        work: &mut Work,
    ) -> Result<Output, ReadError> {
        let selector = selector(range);
        if range.count_only {
            let count = reading.count(&selector.keys, work)?;
            return Ok(Output::Range {
                header,
                entries: Entries::default(),
                has_more: false,
                count,
            });
        }
        // etcd serves `keys_only` from its index, which has no leases, unless it sorts by value.
        let fields = match (range.keys_only, range.sort_target()) {
            (false, _) => Fields::All,
            (true, SortTarget::Value) => Fields::NoValue,
            (true, _) => Fields::NoValueOrLease,
        };
        let found = reading.select(&selector, work)?;
        let entries = Entries::new(found.entries, fields);
        Ok(Output::Range { header, entries, has_more: found.has_more, count: found.count })
    }

    pub(super) fn txn(
        header: Header,
        request: &TxnRequest,
        result: BlockResult<'_>,
        work: &mut Work,
    ) -> Result<Output, ReadError> {
        let succeeded = result.branch == Branch::Then;
        let operations = if succeeded { &request.success } else { &request.failure };
        let operations = operations.iter().filter_map(|operation| operation.request.as_ref());
        let responses = operations.zip(result.steps).map(|(it, step)| Output::step(it, step, work));
        Ok(Output::Txn { header, succeeded, responses: responses.collect::<Result<_, _>>()? })
    }

    fn step(operation: &Op, result: StepResult<'_>, work: &mut Work) -> Result<Output, ReadError> {
        let header = |revision: Revision| {
            Some(ResponseHeader { revision: revision.0.cast_signed(), ..ResponseHeader::default() })
        };
        let (is_txn, is_block) =
            (matches!(operation, Op::RequestTxn(_)), matches!(result, StepResult::Txn(_)));
        assert_eq!(is_txn, is_block, "each operation must become a step of its own kind");
        work.spend(1)?;
        Ok(match (operation, result) {
            (Op::RequestRange(range), StepResult::Keys { seen, revision, .. }) => {
                Output::range(header(revision), range, seen, work)?
            }
            (Op::RequestPut(put), StepResult::Keys { seen, revision, .. }) => {
                let previous = put.prev_kv.then(|| seen.get(&put.key)).flatten();
                let previous = Entries::new(previous.into_iter().collect(), Fields::All);
                Output::Put { header: header(revision), previous }
            }
            (Op::RequestDeleteRange(delete), StepResult::Keys { seen, changed, revision }) => {
                let mut previous = Entries::default();
                if delete.prev_kv {
                    let selector = Selector::new(keys(&delete.key, &delete.range_end));
                    previous = Entries::new(seen.select(&selector, work)?.entries, Fields::All);
                }
                Output::Delete { header: header(revision), deleted: changed, previous }
            }
            (Op::RequestTxn(nested), StepResult::Txn(result)) => {
                Output::txn(header(Revision(0)), nested, result, work)?
            }
            // The assertion above excludes this.
            _ => Output::Txn { header: None, succeeded: false, responses: Vec::new() },
        })
    }

    /// The number of entries that it holds.
    pub(super) fn entry_count(&self) -> usize {
        match self {
            Output::Range { entries, .. }
            | Output::Put { previous: entries, .. }
            | Output::Delete { previous: entries, .. } => entries.len(),
            Output::Txn { responses, .. } => responses.iter().map(Output::entry_count).sum(),
            Output::StreamChunk(range) => range.entry_count(),
        }
    }
}

impl Entries {
    fn new(list: Vec<Entry>, fields: Fields) -> Entries {
        let sizes = list.iter().map(|entry| protobuf_entry_bytes(fields.of(entry)));
        Entries { protobuf_bytes: sizes.sum(), list: list.into_iter(), fields }
    }

    pub(super) fn len(&self) -> usize {
        self.list.len()
    }

    /// The first of the remaining entries.
    pub(super) fn first(&self) -> Option<EntryRef<'_>> {
        self.list.as_slice().first().map(|entry| self.fields.of(entry))
    }

    pub(super) fn remove_first(&mut self) {
        self.list.next();
    }

    /// Removes the first entries, until they reach `bytes` in protobuf.
    pub(super) fn split_off_front(&mut self, bytes: usize) -> Entries {
        let (mut front, mut protobuf_bytes) = (Vec::new(), 0);
        while protobuf_bytes < bytes
            && let Some(entry) = self.list.next()
        {
            protobuf_bytes += protobuf_entry_bytes(self.fields.of(&entry));
            front.push(entry);
        }
        self.protobuf_bytes -= protobuf_bytes;
        Entries { list: front.into_iter(), fields: self.fields, protobuf_bytes }
    }
}

impl Drop for Entries {
    fn drop(&mut self) {
        if self.list.len() > DROPPED_INLINE_MAX {
            drop_off_thread(std::mem::take(&mut self.list));
        }
    }
}

impl Fields {
    fn of(self, entry: &Entry) -> EntryRef<'_> {
        match self {
            Fields::All => entry.get(),
            Fields::NoValue => EntryRef { value: &[], ..entry.get() },
            Fields::NoValueOrLease => EntryRef { value: &[], lease: None, ..entry.get() },
        }
    }
}
