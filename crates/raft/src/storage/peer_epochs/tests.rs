//! Tests of rollback detection, and of the format and crash safety of the peer epochs file.

use super::*;
use wal::sim_disk::{Fault, OperationKind, SimDisk};

fn member(name: &str, incarnation: u64) -> Member {
    Member { id: NodeId::new(name).unwrap(), incarnation: Incarnation(incarnation) }
}

fn record(peer_epochs: &mut PeerEpochs, member: Member, boot: u64) -> EpochCheck {
    peer_epochs.persist(member, epoch(boot), &|_| true).unwrap()
}

fn epoch(boot: u64) -> DirEpoch {
    DirEpoch { boot_id: BootId { boot: Boot(boot), nonce: 1000 + boot }, term: Term(2) }
}

#[test]
fn a_slot_has_these_very_bytes() {
    let seen = BTreeMap::from([(member("s1", 77), epoch(5)), (member("s2", 1), epoch(2))]);
    let slot = encode(3, &seen);
    let expected: Vec<u8> = [
        b"KVCTLBTS".as_slice(),
        &[3, 0, 2, 0, 70, 0, 0, 0],
        &[3, 0, 0, 0, 0, 0, 0, 0],
        &[77, 0, 0, 0, 0, 0, 0, 0, 5, 0, 0, 0, 0, 0, 0, 0, 0xed, 3, 0, 0, 0, 0, 0, 0],
        &[2, 0, 0, 0, 0, 0, 0, 0, 2],
        b"s1",
        &[1, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 0xea, 3, 0, 0, 0, 0, 0, 0],
        &[2, 0, 0, 0, 0, 0, 0, 0, 2],
        b"s2",
    ]
    .concat();
    assert_eq!(&slot[..expected.len()], expected);
    assert!(slot[expected.len()..SLOT_BYTES - 4].iter().all(|&byte| byte == 0));
    assert_eq!(decode(&slot), Some((3, seen)));
    for bit in 0..slot.len() * 8 {
        let mut flipped = slot.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        assert_eq!(decode(&flipped), None, "bit {bit}");
    }
}

#[test]
fn what_was_seen_survives_a_power_cut_and_only_a_later_boot_writes() {
    let medium = SimDisk::new();
    let mut peer_epochs = PeerEpochs::open(medium.disk().as_ref());
    assert_eq!(record(&mut peer_epochs, member("s2", 1), 4), EpochCheck::Current);
    let writes = medium.count(Some(OperationKind::Write));
    assert_eq!(record(&mut peer_epochs, member("s2", 1), 4), EpochCheck::Current);
    let rolled_back = EpochCheck::RolledBack { seen: epoch(4) };
    assert_eq!(record(&mut peer_epochs, member("s2", 1), 3), rolled_back);
    assert_eq!(medium.count(Some(OperationKind::Write)), writes);
    medium.crash(1);
    let mut peer_epochs = PeerEpochs::open(medium.disk().as_ref());
    assert_eq!(peer_epochs.file_problem(), None);
    assert_eq!(record(&mut peer_epochs, member("s2", 1), 3), rolled_back);
    assert_eq!(
        record(&mut peer_epochs, member("s2", 9), 1),
        EpochCheck::Current,
        "another life of it"
    );
    assert_eq!(
        record(&mut peer_epochs, member("s2", 1), 3),
        rolled_back,
        "takes nothing from this one"
    );
}

#[test]
fn the_same_count_of_starts_with_another_nonce_is_another_directory() {
    let medium = SimDisk::new();
    let mut peer_epochs = PeerEpochs::open(medium.disk().as_ref());
    let s2 = member("s2", 1);
    record(&mut peer_epochs, s2, 4);
    let again = DirEpoch { boot_id: BootId { boot: Boot(4), nonce: 7 }, ..epoch(4) };
    for _ in 0..2 {
        let check = peer_epochs.persist(s2, again, &|_| true).unwrap();
        assert_eq!(check, EpochCheck::RolledBack { seen: epoch(4) });
        medium.crash(1);
        peer_epochs = PeerEpochs::open(medium.disk().as_ref());
    }
    assert_eq!(
        record(&mut peer_epochs, s2, 4),
        EpochCheck::Current,
        "the one that was seen is believed"
    );
}

