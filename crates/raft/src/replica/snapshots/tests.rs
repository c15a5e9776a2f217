//! The order and the number of the jobs for snapshots.

use super::*;
use crate::node::{Index, Position, Term};
use crate::storage::SnapshotOptions;
use crate::storage::state_machine::Undecodable;
use std::sync::Arc;
use wal::sim_disk::SimDisk;

struct Nothing;

impl StateMachine for Nothing {
    type Reply = ();
    type Image = ();

    fn apply(&mut self, _: Index, _: &bytes::Bytes) -> Result<(), Undecodable> {
        Ok(())
    }

    fn advance(&mut self, _: Index) {}

    fn applied(&self) -> Index {
        Index(0)
    }

    fn image(&self) {}

    fn write((): (), _: &mut dyn io::Write) -> io::Result<()> {
        Ok(())
    }

    fn restore(_: &mut dyn io::Read) -> io::Result<Self> {
        Ok(Nothing)
    }
}

fn snapshots() -> (Snapshots<Nothing>, SnapshotId) {
    let disk = SimDisk::new().disk();
    let lock = Arc::new(disk.lock("LOCK").unwrap());
    let store = SnapshotStore::new(disk, lock, SnapshotOptions::default());
    let position = Position { index: Index(8), term: Term(1) };
    (Snapshots::new(store, 10), SnapshotId { position, bytes: 1, hash: [0; 16] })
}

#[test]
fn a_snapshot_that_is_said_to_be_damaged_is_read_once_at_a_time() {
    let (mut snapshots, snapshot) = snapshots();
    let other = SnapshotId { bytes: 2, ..snapshot };
    for _ in 0..3 {
        snapshots.check(snapshot);
        snapshots.check(other);
    }
    assert_eq!(snapshots.jobs.len(), 2);
    snapshots.checking.remove(&snapshot);
    snapshots.check(snapshot);
    assert_eq!(snapshots.jobs.len(), 3, "it may be damaged by now");
}

#[test]
fn a_snapshot_that_is_received_again_is_not_overtaken_by_the_discard_of_the_first_time() {
    let (mut snapshots, snapshot) = snapshots();
    snapshots.jobs.push_back(JobKind::Discard(snapshot));
    snapshots.jobs.push_back(JobKind::BeginReceiving(snapshot));
    snapshots.jobs.push_back(JobKind::FinishReceiving {
        snapshot,
        tags: Default::default(),
        committed: Position::default(),
    });
    let discard = snapshots.take_job().expect("nothing is before it");
    assert!(snapshots.take_job().is_some(), "to receive needs not wait");
    assert!(snapshots.take_job().is_none(), "the discard may still come");
    assert!(matches!(discard.run().result, JobResult::Discarded));
    snapshots.discarding -= 1;
    assert!(snapshots.take_job().is_some());
}
