//! Watching and freeing a history with many or large changes.

use super::*;
use crate::inline::InlineWatch;
use crate::store::watch::{WatchBuffer, WatchFilter};

fn with_history() -> Log {
    let mut log = Log::new(StoreLimits::default());
    act(&mut log, &Action::RaiseLevel(FeatureLevel::SUPPORTED));
    log
}

fn act(log: &mut Log, action: &Action) {
    log.store.apply(log.next, &action.to_bytes(None)).unwrap();
    log.next += 1;
}

/// The keys that a watcher receives from a revision on, and how many pages that takes.
fn watch(log: &Log, keys: Keys, from: Revision) -> (Vec<Bytes>, u32) {
    let filter = WatchFilter { keys, puts: true, deletes: true, previous: false };
    let view = log.store.view();
    let reader = view.watch_reader(view.revision());
    let (mut buffer, mut found, mut pages) = (WatchBuffer::new(from), Vec::new(), 0);
    while buffer.position() < reader.end() {
        buffer.push(reader.page(&filter, buffer.position(), PageBudget::default()).unwrap());
        pages += 1;
        assert!(pages < 1000, "the watcher does not reach the end of the history");
        while let Some((_, events)) = buffer.pop_revision() {
            found.extend(events.map(|event| event.version.key));
        }
    }
    (found, pages)
}

#[test]
fn a_watcher_skips_the_parts_of_a_large_delete_that_have_none_of_its_keys() {
    let mut log = with_history();
    let keys: Vec<Bytes> = (0..20_000).map(|number| format!("b/{number:05}").into()).collect();
    for key in &keys {
        log.set(str::from_utf8(key).unwrap(), "");
    }
    let deleted = log.apply(None, delete_prefix("b/")).revision;
    assert!(watch(&log, Keys::Key("first".into()), deleted).0.is_empty());
    assert_eq!(watch(&log, Keys::Key("other".into()), deleted), (vec![], 1));
    assert_eq!(watch(&log, Keys::Prefix("b/".into()), deleted).0, keys);
    // Among so many neighbours are the first and the last key of a chunk.
    for at in 1000..1520 {
        let (key, next) = (keys[at].clone(), keys[at + 1].clone());
        for selection in [Keys::Prefix(key.clone()), Keys::Range(key.clone(), Some(next))] {
            assert_eq!(watch(&log, selection, deleted), (vec![key.clone()], 1));
        }
    }
}

#[test]
fn a_watcher_that_resumes_among_interleaved_keys_needs_one_page() {
    let mut log = with_history();
    let key = |number: u64| format!("{:04}/{number}", number * 7919 % 5000);
    let revisions = Vec::from_iter((0..30_000).map(|number| log.set(&key(number), "").revision));
    let (view, mut pages) = (log.store.view(), 0);
    for watcher in 0..400 {
        let (first, last) = (watcher * 13, 29_999 - watcher * 11);
        let (keys, period) = match watcher % 2 {
            0 => (Keys::Key(key(last).into()), 30_000),
            _ => (Keys::Prefix(key(last)[..5].to_owned().into()), 5000),
        };
        let expected = (first..=last).rev().step_by(period).map(|it| Bytes::from(key(it)));
        let expected = Vec::from_iter(Vec::from_iter(expected).into_iter().rev());
        let (found, long_poll_pages) = watch(&log, keys.clone(), revisions[first as usize]);
        assert_eq!(found, expected);
        pages += long_poll_pages;

        let filter = WatchFilter { keys, puts: true, deletes: true, previous: true };
        let from = HistoryPosition::start_of(revisions[first as usize]);
        let page = view.select_revisions(&filter, (from, view.revision())).unwrap();
        assert!(page.next.revision > view.revision());
        assert_eq!(page.join(&LoadedValues::default()).unwrap().events().count(), expected.len());
    }
    assert!(pages < 400 + 10, "{pages}");
}

#[test]
fn a_compaction_frees_a_bounded_number_of_bytes_and_writes_keep_up() {
    let (mut log, value) = (with_history(), "x".repeat(1 << 20));
    for _ in 0..40 {
        log.set("large", &value);
    }
    let unfreed = |log: &Log| log.store.history_size().unwrap().unfreed;
    let current = log.store.revision();
    act(&mut log, &Action::CompactThrough(current));
    assert!((20..40).contains(&unfreed(&log)), "{}", unfreed(&log));
    for _ in 0..12 {
        log.set("large", &value);
    }
    assert_eq!(unfreed(&log), 0);
}
