//! Decides when a leader discards history to free disk space, and how much.
//!
//! That affects all members and cannot be undone, so a brief shortage must not cause it. A leader
//! that refuses a write for lack of space transfers its leadership within that time. Nothing is
//! discarded that would free too little, as on a disk that another program has filled.

use std::time::Duration;

use super::maintenance::LeaderState;
use crate::config::Compaction;

/// A shortage must last this long. It ends when the disk has had space for as long.
const WAIT: Duration = Duration::from_secs(2);

/// The log regains space whenever a snapshot releases a segment, even if the disk stays full. For
/// this long afterwards, a delete on a disk that is still low counts as one on a nearly full disk.
const AFTERMATH: Duration = Duration::from_secs(120);

/// A compaction frees space only with the next snapshot, which gets this long before another one.
const STEP_INTERVAL: Duration = Duration::from_secs(15);

/// Deletes of this size show that a client wants the space back, whatever the replica estimates.
const DELETED_BYTES_ENOUGH: u64 = 4 << 20;

/// Fewer deletes cannot end the wait early. Writes in flight also reduce the free space.
const URGENT_DELETES_MIN: u64 = 32;

/// What a server sees before a turn.
#[derive(Clone, Copy, Debug, Default)]
struct DiskState {
    /// It has refused a proposal that still does not fit.
    lacks_space: bool,
    is_nearly_full: bool,
    /// The next segment or the next snapshots do not fit.
    is_low: bool,
    /// The space for log entries that delete, and the part of it that others cannot use.
    free_bytes: u64,
    reserved_bytes: u64,
    keys: u64,
    key_bytes: u64,
    history_bytes: u64,
    bytes_worth_freeing: u64,
}

/// What a server remembers of its disk. Followers track it too, because leadership changes often
/// while all disks are full.
#[derive(Debug, Default)]
pub(super) struct DiskShortage {
    disk: DiskState,
    /// When the log last lacked space.
    full_at: Option<Duration>,
    period: Option<Period>,
    /// Whether the last observation belongs to the period.
    is_short: bool,
    next_step_at: Duration,
}

#[derive(Clone, Copy, Debug, Default)]
struct Period {
    began: Duration,
    last_seen: Duration,
    reserved_bytes_max: u64,
    /// The keys that were deleted on a nearly full disk, and that the history still holds.
    deleted_keys: u64,
    deleted_bytes: u64,
}

impl DiskShortage {
    /// Call this before each turn.
    pub(super) fn observe(&mut self, state: &LeaderState<'_>) {
        let LeaderState { node, store, now, is_disk_low: is_low, .. } = *state;
        let (lacks_space, is_nearly_full) = (node.lacks_space(), node.is_nearly_full());
        let (keys, key_bytes) = (store.size().keys, store.key_bytes());
        let mut disk = DiskState {
            lacks_space,
            is_nearly_full,
            is_low,
            keys,
            key_bytes,
            ..DiskState::default()
        };
        if lacks_space || is_nearly_full || is_low {
            disk.free_bytes = node.free_bytes_for_deletes();
            disk.reserved_bytes = disk.free_bytes.saturating_sub(node.free_bytes());
            disk.history_bytes = store.history_size().map_or(0, |size| size.bytes);
            disk.bytes_worth_freeing = state.bytes_worth_freeing;
        }
        self.update(disk, now);
    }

    /// The size to which the history must be compacted now, if it must. The caller compacts it.
    pub(super) fn take_target(&mut self, compaction: Compaction, now: Duration) -> Option<u64> {
        let (disk, period) = (self.disk, self.period.filter(|_| self.is_short)?);
        // Deletes must not use up the space that the compaction itself needs.
        if period.deleted_keys >= URGENT_DELETES_MIN
            && disk.free_bytes < period.reserved_bytes_max / 2
        {
            return Some(0);
        }
        if now.saturating_sub(period.began) < WAIT {
            return None;
        }
        // A new leader may not have refused a write yet.
        let is_blocked =
            disk.lacks_space || period.deleted_keys > 0 && disk.free_bytes == disk.reserved_bytes;
        // The deleted values are in the newest revisions, so freeing them takes the whole history.
        if period.deleted_bytes >= disk.bytes_worth_freeing.clamp(1, DELETED_BYTES_ENOUGH)
            && (is_blocked || compaction != Compaction::Clients)
        {
            return Some(0);
        }
        if !is_blocked || disk.history_bytes < disk.bytes_worth_freeing || now < self.next_step_at {
            return None;
        }
        self.next_step_at = now + STEP_INTERVAL;
        Some(disk.history_bytes.saturating_sub(disk.bytes_worth_freeing.saturating_mul(2)))
    }

