//! A corrupt batch that only the header of a torn batch proves to have been durable.

use wal::sim_disk::{Fault, SimDisk};
use wal::{Health, Inspector, LogEnd, OpenChecks, Position, Recovery, Wal};

use crate::faults::{entries, log_with};
use crate::harness::options;
use crate::sample::log_end;

const FILE: &str = "0000000000000001.wal";
const SEGMENT_BYTES: u64 = 16 * 1024;
const PAYLOAD: &[u8] = b"payload of 5";
const LOST: Position = Position { index: 5, term: 1 };

#[derive(Clone, Copy, Debug, PartialEq)]
enum Flip {
    Payload,
    Padding,
}

/// Entries 4 to 6 were acknowledged, and their batch has a flipped bit. The next batch is torn.
fn damaged_log(flip: Flip) -> SimDisk {
    let medium = SimDisk::new();
    let mut wal = log_with(&medium, &options(SEGMENT_BYTES), 3);
    let _ = wal.stage(entries(4..=6)).unwrap();
    let _ = wal.commit().unwrap();
    let torn_at = log_end(&medium, FILE) as usize;
    let _ = wal.stage(entries(7..=83)).unwrap();
    let _ = wal.commit().unwrap();
    drop(wal);
    medium.corrupt(FILE, |contents| {
        contents[1024..1536].fill(0);
        let flipped = match flip {
            Flip::Payload => contents.windows(PAYLOAD.len()).position(|it| it == PAYLOAD).unwrap(),
            Flip::Padding => torn_at - 1,
        };
        contents[flipped] ^= 1;
    });
    medium
}

fn open(medium: &SimDisk) -> (Wal, Recovery) {
    Wal::open(medium.disk(), options(SEGMENT_BYTES), OpenChecks::default()).unwrap()
}

#[test]
fn acknowledged_entries_survive_the_opening_after_the_one_that_removed_the_torn_tail() {
    let medium = damaged_log(Flip::Payload);
    let (wal, recovery) = open(&medium);
    assert!(matches!(recovery.ending, LogEnd::Torn(_)), "{recovery:?}");
    drop(wal);
    let contents = medium.contents(FILE);
    let (mut wal, recovery) = open(&medium);
    assert_eq!((wal.last().index, recovery.lost), (6, vec![LOST]));
    assert_eq!(recovery.ending, LogEnd::Whole);
    assert!(medium.contents(FILE) == contents, "the second opening changed the file");

    wal.repair(LOST, &PAYLOAD.into()).unwrap();
    let _ = wal.stage(entries(7..=7)).unwrap();
    let _ = wal.commit().unwrap();
    drop(wal);
    let (wal, recovery) = open(&medium);
    assert_eq!(recovery.ending, LogEnd::Whole);
    assert_eq!(wal.read(1, 7, u64::MAX).unwrap(), entries(1..=7).entries);
}

#[test]
fn mending_keeps_the_evidence_only_while_a_payload_is_lost() {
    for flip in [Flip::Payload, Flip::Padding] {
        let medium = damaged_log(flip);
        let inspector = Inspector::open(medium.disk()).unwrap();
        assert!(inspector.mend().unwrap().torn.is_some());
        match (flip, inspector.verify().unwrap()) {
            (Flip::Payload, Health::Damaged(findings)) => assert_eq!(findings.len(), 1),
            (Flip::Padding, Health::Clean) => {}
            other => panic!("{other:?}"),
        }
        drop(inspector);
        assert_eq!(open(&medium).0.last().index, 6, "{flip:?}");
    }
}

#[test]
fn a_power_failure_at_any_step_of_opening_keeps_the_evidence() {
    for (flip, lost) in [(Flip::Payload, vec![LOST]), (Flip::Padding, vec![])] {
        let base = damaged_log(flip);
        let counted = base.fork();
        let before = counted.count(None);
        drop(open(&counted));
        for step in 0..counted.count(None) - before {
            for seed in 0..8 {
                let medium = base.fork();
                medium.inject(step, None, Fault::PowerOff);
                drop(Wal::open(medium.disk(), options(SEGMENT_BYTES), OpenChecks::default()));
                medium.crash(seed);
                let (wal, recovery) = open(&medium);
                let story = format!("{flip:?}, step {step}, seed {seed}");
                assert_eq!((wal.last().index, &recovery.lost), (6, &lost), "{story}");
            }
        }
    }
}
