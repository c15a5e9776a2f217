//! Parses arbitrary bytes as the HTTP/2 frames in which an invalid authority is replaced.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    kvhttp::fuzzing::filter_http2(data);
});
