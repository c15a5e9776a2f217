//! etcd's KV service. `request` validates requests and translates them for the store, `output`
//! reads their results, and `encode` writes those as the client receives them.

mod deep_txn;
mod encode;
mod output;
pub(super) mod request;

use futures_util::{Stream, stream};
use kvstore::Revision;
use kvstore::config::HttpConfig;
use kvstore::service::{Response, ResponseBody, Scope};
use kvstore::store::command::SHORT_KEY_BYTES_MAX;
use kvstore::store::nested::{NESTED_ITEMS_MAX, NestedTxn, Step};
use kvstore::store::txn::TXN_LIST_MAX;
use kvstore::store::upload::TxnPayload;
use kvstore::store::{
    Condition, Extension, Keys, Operation, ReadError, Work, WriteError, WriteOutcome,
};
use kvstore::wire::request::Consistency;
use prost::Message;
use tonic::Status;

pub(crate) use self::deep_txn::DeepTxn;
use self::encode::KvReply;
pub(super) use self::encode::{protobuf_entry_bytes, write_entry};
use self::output::{Entries, Output};
use super::work::evaluate;
use crate::errors;
use crate::pb::etcdserverpb::request_op::Request as Op;
use crate::pb::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp,
    TxnRequest,
};
use crate::rpc::{Call, Routes};

/// A transaction with this many comparisons and operations is handled without any pause.
const SMALL_TXN_ITEMS: usize = 3 * TXN_LIST_MAX;

/// The room in one log entry for a request and the keys whose previous values it requests.
const ENTRY_BYTES_MAX: usize = (2 << 20) - (128 << 10);

pub(crate) fn routes(routes: &mut Routes) {
    routes.unary("/etcdserverpb.KV/Range", &["/v3/kv/range"], range);
    routes.server_stream("/etcdserverpb.KV/RangeStream", &[], range_stream);
    routes.unary("/etcdserverpb.KV/Put", &["/v3/kv/put"], put);
    routes.unary("/etcdserverpb.KV/DeleteRange", &["/v3/kv/deleterange"], delete_range);
    routes.unary("/etcdserverpb.KV/Txn", &["/v3/kv/txn"], txn);
    routes.unary("/etcdserverpb.KV/Compact", &["/v3/kv/compaction"], compact);
}

async fn range(call: Call, range: RangeRequest) -> Result<KvReply, Status> {
    request::check_range(&range)?;
    let scope = request::keys(&range.key, &range.range_end).into();
    let revision = named_revision(range.revision);
    let consistency = call.handle().consistency_at(consistency(range.serializable), revision);
    let (view, header, mut in_flight) = call.read_keys(consistency, scope).await?;
    let read = evaluate(&call, Output::entry_count, move |work| {
        Output::range(header, &range, view.reading(revision)?, work)
    });
    let output = read.await?;
    in_flight.add_bytes(output.0.entry_bytes());
    KvReply::load(&call, output).await
}

async fn range_stream(
    call: Call,
    request: RangeRequest,
) -> Result<impl Stream<Item = Result<KvReply, Status>>, Status> {
    request::check_range_stream(&request)?;
    Ok(stream::iter(range(call, request).await?.into_stream_chunks().map(Ok)))
}

/// The request may be a part of a read buffer, so it is dropped or copied before any wait.
async fn put(call: Call, mut put: PutRequest) -> Result<KvReply, Status> {
    request::check_put(&put)?;
    let is_large = put.encoded_len() > HttpConfig::DEFAULT_REQUEST_BYTES;
    if put.lease != 0 || put.prev_kv || put.ignore_value || put.ignore_lease || is_large {
        (put.key, put.value) = (put.key.to_vec().into(), put.value.to_vec().into());
        return Box::pin(single_operation(call, Op::RequestPut(put))).await;
    }
    let operation = Operation::Set { key: &put.key, value: &put.value, condition: Condition::None };
    let written = call.write_key(operation);
    drop(put);
    let response = written.await?;
    let ResponseBody::Written(_, Ok(WriteOutcome::Put(revision, _))) = response.body else {
        return Err(not_applied(&response));
    };
    let header = call.header(response.term, revision);
    Ok(Output::Put { header, previous: Entries::default() }.into())
}

async fn delete_range(call: Call, delete: DeleteRangeRequest) -> Result<KvReply, Status> {
    request::check_key(&delete.key)?;
    let DeleteRangeRequest { key, range_end, prev_kv } = &delete;
    // Only a transaction may name a key that exceeds a limit.
    let key_bytes_max = call.handle().limits().key_bytes_max.min(SHORT_KEY_BYTES_MAX);
    if *prev_kv || !range_end.is_empty() || key.len() > key_bytes_max as usize {
        return Box::pin(single_operation(call, Op::RequestDeleteRange(delete))).await;
    }
    let operation = Operation::Delete { key, condition: Condition::None };
    let response = call.write_key(operation).await?;
    let ResponseBody::Written(_, Ok(WriteOutcome::Deleted(revision, keys))) = response.body else {
        return Err(not_applied(&response));
    };
    let header = call.header(response.term, revision);
    Ok(Output::Delete { header, deleted: keys, previous: Entries::default() }.into())
}

