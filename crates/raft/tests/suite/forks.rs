//! A leader with another history, as after a rollback of most disks.

use raft::node::{Entry, Envelope, Index, Message, Payload, Position, SnapshotId, Term, TermTag};
use wal::sim_disk::SimDisk;

use crate::regressions::{append, empty_entry, member, run, start};

/// Entries that conflict with committed ones cannot come from a leader. They once stopped the
/// server, so that anybody could.
#[test]
fn entries_that_conflict_with_committed_ones_are_ignored() {
    let disk = SimDisk::new();
    let (_data_dir, mut replica) = start(&disk, 3);
    replica.step(append(member(2), 2, (1, 1), vec![empty_entry(2, 2)]));
    run(&mut replica);
    assert_eq!(replica.status().commit, Index(2));
    replica.step(append(member(3), 3, (1, 1), vec![empty_entry(2, 3)]));
    run(&mut replica);
    assert_eq!(replica.node().last(), Position { index: Index(2), term: Term(2) });
    replica.step(append(member(3), 3, (1, 1), Vec::new()));
    assert_eq!(replica.status().leader, None, "it must confirm no read through that leader");
}

#[test]
fn a_term_that_another_process_has_led_is_a_fork() {
    let first = |number: u8| Entry { payload: Payload::new(vec![number]), ..empty_entry(2, 2) };
    let (previous, tag) = (first(2).position(), TermTag::of(&first(2)));
    let (entries, commit) = (Default::default(), Index(2));
    let snapshot = SnapshotId { position: previous, bytes: 1, hash: [0; 16] };
    let entry_of_another = append(member(3), 2, (1, 1), vec![first(2)]);
    for message in [
        entry_of_another.message.clone(),
        Message::Append { previous, tag, entries, commit, heartbeat_seq: 1 },
        Message::SnapshotOffer { snapshot, tag },
    ] {
        let disk = SimDisk::new();
        let (_data_dir, mut replica) = start(&disk, 3);
        replica.step(append(member(2), 2, (1, 1), vec![first(1)]));
        run(&mut replica);
        assert!(!replica.node().is_forked());
        replica.step(Envelope { message, ..entry_of_another.clone() });
        assert!(replica.node().is_forked());
    }
}
