//! The results of KV requests. They refer to the store's own copy of each key and value, so a list
//! takes 16 bytes per key however large its values are.

use std::collections::VecDeque;

use kvstore::Revision;
use kvstore::frontend::Handle;
use kvstore::service::ServiceError;
use kvstore::store::nested::{BlockResult, StepResult};
use kvstore::store::txn::Branch;
use kvstore::store::{EntryRef, ReadError, Reading, Record, Selector, Unloaded, Work};

use super::encode::{protobuf_entry_bytes, protobuf_response_bytes};
use super::request::{keys, selector};
use crate::etcd::work::drop_off_thread;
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
        /// Their size in protobuf, which every enclosing transaction needs.
        responses_bytes: usize,
    },
    /// A message of RangeStream, which contains a `Range`.
    StreamChunk(Box<Output>),
}

/// The `KeyValue` messages of one field.
#[derive(Default)]
pub(super) struct Entries {
    list: VecDeque<Record>,
    fields: Fields,
    /// The number of entries whose value is shown, but not loaded.
    stored_count: usize,
    /// The first of those whose value is known to be damaged.
    pub(super) damaged: Option<Box<Record>>,
    /// Their size in protobuf, with tags and lengths.
    pub(super) protobuf_bytes: usize,
}

/// What a response includes of each key.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Fields {
    #[default]
    All,
    NoValue,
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
        // etcd 3.7 omits the lease with `keys_only`, but the locks of Vitess need it.
        let fields = if range.keys_only { Fields::NoValue } else { Fields::All };
        let found = reading.select(&selector, work)?;
        let entries = Entries::new(found.records, fields);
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
        let responses: Vec<Output> = responses.collect::<Result<_, _>>()?;
        let responses_bytes = responses.iter().map(protobuf_response_bytes).sum();
        Ok(Output::Txn { header, succeeded, responses, responses_bytes })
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
                let previous = Entries::new(previous.into_iter().cloned().collect(), Fields::All);
                Output::Put { header: header(revision), previous }
            }
            (Op::RequestDeleteRange(delete), StepResult::Keys { seen, changed, revision }) => {
                let mut previous = Entries::default();
                if delete.prev_kv {
                    let selector = Selector::new(keys(&delete.key, &delete.range_end));
                    previous = Entries::new(seen.select(&selector, work)?.records, Fields::All);
                }
                Output::Delete { header: header(revision), deleted: changed, previous }
            }
            (Op::RequestTxn(nested), StepResult::Txn(result)) => {
                Output::txn(header(Revision(0)), nested, result, work)?
            }
            // The assertion above excludes this.
            _ => Output::Txn {
                header: None,
                succeeded: false,
                responses: Vec::new(),
                responses_bytes: 0,
            },
        })
    }

    /// The lists of entries, in the order of the response.
    pub(super) fn lists<'a>(&'a mut self, lists: &mut Vec<&'a mut Entries>) {
        match self {
            Output::Range { entries, .. }
            | Output::Put { previous: entries, .. }
            | Output::Delete { previous: entries, .. } => lists.push(entries),
            Output::Txn { responses, .. } => responses.iter_mut().for_each(|it| it.lists(lists)),
            Output::StreamChunk(range) => range.lists(lists),
        }
    }

    /// Whether some of the values that it shows are not loaded.
    pub(super) fn has_stored_values(&self) -> bool {
        match self {
            Output::Range { entries, .. }
            | Output::Put { previous: entries, .. }
            | Output::Delete { previous: entries, .. } => entries.stored_count > 0,
            Output::Txn { responses, .. } => responses.iter().any(Output::has_stored_values),
            Output::StreamChunk(range) => range.has_stored_values(),
        }
    }

    /// The size of the entries that it holds.
    pub(super) fn entry_bytes(&self) -> usize {
        match self {
            Output::Range { entries, .. }
            | Output::Put { previous: entries, .. }
            | Output::Delete { previous: entries, .. } => entries.protobuf_bytes,
            Output::Txn { responses_bytes, .. } => *responses_bytes,
            Output::StreamChunk(range) => range.entry_bytes(),
        }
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
    fn new(list: Vec<Record>, fields: Fields) -> Entries {
        let (mut protobuf_bytes, mut stored_count, mut damaged) = (0, 0, None);
        for record in &list {
            protobuf_bytes += fields.protobuf_bytes(record);
            stored_count += usize::from(fields.must_load(record));
            if damaged.is_none() && fields.must_load(record) && record.is_damaged() {
                damaged = Some(Box::new(record.clone()));
            }
        }
        Entries { list: list.into(), fields, stored_count, damaged, protobuf_bytes }
    }

    pub(super) fn len(&self) -> usize {
        self.list.len()
    }

    /// The first of the remaining entries, unless its value must be loaded first.
    pub(super) fn first(&self) -> Option<EntryRef<'_>> {
        let record = self.list.front()?;
        match self.fields {
            Fields::All => record.inline_entry(),
            Fields::NoValue => Some(record.without_value()),
        }
    }

    pub(super) fn remove_first(&mut self) {
        self.list.pop_front();
    }

    /// Loads the stored values of about `bytes` of the first entries. All lists share one load, so
    /// that a transaction of many gets does not wait for a helper thread once for each of them.
    pub(super) async fn load_front(
        lists: impl Iterator<Item = &mut Entries>,
        handle: &Handle,
        mut bytes: usize,
    ) -> Result<(), ServiceError> {
        let fronts = lists.filter(|it| it.stored_count > 0);
        let fronts = fronts.map(|entries| (entries.count_within(&mut bytes), entries));
        let fronts = Vec::from_iter(fronts.take_while(|(count, _)| *count > 0));
        let records = fronts.iter().flat_map(|(count, entries)| entries.list.range(..*count));
        let loaded = handle.load(Unloaded::records(records.cloned().collect())).await?;
        let mut loaded = loaded.into_records().into_iter();
        for (count, Entries { list, stored_count, .. }) in fronts {
            for (place, record) in list.range_mut(..count).zip(&mut loaded) {
                *stored_count -= usize::from(place.is_stored());
                *place = record;
            }
        }
        Ok(())
    }

    /// Removes the first entries, until they reach `bytes` in protobuf.
    pub(super) fn split_off_front(&mut self, mut bytes: usize) -> Entries {
        let count = self.count_within(&mut bytes);
        let front = Entries::new(self.list.drain(..count).collect(), self.fields);
        self.protobuf_bytes -= front.protobuf_bytes;
        self.stored_count -= front.stored_count;
        front
    }

    /// The number of entries that use up `bytes`. The last one may exceed them.
    fn count_within(&self, bytes: &mut usize) -> usize {
        let fits = |record: &&Record| {
            let left = bytes.saturating_sub(self.fields.protobuf_bytes(record));
            std::mem::replace(bytes, left) > 0
        };
        self.list.iter().take_while(fits).count()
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
    fn must_load(self, record: &Record) -> bool {
        self == Fields::All && record.is_stored()
    }

    fn protobuf_bytes(self, record: &Record) -> usize {
        let value_len = if self == Fields::All { record.value_len() } else { 0 };
        protobuf_entry_bytes(record.without_value(), value_len)
    }
}