/// Runs a put or a delete that only a transaction can express. Callers box its large future.
async fn single_operation(call: Call, operation: Op) -> Result<KvReply, Status> {
    let success = vec![RequestOp { request: Some(operation) }];
    let request = TxnRequest { success, ..TxnRequest::default() };
    let txn = request::translate_txn(&request, 1)?;
    Ok(write_txn(&call, request, txn).await?.into_only_operation())
}

async fn txn(call: Call, DeepTxn(request): DeepTxn) -> Result<KvReply, Status> {
    let (items, list_max) = (request::operation_count(&request), call.settings().txn_ops_max);
    // Validating a large transaction takes milliseconds, here and on the leader.
    if items > SMALL_TXN_ITEMS {
        call.take_turn().await;
    }
    let translate = move || request::translate_txn(&request, list_max).map(|txn| (request, txn));
    let (request, txn) = match items > NESTED_ITEMS_MAX {
        true => call.off_thread(translate).await?,
        false => translate()?,
    };
    if !txn.is_read_only() {
        return write_txn(&call, request, txn).await;
    }
    let scope = request::read_scope(&txn);
    let revisions = txn.steps().filter_map(|step| match step {
        Step::Get { revision, .. } => named_revision(*revision),
        _ => None,
    });
    let requested = consistency(request::is_serializable(&request));
    let consistency = call.handle().consistency_at(requested, revisions.max());
    let (view, header, mut in_flight) = call.read_keys(consistency, scope).await?;
    let read = evaluate(&call, Output::entry_count, move |work| {
        spend_on_items(&txn, work)?;
        let outcome = view.read_only_outcome(&txn, work)?;
        Output::txn(header, &request, view.nested_results(&txn, outcome, work)?, work)
    });
    let output = read.await?;
    in_flight.add_bytes(output.0.entry_bytes());
    KvReply::load(&call, output).await
}

async fn write_txn(call: &Call, request: TxnRequest, txn: NestedTxn) -> Result<KvReply, Status> {
    let bytes = request.encoded_len();
    if bytes > call.settings().request_bytes_max {
        return Err(errors::request_too_large());
    }
    let reads = request::previous_keys(&request);
    let fits_one_entry = txn.has_short_lists()
        && txn.is_shallow()
        && bytes <= HttpConfig::DEFAULT_REQUEST_BYTES
        && bytes + reads.iter().map(Keys::bytes).sum::<usize>() <= ENTRY_BYTES_MAX
        && !txn.may_change_a_key_twice();
    let response = match fits_one_entry {
        true => call.write_txn(txn.clone(), reads).await?,
        false => {
            let payload = (TxnPayload { txn: txn.clone(), reads }, bytes);
            let written = call.handle().write_large(call.caller(), payload, call.timeout());
            Box::pin(written).await.map_err(errors::service)?
        }
    };
    let ResponseBody::Txn(_, results) = response.body else { return Err(not_applied(&response)) };
    let (outcome, view) = (results.outcome, results.view);
    let header = call.header(response.term, outcome.revision);
    let read = evaluate(call, Output::entry_count, move |work| {
        spend_on_items(&txn, work)?;
        Output::txn(header, &request, view.nested_results(&txn, outcome, work)?, work)
    });
    // The transaction was applied, which any other error would deny.
    async { KvReply::load(call, read.await?).await }.await.map_err(|_| errors::timed_out())
}

async fn compact(call: Call, request: CompactionRequest) -> Result<CompactionResponse, Status> {
    let Ok(revision) = u64::try_from(request.revision) else {
        return Err(call.reject(Scope::Root, errors::compacted()).await);
    };
    let command = Extension::Compact(Revision(revision)).to_bytes(None);
    let response = call.write(command).await?;
    match response.body {
        ResponseBody::Written(_, Ok(WriteOutcome::Compacted(_))) => {
            Ok(CompactionResponse { header: call.header(response.term, response.revision) })
        }
        _ => Err(not_applied(&response)),
    }
}

/// The revision in a request, unless it stands for the current one.
pub(super) fn named_revision(revision: i64) -> Option<Revision> {
    u64::try_from(revision).ok().filter(|it| *it > 0).map(Revision)
}

fn consistency(is_serializable: bool) -> Consistency {
    if is_serializable { Consistency::Stale } else { Consistency::Linearizable }
}

/// Moves a long transaction off the worker's thread before any of its steps is evaluated.
fn spend_on_items(txn: &NestedTxn, work: &mut Work) -> Result<(), ReadError> {
    work.spend(txn.item_count().saturating_sub(SMALL_TXN_ITEMS) as u64)
}

/// The error for a write whose response is not its result.
#[cold]
pub(super) fn not_applied(response: &Response) -> Status {
    match response.body {
        ResponseBody::Written(_, Err(WriteError::Rejected(why))) => errors::rejection(why),
        ResponseBody::Written(_, Err(WriteError::Refused(_, why))) => errors::refusal(why),
        _ => errors::timed_out(),
    }
}
