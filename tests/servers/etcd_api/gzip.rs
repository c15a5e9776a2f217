//! gRPC requests that are compressed with gzip. The expected results are those of etcd 3.7.4.

use std::io::Write;

use bytes::{Bytes, BytesMut};
use flate2::Compression;
use flate2::write::GzEncoder;
use h2::client::SendRequest;
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::{Code, Status};
use verify::http::http2::{self, frame};

use super::grpc::connect;
use crate::http_cluster::{Gateway, LIMIT, base64, started};

/// A `PutRequest` for the key "a" and the value "b".
const PUT: &[u8] = b"\x0a\x01a\x12\x01b";

fn gzip(content: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
    encoder.write_all(content).unwrap();
    encoder.finish().unwrap()
}

fn flagged(flags: u8, message: &[u8]) -> Bytes {
    [&[flags], &frame(message)[1..]].concat().into()
}

/// Makes a call, and returns its status and its number of responses.
async fn call(
    client: SendRequest<Bytes>,
    method: &str,
    encoding: &str,
    body: Bytes,
) -> (Status, usize) {
    let request = http::Request::post(format!("http://any.test/etcdserverpb.{method}"));
    let request = request.header("content-type", "application/grpc");
    let request = request.header("grpc-encoding", encoding).body(()).unwrap();
    let finished = async {
        let mut client = client.ready().await.unwrap();
        let (response, mut requests) = client.send_request(request, false).unwrap();
        requests.send_data(body, true).unwrap();
        let (head, mut body) = response.await.unwrap().into_parts();
        if let Some(status) = Status::from_header_map(&head.headers) {
            return (status, 0);
        }
        let mut data = BytesMut::new();
        while let Some(chunk) = http2::next_chunk(&mut body).await {
            data.extend_from_slice(&chunk.unwrap());
        }
        let status = Status::from_header_map(&body.trailers().await.unwrap().unwrap());
        (status.unwrap(), std::iter::from_fn(|| http2::take_message(&mut data)).count())
    };
    timeout(LIMIT, finished).await.unwrap()
}

#[tokio::test]
async fn each_message_of_a_call_may_be_compressed() {
    let cluster = started(1, "");
    let gateway = Gateway::of(cluster.server("s1"));
    let client = connect(gateway).await;
    let (status, _) = call(client.clone(), "KV/Put", "gzip", flagged(1, &gzip(PUT))).await;
    assert_eq!(status.code(), Code::Ok, "{status}");
    let range = gateway.call("/v3/kv/range", &json!({ "key": base64("a") }));
    assert_eq!(range["kvs"][0]["value"], base64("b"));

    let renewal = b"\x08\x01";
    let renewals = [flagged(1, &gzip(renewal)), frame(renewal)].concat().repeat(500);
    let (status, responses) = call(client, "Lease/LeaseKeepAlive", "gzip", renewals.into()).await;
    assert_eq!((status.code(), responses), (Code::Ok, 1000));
}

#[tokio::test]
async fn unusual_and_invalid_messages_get_etcds_status() {
    let cluster = started(1, "");
    let client = connect(Gateway::of(cluster.server("s1"))).await;
    let whole = gzip(PUT);
    let two_members = [gzip(&PUT[..2]), gzip(&PUT[2..])].concat();
    // The value has 1.75 MiB, which is between the limits on a request and on a message.
    let large = gzip(&[b"\x0a\x01a\x12\x80\x80\x70".as_slice(), &vec![0; 7 << 18]].concat());
    for (encoding, body, code, words) in [
        ("gzip", flagged(1, &two_members), Code::Ok, ""),
        ("gzip", flagged(1, &large), Code::InvalidArgument, "request is too large"),
        ("gzip", flagged(1, PUT), Code::Internal, "failed to decompress"),
        ("gzip", flagged(1, b""), Code::Internal, "failed to decompress"),
        ("gzip", flagged(1, &whole[..whole.len() - 1]), Code::Internal, "decompress"),
        ("gzip", flagged(2, &whole), Code::Internal, "unexpected payload format 2"),
        ("identity", flagged(1, &whole), Code::Internal, "compressed flag set with identity"),
        ("deflate", frame(PUT), Code::Unimplemented, "Decompressor is not installed"),
    ] {
        let (status, _) = call(client.clone(), "KV/Put", encoding, body).await;
        assert!(status.code() == code && status.message().contains(words), "{words}: {status}");
    }
}

#[tokio::test]
async fn messages_that_expand_to_gigabytes_cost_bounded_memory_and_no_election() {
    let cluster = started(3, "[raft]\nelection = \"4s..5s\"");
    let leader = cluster.server(&cluster.leader());
    let (gateway, memory) = (Gateway::of(leader), leader.resident_bytes());
    let term = || gateway.call("/v3/maintenance/status", &json!({}))["raftTerm"].clone();
    let (before, client) = (term(), connect(gateway).await);
    // The largest message expands to almost 2 GiB.
    let member = gzip(&vec![0; 4 << 20]);
    let bomb = flagged(1, &member.repeat((2 << 20) / member.len()));
    let calls = (0..16).map(|_| call(client.clone(), "KV/Put", "gzip", bomb.clone()));
    for (status, _) in JoinSet::from_iter(calls).join_all().await {
        let text = "grpc: received message after decompression larger than max 2097152";
        assert_eq!((status.code(), status.message()), (Code::ResourceExhausted, text));
    }
    assert!(leader.peak_resident_bytes() < memory + (256 << 20));
    assert_eq!(term(), before);
}
