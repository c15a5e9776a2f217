//! Validates KV requests in the order in which etcd does, and translates them for the store.

use std::ops::RangeInclusive;

use bytes::Bytes;
use kvstore::service::Scope;
use kvstore::store::SetLease;
use kvstore::store::command::Invalid;
use kvstore::store::nested::{Block, Condition, NestedTxn, SignedOperand, Step};
use kvstore::store::txn::Relation;
use kvstore::store::{Keys, LeaseId, Order, Selector, SortKey};
use tonic::Status;

use crate::errors;
use crate::pb::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::pb::etcdserverpb::range_request::{SortOrder, SortTarget};
use crate::pb::etcdserverpb::request_op::Request as Op;
use crate::pb::etcdserverpb::{Compare, PutRequest, RangeRequest, RequestOp, TxnRequest};

pub(super) fn check_key(key: &[u8]) -> Result<(), Status> {
    if key.is_empty() { Err(errors::empty_key()) } else { Ok(()) }
}

pub(super) fn check_range(range: &RangeRequest) -> Result<(), Status> {
    check_key(&range.key)?;
    match (SortOrder::try_from(range.sort_order), SortTarget::try_from(range.sort_target)) {
        (Ok(_), Ok(_)) => Ok(()),
        _ => Err(errors::invalid_sort_option()),
    }
}

pub(super) fn check_range_stream(range: &RangeRequest) -> Result<(), Status> {
    check_range(range)?;
    let unsupported = match (range.sort_order(), range.sort_target()) {
        (SortOrder::None, _) | (SortOrder::Ascend, SortTarget::Key) => match has_filters(range) {
            true => "revision filters",
            false => return Ok(()),
        },
        _ => "custom sort orders",
    };
    Err(Status::unimplemented(format!("RangeStream does not support {unsupported}")))
}

pub(super) fn check_put(put: &PutRequest) -> Result<(), Status> {
    check_key(&put.key)?;
    if put.ignore_value && !put.value.is_empty() {
        return Err(errors::value_provided());
    }
    if put.ignore_lease && put.lease != 0 { Err(errors::lease_provided()) } else { Ok(()) }
}

/// Whether the client has asked for a stale read. etcd also serves a transaction without operations
/// from any state, but its client has not asked for that.
pub(in crate::etcd) fn is_serializable(txn: &TxnRequest) -> bool {
    let is_stale =
        |op: &RequestOp| matches!(&op.request, Some(Op::RequestRange(it)) if it.serializable);
    let mut operations = txn.success.iter().chain(&txn.failure).peekable();
    operations.peek().is_some() && operations.all(is_stale)
}

/// An empty end selects one key, and a zero byte selects all keys from `key` on.
pub(in crate::etcd) fn keys(key: &Bytes, range_end: &Bytes) -> Keys {
    match **range_end {
        [] => Keys::Key(key.clone()),
        [0] => Keys::Range(key.clone(), None),
        _ => Keys::Range(key.clone(), Some(range_end.clone())),
    }
}

pub(super) fn selector(range: &RangeRequest) -> Selector {
    let limit = u64::try_from(range.limit).ok().filter(|limit| *limit > 0);
    let sort_by = match range.sort_target() {
        SortTarget::Key => SortKey::Key,
        SortTarget::Version => SortKey::Version,
        SortTarget::Create => SortKey::CreateRevision,
        SortTarget::Mod => SortKey::ModRevision,
        SortTarget::Value => SortKey::Value,
    };
    // Without an order, etcd takes one key more than the limit and sorts only those.
    let limits_first =
        range.sort_order() == SortOrder::None && sort_by != SortKey::Key && !has_filters(range);
    Selector {
        keys: keys(&range.key, &range.range_end),
        candidates_max: limit.filter(|_| limits_first).map(|limit| limit + 1),
        create_revisions: revisions(range.min_create_revision, range.max_create_revision),
        mod_revisions: revisions(range.min_mod_revision, range.max_mod_revision),
        sort_by,
        order: match range.sort_order() {
            SortOrder::None | SortOrder::Ascend => Order::Ascending,
            SortOrder::Descend => Order::Descending,
        },
        limit,
    }
}

fn has_filters(range: &RangeRequest) -> bool {
    let RangeRequest { min_mod_revision, max_mod_revision, .. } = *range;
    [min_mod_revision, max_mod_revision, range.min_create_revision, range.max_create_revision]
        != [0; 4]
}

/// A bound of 0 is absent. No key has revision 0, so a negative maximum selects nothing.
fn revisions(min: i64, max: i64) -> RangeInclusive<u64> {
    let max = if max == 0 { u64::MAX } else { u64::try_from(max).unwrap_or(0) };
    u64::try_from(min).unwrap_or(0)..=max
}

/// The number of comparisons and operations at all depths.
pub(super) fn operation_count(txn: &TxnRequest) -> usize {
    let count = |operation: &RequestOp| match &operation.request {
        Some(Op::RequestTxn(nested)) => 1 + operation_count(nested),
        _ => 1,
    };
    txn.compare.len() + txn.success.iter().chain(&txn.failure).map(count).sum::<usize>()
}

/// What a read-only transaction can reveal, in both branches at every depth.
pub(super) fn read_scope(txn: &NestedTxn) -> Scope {
    let compared = txn.conditions().map(|condition| &condition.keys);
    let read = txn.steps().filter_map(|step| match step {
        Step::Get { keys, .. } => Some(keys),
        Step::Put { .. } | Step::Delete(_) | Step::Txn(_) => None,
    });
    Scope::Keys(compared.chain(read).cloned().collect())
}

