//! Reclaims disk space without waiting for the log to grow.
//!
//! A snapshot is normally due when the log has grown by the size of the previous one, and old files
//! are removed only then. A server whose state has shrunk, and that receives few writes, would keep
//! its largest snapshot and the log around it indefinitely. A periodic check therefore writes a
//! snapshot of a state that has shrunk, and removes the files that followers no longer need.
//! It also writes the snapshots with which a state machine frees or replaces attachments.

use super::Replica;
use super::job::JobKind;
use crate::node::{Index, SnapshotId};
use crate::storage::LogStore;
use crate::storage::state_machine::StateMachine;

/// The most checks between two attempts to write a snapshot that keeps failing.
const BACKOFF_CHECKS_MAX: u32 = 64;

/// The most checks by which a server delays the snapshot of a large state.
const STAGGER_CHECKS_MAX: u64 = 12;

/// Settings for [`Replica::enable_reclaim`].
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReclaimOptions {
    /// The time between two checks.
    pub interval_ticks: u32,
    /// No snapshot is written to free fewer bytes than this.
    pub freed_bytes_min: u64,
    /// A random number that differs between servers.
    pub seed: u64,
}

/// The state of the periodic check.
#[derive(Debug)]
pub(super) struct Reclaim {
    check_in_ticks: u32,
    shrinkage: Shrinkage,
    /// The snapshots that were needed when the others were last removed.
    kept_snapshots: Vec<SnapshotId>,
    requests: Requests,
    /// Consecutive checks at which a nearly full disk had segments that only followers needed.
    held_checks: u32,
}

impl Reclaim {
    pub(super) fn on_written(&mut self) {
        self.requests.is_open = false;
    }

    /// Lets the next wanted snapshot be written without a pause.
    pub(super) fn end_backoff(&mut self) {
        self.requests.backoff_checks = 0;
    }
}

/// A nearly full disk keeps segments for followers during this many checks.
const HELD_CHECKS_MAX: u32 = 3;

/// Paces the snapshots that the state machine [wants](StateMachine::wants_snapshot).
#[derive(Debug, Default)]
struct Requests {
    /// No snapshot was written since the last request.
    is_open: bool,
    /// The size of the attachments at the last attempt.
    attached_bytes: u64,
    waited_checks: u32,
    backoff_checks: u32,
}

impl Requests {
    /// Whether to write a snapshot now. Attempts that change nothing back off exponentially.
    fn is_snapshot_due(&mut self, is_wanted: bool, attached_bytes: u64) -> bool {
        self.is_open |= is_wanted;
        if !self.is_open || self.attached_bytes != attached_bytes {
            self.backoff_checks = 0;
        }
        self.waited_checks = self.waited_checks.saturating_add(1);
        if !self.is_open || self.waited_checks <= self.backoff_checks {
            return false;
        }
        (self.attached_bytes, self.waited_checks) = (attached_bytes, 0);
        self.backoff_checks = (2 * self.backoff_checks).clamp(1, BACKOFF_CHECKS_MAX);
        true
    }
}

/// The sizes that one check compares, in bytes.
#[derive(Clone, Copy, Debug)]
struct Sizes {
    /// An upper bound of a snapshot of the current state.
    state: u64,
    /// The newest snapshot.
    snapshot: u64,
    /// The newest snapshot and the applied entries after it.
    stored: u64,
}

/// Decides when a state has shrunk enough for an early snapshot.
///
/// The state must have halved since its peak. The early snapshots after one peak are therefore
/// smaller in total than the peak, and a state of steady size gets none.
#[derive(Debug)]
struct Shrinkage {
    options: ReclaimOptions,
    /// The largest state since the last early snapshot, or since the disk last held no excess.
    peak_bytes: u64,
    /// The state at the previous check.
    previous_bytes: u64,
    /// Consecutive checks at which a snapshot would have freed enough.
    waited_checks: u32,
    /// The pause before the next attempt, in case the last one has failed.
    backoff_checks: u32,
}

impl Shrinkage {
    fn new(options: ReclaimOptions, state_bytes: u64) -> Self {
        let (peak_bytes, previous_bytes) = (state_bytes, state_bytes);
        Self { options, peak_bytes, previous_bytes, waited_checks: 0, backoff_checks: 0 }
    }

