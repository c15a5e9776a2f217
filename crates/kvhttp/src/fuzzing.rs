//! The properties of the request parsers, for a property test and for the fuzz target.

use futures_util::FutureExt;
use prost::Message;
use tokio::io::AsyncReadExt;

use crate::etcd::DeepTxn;
use crate::gateway::to_protobuf;
use crate::pb::descriptor;
use crate::pb::etcdserverpb::TxnRequest;
use crate::rpc::check_shape;
use crate::transport::{AuthorityFilter, Received, WebSocketReader};

/// Parses `data` as a transaction in JSON and in protobuf. Returns whether the JSON is valid.
///
/// # Panics
/// A parser has a bug.
pub fn parse_txn(data: &[u8]) -> bool {
    let Ok(txn) = descriptor::<TxnRequest>() else { return false };
    if check_shape(&txn, data).is_ok() {
        drop(DeepTxn::decode(data));
    }
    let Ok(protobuf) = to_protobuf(&txn, data) else { return false };
    let decoded = DeepTxn::decode(protobuf.as_slice());
    assert!(decoded.is_ok(), "JSON must convert to valid protobuf: {decoded:?}");
    true
}

/// Parses `data` as the path, the query, the headers and the cursor of a REST request.
///
/// # Panics
/// A parser has a bug.
pub fn parse_rest(data: &[u8]) {
    crate::rest::check_parsers(data);
}

/// Passes `data` through the filter for `:authority`, as the frames of an HTTP/2 connection.
///
/// # Panics
/// The filter has a bug.
pub fn filter_http2(data: &[u8]) {
    let filtered = |input: &[u8]| {
        let mut output = Vec::new();
        AuthorityFilter::new(input).read_to_end(&mut output).now_or_never();
        output
    };
    let input = [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", data].concat();
    let output = filtered(&input);
    assert!(output.len() <= input.len(), "no frame may grow");
    assert_eq!(filtered(&output), output, "no invalid authority may remain");
}

/// Reads `data` as the frames of a WebSocket client. Returns the messages, each with a line feed.
///
/// # Panics
/// The reader has a bug.
pub fn read_websocket(data: &[u8]) -> Vec<u8> {
    let read_split_at = |at: usize| {
        let (first, second) = data.split_at(at);
        let (mut reader, mut messages) = (WebSocketReader::new(first.chain(second)), Vec::new());
        loop {
            match reader.next().now_or_never() {
                Some(Ok(Received::Data(chunk))) => messages.extend_from_slice(&chunk),
                Some(Ok(Received::Ping(payload))) => assert!(payload.len() <= 125),
                _ => return messages,
            }
        }
    };
    let messages = read_split_at(0);
    assert!(messages.len() <= data.len(), "no message may grow");
    assert_eq!(read_split_at(data.len() / 2), messages, "the size of reads must not matter");
    messages
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::{Index, select};

    use super::*;

    const JSON: &str = r#"{"compare":[{"key":"YQ==","target":"MOD","result":1,"modRevision":"-7"}],
        "success":[{"request_put":{"key":"YQ","value":"-_8","lease":1e2,"prev_kv":true}},
        {"requestTxn":{"failure":[{"request_range":{"key":"YQ","range_end":"AA==","limit":3}},
        {"request_delete_range":{"key":"Yg=="}}]}}],"unknown":[{"a":null}]}"#;

    fn corrupt(mut data: Vec<u8>, edits: &[(Index, usize, &str)]) -> Vec<u8> {
        for (at, removed, inserted) in edits {
            let at = at.index(data.len());
            data.splice(at..data.len().min(at + removed), inserted.bytes());
        }
        data
    }

    /// A client's frame with a payload of less than 64 KiB.
    fn frame(first: u8, mask: [u8; 4], payload: &[u8]) -> Vec<u8> {
        let length = u16::try_from(payload.len()).unwrap().to_be_bytes();
        let masked = payload.iter().zip(mask.iter().cycle()).map(|(byte, mask)| byte ^ mask);
        [first, 0x80 | 126].into_iter().chain(length).chain(mask).chain(masked).collect()
    }

    proptest! {
        #[test]
        fn websocket_fragments_are_joined_and_corruption_is_survived(
            fragments in [(); 3].map(|()| prop::collection::vec(any::<u8>(), 0..3000)),
            mask in any::<[u8; 4]>(),
            (at, byte) in any::<(Index, u8)>(),
        ) {
            let frames = [0x01, 0x00, 0x80].into_iter().zip(&fragments);
            let frames: Vec<_> = frames.map(|(first, it)| frame(first, mask, it)).collect();
            let mut data = frames.join(frame(0x89, mask, b"ping").as_slice());
            prop_assert_eq!(read_websocket(&data), [fragments.concat(), b"\n".into()].concat());
            data[at.index(8)] = byte;
            read_websocket(&data);
        }

        #[test]
        fn a_corrupted_request_is_rejected_or_decodes(edits in prop::collection::vec(
            (any::<Index>(), 0..3_usize, select(vec![
                "", "\"", "{", "}", "[", "]", ",", ":", "-", "=", "\\", "0", "e999", "null",
                "\u{ff}", "99999999999999999999", "\x12\x7f", "\x13",
            ])),
            1..4,
        )) {
            prop_assert!(parse_txn(JSON.as_bytes()));
            let protobuf = to_protobuf(&descriptor::<TxnRequest>().unwrap(), JSON.as_bytes());
            parse_txn(&corrupt(JSON.into(), &edits));
            // Short messages are not checked, so the message is repeated.
            parse_txn(&corrupt(protobuf.unwrap().repeat(4), &edits));
        }
    }
}
