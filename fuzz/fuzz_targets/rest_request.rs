//! Parses arbitrary bytes as each part of a request to the REST API.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    kvhttp::fuzzing::parse_rest(data);
});
