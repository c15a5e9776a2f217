//! The hand-written encoders must produce the same bytes as the generated ones.

use futures_util::FutureExt;
use kvstore::store::txn::TxnOutcome;
use kvstore::store::{Action, FeatureLevel, LeaseId, Store, StoreLimits, Ttl, Work, WriteOutcome};
use prost::{Message, Name};

use super::*;
use crate::etcd::kv::request::translate_txn;
use crate::pb::etcdserverpb::request_op::Request as Op;
use crate::pb::etcdserverpb::*;
use crate::rpc::to_json;

const HEADER: Option<ResponseHeader> =
    Some(ResponseHeader { cluster_id: u64::MAX, member_id: 2, revision: 3, raft_term: 4 });

fn txn(operations: impl IntoIterator<Item = Op>) -> TxnRequest {
    let success = operations.into_iter().map(|it| RequestOp { request: Some(it) }).collect();
    TxnRequest { success, ..TxnRequest::default() }
}

fn put(key: &'static str, value_bytes: usize, lease: i64) -> Op {
    let value = (0..value_bytes).map(|at| at as u8).collect();
    Op::RequestPut(PutRequest {
        key: key.into(),
        value,
        lease,
        prev_kv: true,
        ..Default::default()
    })
}

fn all_keys(limit: i64, keys_only: bool) -> RangeRequest {
    RangeRequest { key: "a".into(), range_end: "\0".into(), limit, keys_only, ..Default::default() }
}

fn apply(store: &mut Store, request: &TxnRequest) -> TxnOutcome {
    let command = translate_txn(request, 128).unwrap().to_command();
    match store.execute(store.applied() + 1, &command).unwrap().unwrap() {
        WriteOutcome::Txn(outcome) => outcome,
        other => panic!("{other:?}"),
    }
}

/// A store with an empty value, a negative lease ID and three values of this size.
fn store(value_bytes: usize) -> Store {
    let mut store = Store::new(StoreLimits::default());
    let grant = Action::Grant(LeaseId::new(u64::MAX), Ttl(9.try_into().unwrap()));
    store.execute(1, &Action::RaiseLevel(FeatureLevel::ETCD).to_bytes(None)).unwrap().unwrap();
    store.execute(2, &grant.to_bytes(None)).unwrap().unwrap();
    let sized = ["b", "c", "d"].map(|key| put(key, value_bytes, -1));
    apply(&mut store, &txn(sized.into_iter().chain([put("a", 0, 0)])));
    store
}

fn bytes_of(reply: KvReply, encoding: Encoding) -> Vec<u8> {
    match reply.encode(encoding).unwrap() {
        Encoded::Owned(bytes) | Encoded::Framed { bytes, .. } => bytes,
        Encoded::Lazy { protobuf_length, chunks } => {
            let chunks: Vec<Bytes> = chunks.map(Result::unwrap).collect().now_or_never().unwrap();
            assert!(chunks.iter().all(|chunk| chunk.len() < 2 * CHUNK_BYTES));
            let bytes = chunks.concat();
            assert!(encoding == Encoding::Json || bytes.len() == protobuf_length);
            bytes
        }
    }
}

fn decode<M: Message + Name + Default>(reply: impl Fn() -> KvReply) -> M {
    let protobuf = bytes_of(reply(), Encoding::Protobuf);
    let message = M::decode(&protobuf[..]).unwrap();
    assert!(message.encode_to_vec() == protobuf, "protobuf differs");
    assert!(to_json(&message).unwrap() == bytes_of(reply(), Encoding::Json), "JSON differs");
    message
}

#[test]
fn every_kind_of_response_is_encoded_as_the_generated_code_does() {
    let delete = DeleteRangeRequest { key: "c".into(), range_end: "e".into(), prev_kv: true };
    let request = txn([
        Op::RequestRange(all_keys(0, false)),
        put("b", 1, 0),
        put("e", 1, 0),
        Op::RequestTxn(txn([Op::RequestDeleteRange(delete), Op::RequestTxn(txn([]))])),
        Op::RequestRange(all_keys(2, true)),
    ]);
    for value_bytes in [1, VALUE_PIECE_BYTES, VALUE_PIECE_BYTES + 1, 200_000] {
        let mut store = store(value_bytes);
        let outcome = apply(&mut store, &request);
        let (view, nested) = (store.view(), translate_txn(&request, 128).unwrap());
        let response: TxnResponse = decode(|| {
            let work = &mut Work::unlimited();
            let results = view.nested_results(&nested, outcome, work).unwrap();
            Output::txn(HEADER, &request, results, work).unwrap().into()
        });
        let Some(response_op::Response::ResponseRange(range)) = &response.responses[0].response
        else {
            panic!("the first response is not a range");
        };
        let found: Vec<_> = range.kvs.iter().map(|it| (it.value.len(), it.lease)).collect();
        assert_eq!(found, [(0, 0), (value_bytes, -1), (value_bytes, -1), (value_bytes, -1)]);
        assert_eq!((response.header, response.responses.len()), (HEADER, 5));
    }
}

#[test]
fn only_the_last_message_of_a_stream_has_the_header_and_the_count() {
    let view = store(STREAM_MESSAGE_BYTES).view();
    let messages = || {
        let (reading, work) = (view.reading(None).unwrap(), &mut Work::unlimited());
        let range = Output::range(HEADER, &all_keys(3, false), reading, work).unwrap();
        KvReply::from(range).into_stream_chunks()
    };
    let summary = (0..messages().count()).map(|at| {
        let message: RangeStreamResponse = decode(|| messages().nth(at).unwrap());
        let range = message.range_response.unwrap();
        (range.kvs.len(), range.header, range.more, range.count)
    });
    assert_eq!(summary.collect::<Vec<_>>(), [(2, None, false, 0), (1, HEADER, true, 4)]);
}
