//! Decodes arbitrary bytes as a forwarded message and as a server report. What decodes must survive
//! a round trip.

#![no_main]

use bytes::{Bytes, BytesMut};
use kvstore::wire::frame::{self, FRAME_BYTES_MAX};
use kvstore::forward;
use kvstore::wire::{Frame, digest, repair, server_report};

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let frame = Frame { kind: forward::FORWARD, request_id: 0, body: Bytes::copy_from_slice(data) };
    let _ = repair::decode(&frame);
    let _ = digest::decode(&frame);
    if let Ok((to, message)) = server_report::decode(&frame) {
        let mut bytes = BytesMut::new();
        server_report::encode(&mut bytes, to, &message).unwrap();
        let frame = frame::decode(&mut bytes, FRAME_BYTES_MAX).unwrap().unwrap();
        assert_eq!(server_report::decode(&frame), Ok((to, message)));
    }
    let Ok((to, message)) = forward::decode(&frame, Bytes::copy_from_slice) else { return };
    let mut bytes = BytesMut::new();
    if forward::encode(&mut bytes, to, &message).is_ok() {
        let frame = frame::decode(&mut bytes, FRAME_BYTES_MAX).unwrap().unwrap();
        assert_eq!(forward::decode(&frame, Bytes::copy_from_slice), Ok((to, message)));
    }
});
