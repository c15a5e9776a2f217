//! Parses arbitrary bytes as a transaction of etcd's API, in JSON and in protobuf.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    kvhttp::fuzzing::parse_txn(data);
});
