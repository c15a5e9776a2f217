//! Applies arbitrary bytes as commands with envelopes and changes of users. The store must survive
//! a snapshot. The same bytes are decoded as a login and as a request about users.

#![no_main]

use bytes::Bytes;
use kvstore::store::{Action, FeatureLevel, Store, StoreLimits};
use kvstore::wire::Message;
use kvstore::wire::auth::{AuthCall, Login};

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let mut store = Store::new(StoreLimits::default());
    store.execute(1, &Action::RaiseLevel(FeatureLevel::ETCD).to_bytes(None)).unwrap().unwrap();
    for part in data.split(|byte| *byte == b'\n').map(Bytes::copy_from_slice) {
        let _ = (Login::decode_body(&part), AuthCall::decode_body(&part));
        // A change of users, with a caller of up to two bytes that the first bytes choose.
        let (caller, change) = part.split_at(part.len().min(2));
        let caller = caller.strip_suffix(&[0xff]).unwrap_or(caller);
        let entry = [&[4], caller, &[0, 0, 3, 0, 4], change].concat();
        let _ = store.execute(store.applied() + 1, &entry.into());
    }
    let mut snapshot = Vec::new();
    store.write_snapshot(&mut snapshot).unwrap();
    let restored = Store::from_snapshot(&mut &snapshot[..]).unwrap();
    assert_eq!(restored.try_hash().unwrap(), store.try_hash().unwrap());
});