    fn update(&mut self, disk: DiskState, now: Duration) {
        let before = std::mem::replace(&mut self.disk, disk);
        let deleted = before.keys.saturating_sub(disk.keys);
        self.period.take_if(|period| now.saturating_sub(period.last_seen) > WAIT);
        if disk.lacks_space || disk.is_nearly_full {
            self.full_at = Some(now);
        }
        let was_full = self.full_at.is_some_and(|at| now.saturating_sub(at) <= AFTERMATH);
        let has_deletes = deleted > 0 || self.period.is_some_and(|it| it.deleted_keys > 0);
        let is_full = disk.is_nearly_full || disk.is_low && was_full && has_deletes;
        self.is_short = disk.lacks_space || is_full;
        if !self.is_short {
            return;
        }
        let period = self.period.get_or_insert(Period { began: now, ..Period::default() });
        period.last_seen = now;
        period.reserved_bytes_max = period.reserved_bytes_max.max(disk.reserved_bytes);
        if disk.history_bytes == 0 {
            period.deleted_keys = 0;
        } else if is_full && deleted > 0 {
            period.deleted_keys += deleted;
            period.deleted_bytes += before.key_bytes.saturating_sub(disk.key_bytes);
        }
        // A compaction has released the deleted values that the history is too small to hold.
        period.deleted_bytes = period.deleted_bytes.min(disk.history_bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WORTH: u64 = 1000;

    /// The seconds at which the history is compacted, each with the size that remains.
    ///
    /// Each letter is the disk during one second: `.` has space, `n` is nearly full, `f` is full,
    /// and `d` is nearly full with a large delete. `t` is the same with a tiny delete, and `b` with
    /// a large delete while no write fits. With `s` and `m`, a single delete or many of them find
    /// most of the reserve used. `l` is low on space but not nearly full, and `e` is the same with
    /// a large delete.
    fn targets(seconds: &str, compaction: Compaction, history_bytes: u64) -> Vec<(u64, u64)> {
        let (mut shortage, mut keys, mut key_bytes) = (DiskShortage::default(), 100, 100 * WORTH);
        let target = |(second, letter): (u64, char)| {
            keys -= if letter == 'm' { 50 } else { u64::from("dtbse".contains(letter)) };
            key_bytes -= if "dbe".contains(letter) { WORTH } else { u64::from(letter == 't') };
            let free_bytes = if "sm".contains(letter) { 40 } else { 100 };
            let disk = DiskState {
                lacks_space: letter == 'f',
                is_nearly_full: !".le".contains(letter),
                is_low: letter != '.',
                free_bytes: free_bytes + u64::from(!"fbsm".contains(letter)),
                reserved_bytes: free_bytes,
                keys,
                key_bytes,
                history_bytes,
                bytes_worth_freeing: WORTH,
            };
            let now = Duration::from_secs(second);
            shortage.update(disk, now);
            Some((second, shortage.take_target(compaction, now)?))
        };
        (0..).zip(seconds.chars()).filter_map(target).collect()
    }

    /// The seconds at which a history that is just worth it is discarded.
    fn discards(seconds: &str) -> Vec<u64> {
        targets(seconds, Compaction::Auto, WORTH).into_iter().map(|(second, _)| second).collect()
    }

    #[test]
    fn only_a_lasting_or_urgent_shortage_discards_the_history() {
        assert_eq!(discards(".df...ff...nnnn"), [0; 0]);
        assert_eq!(discards(".fff."), [3]);
        assert_eq!(discards(".d.n."), [3]);
        assert_eq!(discards("nnnnd"), [4]);
        assert_eq!(discards(".ns"), [0; 0]);
        assert_eq!(discards(".nm"), [2]);
    }

    #[test]
    fn deletes_on_a_low_disk_discard_the_history_only_soon_after_it_was_full() {
        assert_eq!(discards(".dll"), [3]);
        assert_eq!(discards(".flllllell"), [9]);
        assert_eq!(discards(".leell"), [0; 0]);
        assert_eq!(discards(".nllllf"), [0; 0]);
        assert_eq!(discards(&format!("f{}ell", "l".repeat(120))), [0; 0]);
    }

    #[test]
    fn nothing_is_discarded_that_would_free_too_little() {
        assert_eq!(targets("nnntnnnn", Compaction::Auto, 9 * WORTH), []);
        assert_eq!(targets("ffftffff", Compaction::Auto, WORTH - 1), []);
    }

    #[test]
    fn a_shortage_that_ends_within_one_reading_of_the_clock_discards_nothing() {
        let mut shortage = DiskShortage::default();
        let full = DiskState { lacks_space: true, ..DiskState::default() };
        (0..=2).for_each(|second| shortage.update(full, Duration::from_secs(second)));
        shortage.period.as_mut().unwrap().deleted_bytes = WORTH;
        shortage.update(DiskState::default(), WAIT);
        assert_eq!(shortage.take_target(Compaction::Auto, WAIT), None);
    }

    #[test]
    fn refused_writes_cost_the_oldest_history_step_by_step() {
        let steps = targets(&"f".repeat(20), Compaction::Clients, 9 * WORTH);
        assert_eq!(steps, [(2, 7 * WORTH), (17, 7 * WORTH)]);
    }

    #[test]
    fn if_clients_compact_a_delete_discards_history_only_while_no_write_fits() {
        assert_eq!(targets("nnndnn", Compaction::Clients, 9 * WORTH), []);
        assert_eq!(targets("nnnb", Compaction::Clients, 9 * WORTH), [(3, 0)]);
    }
}