#[test]
fn a_member_that_has_forgotten_that_it_is_one_is_known_also_by_its_next_start() {
    let medium = SimDisk::new();
    let mut peer_epochs = PeerEpochs::open(medium.disk().as_ref());
    let s2 = member("s2", 1);
    let at = |boot, term| DirEpoch { term: Term(term), ..epoch(boot) };
    let note = |peer_epochs: &mut PeerEpochs, now| peer_epochs.persist(s2, now, &|_| true).unwrap();
    assert_eq!(note(&mut peer_epochs, at(1, 0)), EpochCheck::Current);
    assert_eq!(note(&mut peer_epochs, at(1, 1)), EpochCheck::Current, "it becomes a member");
    let writes = medium.count(Some(OperationKind::Write));
    assert_eq!(note(&mut peer_epochs, at(1, 9)), EpochCheck::Current);
    assert_eq!(medium.count(Some(OperationKind::Write)), writes, "terms are not noted");
    medium.crash(1);
    let mut peer_epochs = PeerEpochs::open(medium.disk().as_ref());
    let forgotten = EpochCheck::RolledBack { seen: at(1, 1) };
    assert_eq!(note(&mut peer_epochs, at(2, 0)), forgotten);
    assert_eq!(peer_epochs.check(s2, at(2, 0)), forgotten);
    assert_eq!(peer_epochs.check(s2, at(2, 1)), EpochCheck::Current);
}

#[test]
fn a_leap_that_no_server_makes_is_not_noted() {
    let medium = SimDisk::new();
    let mut peer_epochs = PeerEpochs::open(medium.disk().as_ref());
    record(&mut peer_epochs, member("s2", 1), 4);
    let absurd = EpochCheck::Implausible { seen: epoch(4) };
    assert_eq!(record(&mut peer_epochs, member("s2", 1), 1 << 40), absurd);
    assert_eq!(record(&mut peer_epochs, member("s2", 1), 5), EpochCheck::Current);
    let seen = EpochCheck::RolledBack { seen: epoch(5) };
    assert_eq!(record(&mut peer_epochs, member("s2", 1), 4), seen);
}

#[test]
fn a_term_that_no_election_reaches_is_not_noted() {
    let medium = SimDisk::new();
    let mut peer_epochs = PeerEpochs::open(medium.disk().as_ref());
    let far = DirEpoch { term: Term(COUNTER_MAX + 1), ..epoch(4) };
    for member in [member("s2", 1), member("s3", 1)] {
        let check = peer_epochs.persist(member, far, &|_| true).unwrap();
        assert!(matches!(check, EpochCheck::Implausible { .. }), "{check:?}");
        assert_eq!(record(&mut peer_epochs, member, 5), EpochCheck::Current);
    }
}

#[test]
fn a_power_cut_while_it_is_noted_leaves_what_was_known_before() {
    for cut in 0..2 {
        for seed in 0..20 {
            let medium = SimDisk::new();
            let mut peer_epochs = PeerEpochs::open(medium.disk().as_ref());
            for boot in 1..=4 {
                record(&mut peer_epochs, member("s2", 1), boot);
            }
            medium.inject(cut, None, Fault::PowerOff);
            assert!(peer_epochs.persist(member("s2", 1), epoch(5), &|_| true).is_err());
            medium.crash(seed);
            let mut peer_epochs = PeerEpochs::open(medium.disk().as_ref());
            let check = record(&mut peer_epochs, member("s2", 1), 3);
            assert!(matches!(check, EpochCheck::RolledBack { .. }), "cut {cut}, seed {seed}");
        }
    }
}

#[test]
fn a_damaged_file_is_told_and_keeps_nobody_from_going_on() {
    for harm in ["rotten", "short", "empty", "unreadable"] {
        let medium = SimDisk::new();
        let mut peer_epochs = PeerEpochs::open(medium.disk().as_ref());
        record(&mut peer_epochs, member("s2", 1), 4);
        drop(peer_epochs);
        match harm {
            "rotten" => assert!(medium.corrupt(NAME, |bytes| bytes.fill(7))),
            "short" => assert!(medium.corrupt(NAME, |bytes| bytes.truncate(100))),
            "empty" => assert!(medium.corrupt(NAME, Vec::clear)),
            _ => assert!(medium.spoil_sector(NAME, 0) && medium.spoil_sector(NAME, 16)),
        }
        let mut peer_epochs = PeerEpochs::open(medium.disk().as_ref());
        assert!(peer_epochs.file_problem().is_some_and(|it| it.contains("is damaged")), "{harm}");
        assert_eq!(record(&mut peer_epochs, member("s2", 1), 3), EpochCheck::Current, "{harm}");
        record(&mut peer_epochs, member("s2", 1), 5);
        drop(peer_epochs);
        medium.crash(3);
        let mut peer_epochs = PeerEpochs::open(medium.disk().as_ref());
        let seen = EpochCheck::RolledBack { seen: epoch(5) };
        assert_eq!(record(&mut peer_epochs, member("s2", 1), 3), seen, "{harm}: it is kept again");
    }
}

