//! Decides when a leader discards the history to free disk space.
//!
//! That affects all members and cannot be undone, while the other disks may have space. The leader
//! therefore waits long enough to transfer its leadership, which it does at its first refusal.

use std::time::Duration;

/// The wait, in heartbeat intervals. By default it is twice the longest election timeout.
const WAIT_HEARTBEATS: u32 = 40;

/// What a leader sees before a turn.
#[derive(Clone, Copy, Debug)]
pub(super) struct DiskState {
    /// It has refused a proposal that still does not fit.
    pub(super) lacks_space: bool,
    pub(super) is_nearly_full: bool,
    pub(super) keys: u64,
    pub(super) history_bytes: u64,
}

/// What a leader remembers of its disk, for one term.
#[derive(Debug, Default)]
pub(super) struct DiskShortage {
    keys_seen: u64,
    /// Keys were deleted on a nearly full disk, and the history still holds them.
    must_free_deletes: bool,
    /// When the shortage began, and when it was last seen. A brief pause does not end it.
    period: Option<(Duration, Duration)>,
}

impl DiskShortage {
    /// Whether the history must be discarded, so that deletes make the next snapshot smaller.
    pub(super) fn needs_space(
        &mut self,
        disk: DiskState,
        now: Duration,
        heartbeat: Duration,
    ) -> bool {
        let has_deleted = disk.keys < std::mem::replace(&mut self.keys_seen, disk.keys);
        self.must_free_deletes = disk.is_nearly_full
            && disk.history_bytes > 0
            && (self.must_free_deletes || has_deleted);
        if !disk.lacks_space && !disk.is_nearly_full {
            return false;
        }
        let wait = heartbeat.saturating_mul(WAIT_HEARTBEATS);
        let ongoing = self.period.filter(|(_, last)| now.saturating_sub(*last) <= wait);
        let since = ongoing.map_or(now, |(since, _)| since);
        self.period = Some((since, now));
        (disk.lacks_space || self.must_free_deletes) && now.saturating_sub(since) >= wait
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds at which the history is discarded. Each letter is the disk during one second:
    /// `.` has space, `n` is nearly full, `d` is that with a delete, and `f` is full.
    fn discards(seconds: &str) -> Vec<u64> {
        let (mut shortage, mut keys) = (DiskShortage::default(), 100);
        let is_discarded = |(second, letter): (u64, char)| {
            keys -= u64::from(letter == 'd');
            let (lacks_space, is_nearly_full) = (letter == 'f', letter != '.');
            let disk = DiskState { lacks_space, is_nearly_full, keys, history_bytes: 1 };
            let (now, heartbeat) = (Duration::from_secs(second), Duration::from_millis(50));
            shortage.needs_space(disk, now, heartbeat).then_some(second)
        };
        (0..).zip(seconds.chars()).filter_map(is_discarded).collect()
    }

    #[test]
    fn only_a_lasting_shortage_discards_the_history() {
        assert_eq!(discards(".df...ff...nnnn"), [0; 0]);
        assert_eq!(discards(".fff."), [3]);
        assert_eq!(discards(".f.f."), [3]);
        assert_eq!(discards(".dnn."), [3]);
        assert_eq!(discards("nnnnd"), [4]);
    }
}
