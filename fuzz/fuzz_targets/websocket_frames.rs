//! Reads arbitrary bytes as the frames of a WebSocket client.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    kvhttp::fuzzing::read_websocket(data);
});
