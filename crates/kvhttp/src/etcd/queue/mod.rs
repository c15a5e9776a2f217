//! etcd's recipe for locks and elections. Each contender creates the key `NAME/LEASE-ID` on its
//! lease, and the key under `NAME/` with the lowest create revision holds the lock. Clients that
//! run the recipe themselves, and kvctl's own locks, use the same keys.

mod place;
mod wait;

use std::slice;
use std::sync::Arc;

use bytes::Bytes;
use kvstore::service::{Response, ResponseBody};
use kvstore::store::SetLease;
use kvstore::store::auth::Need;
use kvstore::store::nested::{Block, Condition, NestedTxn, SignedOperand, Step};
use kvstore::store::txn::{Relation, TxnOutcome};
use kvstore::store::{KeyVersion, Keys, Order, Record, Selector, SortKey, Unloaded, View, Work};
use tonic::{Code, Status};

pub(super) use self::place::Place;
pub(super) use self::wait::{KeyWatch, read_patiently};
use super::{kv, lease, work};
use crate::errors;
use crate::pb::etcdserverpb::{LeaseGrantRequest, ResponseHeader};
use crate::rpc::Call;

/// The TTL of the lease that a request without one gets.
const DEFAULT_TTL_SECONDS: i64 = 60;

/// A transaction that was applied.
pub(super) struct Written {
    pub(super) header: Option<ResponseHeader>,
    pub(super) outcome: TxnOutcome,
    /// The store at the transaction's revision or a later one.
    pub(super) view: Arc<View>,
}

/// What the keys of a lock or an election start with.
pub(super) fn prefix(name: &[u8]) -> Bytes {
    kvstore::holder::lock_prefix(name)
}

/// etcd reports the errors of these services with the code Unknown. Unavailable is kept, because it
/// tells a client to try another server.
pub(super) fn recipe_error(status: Status) -> Status {
    match status.code() {
        Code::Unavailable => status,
        _ => Status::unknown(status.message()),
    }
}

/// The error of a call that has joined the queue. A retry finds its key again only if the request
/// names a lease. Otherwise the retry would wait behind that key, so the error must not cause one.
pub(super) fn error_after_joining(requested_lease: i64, status: Status) -> Status {
    if requested_lease == 0 && errors::requests_login(&status) {
        return Status::unknown(format!(
            "the login ended while the call waited; its key remains until its lease of \
             {DEFAULT_TTL_SECONDS} seconds expires"
        ));
    }
    status
}

/// Returns `lease`, or a new lease if it is 0.
pub(super) async fn lease_or_new(call: &Call, lease: i64) -> Result<i64, Status> {
    match lease {
        0 => {
            let request = LeaseGrantRequest { ttl: DEFAULT_TTL_SECONDS, id: 0 };
            Ok(lease::grant(call.clone(), request).await?.id)
        }
        lease => Ok(lease),
    }
}

/// A step that writes a contender's key.
pub(super) fn put(key: &Bytes, value: Bytes, lease: i64) -> Step {
    let lease = lease::lease_id(lease).map_or(SetLease::None, SetLease::Existing);
    Step::Put { key: key.clone(), value: Some(value), lease }
}

/// A step that deletes a contender's key.
pub(super) fn delete(key: &Bytes) -> Step {
    Step::Delete(Keys::Key(key.clone()))
}

/// A block that runs `step` if `key` has this create revision, which is 0 for a missing key.
pub(super) fn if_created_at(key: &Bytes, revision: i64, step: Step) -> Block {
    let (keys, target) = (Keys::Key(key.clone()), SignedOperand::CreateRevision(revision));
    let conditions = vec![Condition { keys, relation: Relation::Equal, operand: target }];
    Block { conditions, then: vec![step], otherwise: Vec::new() }
}

/// Applies a transaction on `key`.
pub(super) async fn write(call: &Call, key: &[u8], block: Block) -> Result<Written, Status> {
    write_and_read(call, key, block, Vec::new()).await
}

/// Applies a transaction on `key`, provided that the caller may also read `reads`.
async fn write_and_read(
    call: &Call,
    key: &[u8],
    block: Block,
    reads: Vec<Keys>,
) -> Result<Written, Status> {
    if key.is_empty() {
        return Err(errors::empty_key());
    }
    match call.write_txn(NestedTxn::new(block), reads).await? {
        Response { term, body: ResponseBody::Txn(_, txn), .. } => {
            let header = call.header(term, txn.outcome.revision);
            Ok(Written { header, outcome: txn.outcome, view: txn.view })
        }
        response => Err(kv::not_applied(&response)),
    }
}

/// The key that holds the lock.
pub(super) async fn first(
    call: &Call,
    view: Arc<View>,
    prefix: &Bytes,
) -> Result<Option<KeyVersion>, Status> {
    match select(call, view, Selector::new(Keys::Prefix(prefix.clone()))).await? {
        Some(record) => call.load(Unloaded::version(&record)).await.map(Some),
        None => Ok(None),
    }
}

/// The last key that was created before `revision`.
async fn last_before(
    call: &Call,
    view: Arc<View>,
    prefix: &Bytes,
    revision: u64,
) -> Result<Option<Record>, Status> {
    let all = Selector::new(Keys::Prefix(prefix.clone()));
    let create_revisions = 0..=revision.saturating_sub(1);
    select(call, view, Selector { create_revisions, order: Order::Descending, ..all }).await
}

async fn select(
    call: &Call,
    view: Arc<View>,
    selector: Selector,
) -> Result<Option<Record>, Status> {
    // The view of a write can be later than the state in which the write was authorized.
    let need = Need::Read(slice::from_ref(&selector.keys));
    view.authorize(&call.caller(), need).map_err(errors::auth)?;
    let selector = Selector { sort_by: SortKey::CreateRevision, limit: Some(1), ..selector };
    let read =
        move |work: &mut Work| Ok(view.reading(None)?.select(&selector, work)?.records.pop());
    Ok(work::evaluate(call, |_| 1, read).await?.0)
}