    /// Whether to write a snapshot now.
    fn is_snapshot_due(&mut self, Sizes { state, snapshot, stored }: Sizes) -> bool {
        let excess_from = state.saturating_add(state.max(self.options.freed_bytes_min));
        let previous = std::mem::replace(&mut self.previous_bytes, state);
        self.peak_bytes = match stored >= excess_from {
            true => self.peak_bytes.max(state).max(snapshot),
            false => state,
        };
        if self.peak_bytes < excess_from {
            (self.waited_checks, self.backoff_checks) = (0, 0);
            return false;
        }
        // While the state shrinks quickly, a later snapshot frees more for less work.
        if state < previous - previous / 8 {
            return false;
        }
        self.waited_checks += 1;
        if self.waited_checks <= self.backoff_checks + self.stagger_checks(state) {
            return false;
        }
        // If the snapshot fails, the size of the old one raises the peak again.
        (self.peak_bytes, self.waited_checks) = (state, 0);
        self.backoff_checks = (2 * self.backoff_checks).clamp(1, BACKOFF_CHECKS_MAX);
        true
    }

    /// All members shrink at once, but a majority should not write large snapshots at once.
    fn stagger_checks(&self, state_bytes: u64) -> u32 {
        let most = state_bytes / 4 / self.options.freed_bytes_min.max(1);
        u32::try_from(self.options.seed % (most.min(STAGGER_CHECKS_MAX) + 1)).unwrap_or(0)
    }
}

impl<M: StateMachine> Replica<M> {
    /// Reclaims disk space periodically from now on. Early snapshots need a state machine that
    /// implements [`StateMachine::state_bytes_max`].
    #[doc(hidden)]
    pub fn enable_reclaim(&mut self, options: ReclaimOptions) {
        self.snapshots.reclaim = Some(Reclaim {
            check_in_ticks: options.interval_ticks,
            shrinkage: Shrinkage::new(options, self.state_bytes().unwrap_or(0)),
            kept_snapshots: Vec::new(),
            requests: Requests::default(),
            held_checks: 0,
        });
    }

    fn state_bytes(&self) -> Option<u64> {
        self.machine.as_ref()?.state_bytes_max()
    }

    pub(super) fn tick_reclaim(&mut self) {
        let Some(reclaim) = &mut self.snapshots.reclaim else { return };
        reclaim.check_in_ticks = reclaim.check_in_ticks.saturating_sub(1);
        if reclaim.check_in_ticks > 0 || self.snapshots.space.is_unsettled {
            return;
        }
        reclaim.check_in_ticks = reclaim.shrinkage.options.interval_ticks;
        self.snapshot_if_shrunk();
        self.continue_purge();
        self.snapshot_if_wanted();
        self.release_log();
        self.remove_unneeded_snapshots();
    }

    fn snapshot_if_shrunk(&mut self) {
        let Some(state) = self.state_bytes() else { return };
        let Some(reclaim) = &mut self.snapshots.reclaim else { return };
        let (status, stored) = (self.node.status(), self.node.next_snapshot_bytes());
        let sizes = Sizes { state, snapshot: status.snapshot_bytes, stored };
        if reclaim.shrinkage.is_snapshot_due(sizes) && self.node.applied() > status.snapshot {
            self.node.want_snapshot();
            // Cached entries are scattered across the freed memory, and each one pins a page.
            self.node.evict_applied_entries();
        }
    }

    fn snapshot_if_wanted(&mut self) {
        let is_for_purge = self.purge_needs_snapshot();
        let Some((machine, reclaim)) = self.machine.as_ref().zip(self.snapshots.reclaim.as_mut())
        else {
            return;
        };
        let is_wanted = is_for_purge || machine.wants_snapshot();
        if reclaim.requests.is_snapshot_due(is_wanted, machine.attached_bytes()) {
            self.node.want_snapshot_even_if_unchanged();
        }
    }

    /// Removes the segments before the snapshot and its tail. They remain if a follower needed them
    /// when the snapshot was written, or if the server restarted shortly before that.
    fn release_log(&mut self) {
        let (status, tail_bytes) = (self.node.status(), self.node.tail_bytes());
        // Segments that are smaller than the snapshot are the cheaper way for a follower to catch
        // up.
        if let Some((through, bytes)) = self.log.segments_before(status.snapshot, tail_bytes)
            && bytes >= status.snapshot_bytes
        {
            self.node.release_log(through);
        }
        let is_held = self.release_log_for_space();
        if let Some(reclaim) = &mut self.snapshots.reclaim {
            reclaim.held_checks = if is_held { reclaim.held_checks.saturating_add(1) } else { 0 };
        }
        self.on_disk(LogStore::run_jobs);
    }