/// The keys whose previous values a transaction requests, in both branches at every depth.
pub(super) fn previous_keys(txn: &TxnRequest) -> Vec<Keys> {
    let mut found = Vec::new();
    add_previous_keys(txn, &mut found);
    found
}

fn add_previous_keys(txn: &TxnRequest, found: &mut Vec<Keys>) {
    for operation in txn.success.iter().chain(&txn.failure).filter_map(|it| it.request.as_ref()) {
        match operation {
            Op::RequestRange(_) => {}
            Op::RequestPut(put) => found.extend(put.prev_kv.then(|| Keys::Key(put.key.clone()))),
            Op::RequestDeleteRange(delete) => {
                found.extend(delete.prev_kv.then(|| keys(&delete.key, &delete.range_end)));
            }
            Op::RequestTxn(nested) => add_previous_keys(nested, found),
        }
    }
}

pub(in crate::etcd) fn translate_txn(
    request: &TxnRequest,
    list_max: usize,
) -> Result<NestedTxn, Status> {
    let mut txn = NestedTxn::default();
    txn.root = block(&mut txn, request, list_max)?;
    match txn.check_structure() {
        Ok(()) => Ok(txn),
        Err(Invalid::WrittenTwice { .. }) => Err(errors::duplicate_key()),
        Err(_) => Err(errors::too_many_ops()),
    }
}

/// The longest list of a block is deducted from `list_max` for the blocks within it. The decoder
/// has already limited the depth.
fn block(txn: &mut NestedTxn, request: &TxnRequest, list_max: usize) -> Result<Block, Status> {
    let TxnRequest { compare, success, failure } = request;
    let longest = compare.len().max(success.len()).max(failure.len());
    let list_max = list_max.checked_sub(longest).ok_or_else(errors::too_many_ops)?;
    let mut steps = |operations: &[RequestOp]| -> Result<Vec<Step>, Status> {
        operations.iter().map(|operation| step(txn, operation, list_max)).collect()
    };
    let conditions = compare.iter().map(condition).collect::<Result<_, _>>()?;
    Ok(Block { conditions, then: steps(success)?, otherwise: steps(failure)? })
}

fn step(txn: &mut NestedTxn, operation: &RequestOp, list_max: usize) -> Result<Step, Status> {
    Ok(match operation.request.as_ref().ok_or_else(errors::key_not_found)? {
        Op::RequestRange(range) => {
            check_range(range)?;
            Step::Get { keys: keys(&range.key, &range.range_end), revision: range.revision }
        }
        Op::RequestPut(put) => {
            check_put(put)?;
            let lease = match LeaseId::new(put.lease.cast_unsigned()) {
                Some(id) => SetLease::Existing(id),
                None if put.ignore_lease => SetLease::Keep,
                None => SetLease::None,
            };
            let value = (!put.ignore_value).then(|| put.value.clone());
            Step::Put { key: put.key.clone(), value, lease }
        }
        Op::RequestDeleteRange(delete) => {
            check_key(&delete.key)?;
            Step::Delete(keys(&delete.key, &delete.range_end))
        }
        Op::RequestTxn(nested) => {
            let nested = block(txn, nested, list_max)?;
            txn.nest(nested)
        }
    })
}

fn condition(compare: &Compare) -> Result<Condition, Status> {
    check_key(&compare.key)?;
    let relation = CompareResult::try_from(compare.result).ok().map(|result| match result {
        CompareResult::Equal => Relation::Equal,
        CompareResult::Greater => Relation::Greater,
        CompareResult::Less => Relation::Less,
        CompareResult::NotEqual => Relation::NotEqual,
    });
    // etcd accepts unknown enum values. An unknown target compares as equal, and an unknown
    // relation holds, except for the value of a missing key.
    let (relation, target) = match (relation, target(compare)) {
        (Some(relation), Some(target)) => (relation, target),
        (None, Some(SignedOperand::Value(_))) => (Relation::Greater, SignedOperand::Version(0)),
        (None, _) | (Some(Relation::Equal), None) => {
            (Relation::Greater, SignedOperand::Version(-1))
        }
        (Some(_), None) => (Relation::Equal, SignedOperand::Version(-1)),
    };
    Ok(Condition { keys: keys(&compare.key, &compare.range_end), relation, operand: target })
}

/// An operand that does not belong to the target counts as 0, or as empty.
fn target(compare: &Compare) -> Option<SignedOperand> {
    use {CompareTarget as Field, TargetUnion as Operand};
    Some(match (Field::try_from(compare.target).ok()?, compare.target_union.clone()) {
        (Field::Version, Some(Operand::Version(it))) => SignedOperand::Version(it),
        (Field::Version, _) => SignedOperand::Version(0),
        (Field::Create, Some(Operand::CreateRevision(it))) => SignedOperand::CreateRevision(it),
        (Field::Create, _) => SignedOperand::CreateRevision(0),
        (Field::Mod, Some(Operand::ModRevision(it))) => SignedOperand::ModRevision(it),
        (Field::Mod, _) => SignedOperand::ModRevision(0),
        (Field::Value, Some(Operand::Value(it))) => SignedOperand::Value(it),
        (Field::Value, _) => SignedOperand::Value(Bytes::new()),
        (Field::Lease, Some(Operand::Lease(it))) => SignedOperand::Lease(it),
        (Field::Lease, _) => SignedOperand::Lease(0),
    })
}