#[test]
fn one_damaged_slot_is_told_and_the_other_counts() {
    let medium = SimDisk::new();
    let mut peer_epochs = PeerEpochs::open(medium.disk().as_ref());
    (1..=4).for_each(|boot| {
        assert_eq!(record(&mut peer_epochs, member("s2", 1), boot), EpochCheck::Current)
    });
    assert!(medium.corrupt(NAME, |bytes| bytes[SLOT_BYTES + 30] ^= 1));
    let mut peer_epochs = PeerEpochs::open(medium.disk().as_ref());
    assert!(peer_epochs.file_problem().is_some_and(|it| it.contains("one half")));
    let seen = record(&mut peer_epochs, member("s2", 1), 1);
    assert!(matches!(seen, EpochCheck::RolledBack { .. }), "{seen:?}");
}

#[test]
fn members_always_find_a_place_and_strangers_take_a_bounded_one() {
    let medium = SimDisk::new();
    let mut peer_epochs = PeerEpochs::open(medium.disk().as_ref());
    let us = member("us", 1);
    for stranger in 0..2 * MEMBERS_MAX as u64 {
        let stranger = member(&"x".repeat(NodeId::BYTES_MAX), stranger);
        peer_epochs.persist(stranger, epoch(1), &|it| it == us).unwrap();
    }
    peer_epochs.persist(us, epoch(8), &|it| it == us).unwrap();
    assert_eq!(peer_epochs.seen.len(), MEMBERS_MAX);
    medium.crash(4);
    let mut peer_epochs = PeerEpochs::open(medium.disk().as_ref());
    assert_eq!(record(&mut peer_epochs, us, 7), EpochCheck::RolledBack { seen: epoch(8) });
}

#[test]
fn without_room_for_the_file_it_is_remembered_in_memory_and_told() {
    let medium = SimDisk::new();
    medium.set_room(Some(100));
    let mut peer_epochs = PeerEpochs::open(medium.disk().as_ref());
    assert!(
        peer_epochs
            .file_problem()
            .is_some_and(|it| it.contains("only in memory until this server stops"))
    );
    record(&mut peer_epochs, member("s2", 1), 4);
    assert_eq!(
        record(&mut peer_epochs, member("s2", 1), 3),
        EpochCheck::RolledBack { seen: epoch(4) }
    );
}

/// Before the members are known, every incarnation of a server in the configuration file counts as
/// known. A server without a persistent disk has a new incarnation at each start.
#[test]
fn a_rolled_back_start_is_refused_however_many_incarnations_were_met() {
    let mut peer_epochs = PeerEpochs::open(SimDisk::new().disk().as_ref());
    for incarnation in 1..=2 * MET_MAX as u64 {
        let s2 = member("s2", incarnation);
        assert_eq!(peer_epochs.record(s2, epoch(5), |_| true).unwrap(), EpochCheck::Current);
        assert_eq!(peer_epochs.check(s2, epoch(3)), EpochCheck::RolledBack { seen: epoch(5) });
    }
}

/// The copy has since learned the term, but has still forgotten its vote in that term.
#[test]
fn a_start_that_lacked_a_term_stays_refused_when_its_server_is_recorded_again() {
    let mut peer_epochs = PeerEpochs::open(SimDisk::new().disk().as_ref());
    let (s2, at) = (member("s2", 1), |boot, term| DirEpoch { term: Term(term), ..epoch(boot) });
    peer_epochs.record(s2, at(4, 2), |_| true).unwrap();
    peer_epochs.record_term(s2, Term(8));
    let refused = EpochCheck::RolledBack { seen: at(4, 8) };
    assert_eq!(peer_epochs.check(s2, at(5, 7)), refused);
    peer_epochs.record(s2, at(4, 8), |_| true).unwrap();
    assert_eq!(peer_epochs.check(s2, at(5, 8)), refused);
}
