//! gRPC over HTTP/2: bursts on one connection, invalid frames, and shutdown.

use std::future::poll_fn;

use bytes::{Bytes, BytesMut};
use h2::SendStream;
use h2::client::{ResponseFuture, SendRequest};
use tokio::net::TcpStream;
use tokio::time::timeout;
use verify::http::http2::{self, frame};

use crate::http_cluster::{Gateway, LIMIT, started};

/// A `RangeRequest` or `PutRequest` for the key "a".
const KEY_A: &[u8] = b"\x0a\x01a";

pub(super) async fn connect(gateway: Gateway) -> SendRequest<Bytes> {
    http2::connect(TcpStream::connect(gateway.address).await.unwrap()).await.unwrap()
}

async fn open(
    client: &mut SendRequest<Bytes>,
    method: &str,
) -> (ResponseFuture, SendStream<Bytes>) {
    // gRPC is exempt from the rule for host names.
    let request = http::Request::post(format!("http://any.test/etcdserverpb.{method}"));
    let request = request.header("content-type", "application/grpc").body(()).unwrap();
    poll_fn(|context| client.poll_ready(context)).await.unwrap();
    client.send_request(request, false).unwrap()
}

async fn call(client: &mut SendRequest<Bytes>, method: &str, body: Bytes) -> ResponseFuture {
    let (response, mut requests) = open(client, method).await;
    requests.send_data(body, true).unwrap();
    response
}

/// Reads a response to its end, and returns its `grpc-status` and its number of messages.
async fn finish(response: ResponseFuture) -> (String, usize) {
    let (head, mut body) = timeout(LIMIT, response).await.unwrap().unwrap().into_parts();
    let mut data = BytesMut::new();
    while let Some(chunk) = timeout(LIMIT, http2::next_chunk(&mut body)).await.unwrap() {
        data.extend_from_slice(&chunk.unwrap());
    }
    let messages = std::iter::from_fn(|| http2::take_message(&mut data)).count();
    assert!(data.len() < 5, "the last message is incomplete");
    let status = body.trailers().await.unwrap().unwrap_or(head.headers);
    (status["grpc-status"].to_str().unwrap().to_owned(), messages)
}

#[tokio::test]
async fn one_connection_carries_bursts_of_calls_cancellations_and_keep_alives() {
    let cluster = started(1, "");
    let mut client = connect(Gateway::of(cluster.server("s1"))).await;
    let mut responses = Vec::new();
    for _ in 0..1000 {
        drop(call(&mut client, "KV/Range", frame(KEY_A)).await);
        responses.push(call(&mut client, "KV/Range", frame(KEY_A)).await);
    }
    for response in responses {
        assert_eq!(finish(response).await, ("0".to_owned(), 1));
    }

    let (response, mut requests) = open(&mut client, "Lease/LeaseKeepAlive").await;
    for number in 1..=3000 {
        requests.send_data(frame(b"\x08\x01"), number == 3000).unwrap();
    }
    assert_eq!(finish(response).await, ("0".to_owned(), 3000));
}

#[tokio::test]
async fn an_invalid_call_fails_alone() {
    let cluster = started(1, "");
    let mut client = connect(Gateway::of(cluster.server("s1"))).await;
    for (method, body, status) in [
        ("KV/Nothing", frame(KEY_A), "12"),
        ("KV/Put", frame(b"\x0a\x7f"), "13"),
        ("KV/Put", frame(KEY_A).slice(..6), "13"),
        ("KV/Put", Bytes::from_static(b"\0\xff\xff\xff\xff"), "8"),
        ("KV/Txn", frame(&b"\x12\0".repeat(500_000)), "3"),
        ("KV/Put", frame(KEY_A), "0"),
    ] {
        assert_eq!(finish(call(&mut client, method, body).await).await.0, status, "{method}");
    }
}

#[tokio::test]
async fn shutdown_ends_streams_with_unavailable_and_turns_new_calls_away() {
    let mut cluster = started(1, "io_threads = 1");
    let mut client = connect(Gateway::of(cluster.server("s1"))).await;
    let (watch, mut requests) = open(&mut client, "Watch/Watch").await;
    requests.send_data(frame(&[b"\x0a\x03", KEY_A].concat()), false).unwrap();
    assert_eq!(finish(call(&mut client, "KV/Put", frame(KEY_A)).await).await.0, "0");

    cluster.server("s1").terminate();
    assert_eq!(finish(watch).await.0, "14");
    let refused = async {
        loop {
            match poll_fn(|context| client.poll_ready(context)).await {
                Ok(()) => tokio::task::yield_now().await,
                Err(error) => return error,
            }
        }
    };
    let refused = timeout(LIMIT, refused).await.unwrap();
    assert!(refused.is_go_away(), "{refused}");
    let stopped = tokio::task::spawn_blocking(move || cluster.server_mut("s1").wait());
    assert!(stopped.await.unwrap().success());
}
