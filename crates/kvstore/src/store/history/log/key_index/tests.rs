//! The index finds what a scan finds, for work that does not grow with the log.

use std::ops::Range;

use bytes::Bytes;
use wal::sim_disk::Random;

use super::*;
use crate::store::{Record, Revision};

fn append(log: &mut ChangeLog, keys: impl Iterator<Item = String>) {
    for key in keys {
        log.push(Record::tombstone(key.as_bytes(), Revision(log.end()), log.end()), None);
    }
}

/// Reads as a watcher does. Returns the changes of `keys`, and the steps that finding them took.
fn read(log: &ChangeLog, keys: &Keys, mut number: u64) -> (Vec<u64>, u64) {
    let (mut found, mut steps) = (Vec::new(), 0);
    while let Some(change) = log.get(number) {
        if keys.contains(change.after.key()) {
            found.push(number);
            number += 1;
            continue;
        }
        let skip = log.skip(number, keys);
        assert!(skip.to > number && skip.steps <= LEVELS as u64 * BUILD_STEPS + 100, "{skip:?}");
        (number, steps) = (skip.to, steps + skip.steps);
    }
    (found, steps)
}

fn random_key(rng: &mut Random) -> String {
    // Some keys are frequent, and most are rare.
    let bound = [10, 300, 20_000][rng.below(3) as usize];
    format!("{:05}", rng.below(bound))
}

fn check_random_readers(log: &ChangeLog, rng: &mut Random) {
    for _ in 0..100 {
        let key = Bytes::from(format!("{:05}", rng.below(20_000)));
        let keys = match rng.below(8) {
            0 => Keys::Range(key, None),
            1 => Keys::Range(random_key(rng).into(), Some(random_key(rng).into())),
            2 | 3 => Keys::Prefix(key.slice(..4)),
            _ => Keys::Key(key),
        };
        let from = log.start() + rng.below(log.end() - log.start()) * rng.below(2);
        let is_match = |number: &u64| keys.contains(log.get(*number).unwrap().after.key());
        let expected = Vec::from_iter((from..log.end()).filter(is_match));
        assert_eq!(read(log, &keys, from).0, expected, "{keys:?} from {from}");
    }
}

#[test]
fn readers_miss_no_change_in_copies_that_diverge_or_are_compacted() {
    let rng = &mut Random::new(1);
    let mut log = ChangeLog::starting_at(7000);
    append(&mut log, (0..13_000).map(|_| random_key(rng)));
    let (older, mut other) = (log.clone(), log.clone());
    for log in [&mut log, &mut other] {
        append(log, (0..6000).map(|_| random_key(rng)));
        check_random_readers(log, rng);
        for start in [8192, 16_384] {
            assert!(log.run(Span { level: 1, start }).unwrap().entries.get().is_some());
        }
    }
    check_random_readers(&older, rng);
    other.remove_below(8192 + 100, |_| {});
    check_random_readers(&other, rng);
    check_random_readers(&log, rng);
}

#[test]
fn the_work_of_resuming_watchers_is_the_sum_of_watchers_and_changes() {
    const CHANGES: u64 = 270_000;
    const WATCHERS: u64 = 2000;
    // Every chunk has keys from all over the key space, and each prefix has two keys.
    let prefix = |number: u64| format!("{:06}/", number * 7919 % (CHANGES / 2));
    let mut log = ChangeLog::starting_at(1);
    append(&mut log, (1..=CHANGES).map(|number| format!("{}{number}", prefix(number))));
    let steps_of = |watchers: Range<u64>| {
        let steps = watchers.map(|watcher| {
            // Each starts at a position of its own, and has its last event near the end.
            let (from, last) = (1 + watcher * 7, CHANGES - watcher * 3);
            let (keys, expected) = match watcher % 2 {
                0 => (Keys::Key(format!("{}{last}", prefix(last)).into()), vec![last]),
                _ => (Keys::Prefix(prefix(last).into()), vec![last - CHANGES / 2, last]),
            };
            let (found, steps) = read(&log, &keys, from);
            assert_eq!(found, expected);
            steps
        });
        steps.sum::<u64>()
    };
    let all = steps_of(0..WATCHERS);
    assert!(all < 12 * CHANGES + 2000 * WATCHERS, "{all}");
    let later = steps_of(0..100) / 100;
    assert!(later < 2000, "{later}");
    // One search passes 131,072 changes, and 15 more lead to the last chunk.
    let absent = read(&log, &Keys::Key("1".into()), 131_072).1;
    assert!(absent <= 16 * (1 + SEARCH_STEPS) + log.end() % CHUNK_CHANGES, "{absent}");
}