    /// A nearly full disk normally keeps no entry that a snapshot covers. But the followers' disks
    /// are probably as full, and then have no room for a second copy of the attachments.
    pub(super) fn spares_followers(&self) -> bool {
        self.node.is_nearly_full()
            && self.snapshots.reclaim.is_some()
            && self.working_bytes() > 0
            && self.node.configuration().members().nth(1).is_some()
    }

    /// Drops only the entries whose segments can be removed, and waits a limited time for the
    /// followers that need them. Returns whether it waits.
    pub(super) fn release_log_for_space(&mut self) -> bool {
        let segments = self.log.segments_before(self.node.status().snapshot, 0);
        let Some((through, _)) = segments.filter(|_| self.spares_followers()) else { return false };
        match self.snapshots.reclaim.as_ref().is_some_and(|it| it.held_checks < HELD_CHECKS_MAX) {
            true => self.node.release_log(through),
            false => self.node.discard_log(through),
        }
        self.node.status().compacted < through
    }

    /// Removes snapshots that a follower has finished fetching, or that a crash has left behind.
    fn remove_unneeded_snapshots(&mut self) {
        // A member that joins after a takeover starts with value files that no snapshot lists yet.
        // They save the download of equal files in the leader's snapshot.
        if self.node.status().last <= Index(1) {
            return;
        }
        self.node.replace_oversized_offers();
        let needed = self.node.needed_snapshots();
        let Some(reclaim) = &mut self.snapshots.reclaim else { return };
        if reclaim.kept_snapshots != needed || self.snapshots.store.attachments().may_have_unused()
        {
            reclaim.kept_snapshots.clone_from(&needed);
            self.snapshots.jobs.push_back(JobKind::RemoveUnneeded(needed));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OPTIONS: ReclaimOptions =
        ReclaimOptions { interval_ticks: 1, freed_bytes_min: 100, seed: 0 };

    /// The checks at which a state of these sizes gets a snapshot, if the log grows by `logged`
    /// bytes before each check.
    fn snapshots(options: ReclaimOptions, logged: u64, states: &[u64]) -> Vec<usize> {
        let mut shrinkage = Shrinkage::new(options, states[0]);
        let (mut snapshot, mut stored) = (states[0], states[0]);
        let is_written = |check: &usize| {
            let state = states[*check];
            stored += logged;
            let is_due = shrinkage.is_snapshot_due(Sizes { state, snapshot, stored });
            if is_due {
                (snapshot, stored) = (state, state);
            }
            is_due
        };
        (0..states.len()).filter(is_written).collect()
    }

    #[test]
    fn a_state_gets_one_snapshot_after_it_has_stopped_shrinking() {
        assert_eq!(snapshots(OPTIONS, 1, &[9000, 4000, 2000, 10, 10, 10, 10, 10]), [4]);
        assert_eq!(snapshots(OPTIONS, 5000, &[10, 4000, 10, 10, 10, 10, 10]), [3]);
    }

    #[test]
    fn a_steady_or_small_state_gets_no_early_snapshot() {
        assert_eq!(snapshots(OPTIONS, 5000, &[9000, 4600, 4600, 9000, 4600, 4600]), [0; 0]);
        assert_eq!(snapshots(OPTIONS, 5000, &[99, 0, 0, 99, 0, 0]), [0; 0]);
    }

    #[test]
    fn the_snapshots_of_a_slowly_shrinking_state_are_smaller_in_total_than_its_peak() {
        let states: Vec<u64> = (0..=1000).rev().map(|step| 100 * step).chain([0, 0]).collect();
        let checks = snapshots(OPTIONS, 1, &states);
        assert!(checks.iter().map(|check| states[*check]).sum::<u64>() < states[0], "{checks:?}");
        assert_eq!(checks.last().map(|check| states[*check]), Some(0));
    }

    #[test]
    fn servers_write_large_snapshots_at_different_times() {
        let states = [[9000].as_slice(), &[4000; 20]].concat();
        let checks =
            [0, 3, 7].map(|seed| snapshots(ReclaimOptions { seed, ..OPTIONS }, 1, &states));
        assert_eq!(checks, [[2], [5], [9]]);
    }

    #[test]
    fn a_snapshot_that_fails_is_retried_after_growing_pauses() {
        let mut shrinkage = Shrinkage::new(OPTIONS, 10);
        let sizes = Sizes { state: 10, snapshot: 9000, stored: 9000 };
        let attempts: Vec<u32> = (0..210).filter(|_| shrinkage.is_snapshot_due(sizes)).collect();
        assert_eq!(attempts, [0, 2, 5, 10, 19, 36, 69, 134, 199]);
    }
}
