//! Decides when a leader discards the history to free disk space.
//!
//! That affects all members and cannot be undone, so a brief shortage must not cause it. A leader
//! that refuses a write for lack of space transfers its leadership within that time.

use std::time::Duration;

use super::maintenance::LeaderState;

/// A shortage must last this long. It ends when the disk has had space for as long.
const WAIT: Duration = Duration::from_secs(2);

/// The log regains space whenever a snapshot releases a segment, even if the disk stays full. For
/// this long afterwards, a delete on a disk that is still low counts as one on a nearly full disk.
const AFTERMATH: Duration = Duration::from_secs(120);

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
    has_history: bool,
}

/// What a server remembers of its disk. Followers track it too, because leadership changes often
/// while all disks are full.
#[derive(Debug, Default)]
pub(super) struct DiskShortage {
    keys_seen: u64,
    /// When the log last lacked space.
    full_at: Option<Duration>,
    period: Option<Period>,
    needs_space: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Period {
    began: Duration,
    last_seen: Duration,
    reserved_bytes_max: u64,
    /// The keys that were deleted on a nearly full disk, and that the history still holds.
    deleted_keys: u64,
}

impl DiskShortage {
    /// Call this before each turn.
    pub(super) fn observe(&mut self, state: &LeaderState<'_>) {
        let LeaderState { node, store, now, is_disk_low: is_low, .. } = *state;
        let (lacks_space, is_nearly_full) = (node.lacks_space(), node.is_nearly_full());
        let keys = store.size().keys;
        let mut disk =
            DiskState { lacks_space, is_nearly_full, is_low, keys, ..DiskState::default() };
        if lacks_space || is_nearly_full || is_low {
            disk.free_bytes = node.free_bytes_for_deletes();
            disk.reserved_bytes = disk.free_bytes.saturating_sub(node.free_bytes());
            disk.has_history = store.history_size().is_some_and(|size| size.bytes > 0);
        }
        self.update(disk, now);
    }

    /// Whether the history must be discarded, so that deletes make the next snapshot smaller.
    pub(super) fn needs_space(&self) -> bool {
        self.needs_space
    }

    fn update(&mut self, disk: DiskState, now: Duration) {
        let deleted = std::mem::replace(&mut self.keys_seen, disk.keys).saturating_sub(disk.keys);
        self.period.take_if(|period| now.saturating_sub(period.last_seen) > WAIT);
        self.needs_space = false;
        if disk.lacks_space || disk.is_nearly_full {
            self.full_at = Some(now);
        }
        let was_full = self.full_at.is_some_and(|at| now.saturating_sub(at) <= AFTERMATH);
        let has_deletes = deleted > 0 || self.period.is_some_and(|it| it.deleted_keys > 0);
        let is_full = disk.is_nearly_full || disk.is_low && was_full && has_deletes;
        if !disk.lacks_space && !is_full {
            return;
        }
        let period = self.period.get_or_insert(Period { began: now, ..Period::default() });
        period.last_seen = now;
        period.reserved_bytes_max = period.reserved_bytes_max.max(disk.reserved_bytes);
        if !disk.has_history {
            period.deleted_keys = 0;
        } else if is_full {
            period.deleted_keys += deleted;
        }
        // Deletes must not use up the space that the compaction itself needs.
        let is_urgent = period.deleted_keys >= URGENT_DELETES_MIN
            && disk.free_bytes < period.reserved_bytes_max / 2;
        self.needs_space = (disk.lacks_space || period.deleted_keys > 0)
            && (is_urgent || now.saturating_sub(period.began) >= WAIT);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds at which the history is discarded. Each letter is the disk during one second:
    /// `.` has space, `n` is nearly full, `f` is full, and `d` is nearly full with a delete. With
    /// `s` and `m`, a single delete or many of them find most of the reserve used. `l` is low on
    /// space but not nearly full, and `e` is the same with a delete.
    fn discards(seconds: &str) -> Vec<u64> {
        let (mut shortage, mut keys) = (DiskShortage::default(), 100);
        let is_discarded = |(second, letter): (u64, char)| {
            keys -= if letter == 'm' { 50 } else { u64::from("dse".contains(letter)) };
            let free_bytes = if "sm".contains(letter) { 40 } else { 100 };
            let disk = DiskState {
                lacks_space: letter == 'f',
                is_nearly_full: !".le".contains(letter),
                is_low: letter != '.',
                free_bytes,
                reserved_bytes: free_bytes,
                keys,
                has_history: true,
            };
            shortage.update(disk, Duration::from_secs(second));
            shortage.needs_space().then_some(second)
        };
        (0..).zip(seconds.chars()).filter_map(is_discarded).collect()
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
}
