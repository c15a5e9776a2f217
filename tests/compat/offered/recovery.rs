//! A program that inspects the store of a server while it recovers the server's data directory.

use kvstore::store::{KeyRange, Order, Store, StoreLimits};
use raft::node::{Incarnation, NodeId};
use raft::storage::{
    Gap, LogIo, LogOptions, Preallocation, QuorumLossError, QuorumLossRecovery, RecoveryOptions,
    SnapshotOptions,
};
use verify::compat::kept::restore;
use verify::compat::replay::kept_at;

#[test]
fn the_store_of_a_recovery_returns_the_values_that_were_in_files() {
    let directory = tempfile::tempdir().unwrap();
    restore(&kept_at("56426cb5", "value-files"), directory.path());
    // An intact cluster of one server needs no recovery.
    let data = directory.path().join("s1");
    std::fs::write(data.join("identity"), "damaged").unwrap();
    let wanted = RecoveryOptions { id: NodeId::new("s1").ok(), ..RecoveryOptions::default() };
    let options = LogOptions {
        wal: wal::Options::with_segment_bytes(64 << 20),
        recent_bytes_max: 1 << 20,
        preallocation: Preallocation::Inline,
        snapshots: SnapshotOptions::default(),
        log_io: LogIo::Inline,
    };
    let mut seen = None;
    QuorumLossRecovery::prepare_with(
        wal::RealDisk::open(&data).unwrap(),
        &wanted,
        &options,
        || Store::new(StoreLimits::default()),
        || Incarnation(7),
        |store: &Store| {
            let count = store.view().range(&KeyRange::all(), Order::Ascending).count();
            seen = Some((store.get(b"app/07").map(|entry| entry.value.len()), count));
            Ok::<_, QuorumLossError>(Gap { entries: 1000, skip: Store::skip_ahead })
        },
    )
    .unwrap();
    assert_eq!(seen, Some((Some(2000), 22)));
}
