//! Monitors disk space, so that a filling disk is detected while the server can still free space.
//! Old log segments can be removed only after a snapshot. The space for the next snapshot is
//! therefore reserved in advance, and a snapshot is written early when the next segment does not
//! fit.
//!
//! A state machine with attachments writes a second copy of each command's data, and the log can be
//! compacted only afterwards. An entry is therefore accepted only if that copy also fits. The space
//! for these copies and for the next snapshot is called *promised*, and the log does not allocate
//! segments from it.

use std::collections::VecDeque;
use std::io;

use super::Replica;
use super::job::JobKind;
use crate::node::{Append, DeleteReserve, Entry, EntryKind, Index, Message};
use crate::storage::state_machine::StateMachine;

/// The allocation that does not fit on the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpaceShortage {
    /// The next segment of the log.
    Segment {
        /// The size of a segment.
        bytes: u64,
    },
    /// The next snapshot, or the one after it.
    Snapshot {
        /// An upper bound of the space that these snapshots need.
        bytes: u64,
    },
}

/// The space on a replica's disk at the latest check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// The number of free bytes.
    pub free: u64,
    /// The allocation that does not fit, if any.
    pub shortage: Option<SpaceShortage>,
}

/// Returns whether `message` is an append in which every command shrinks the state. If the append
/// exceeds `room` but starts with such commands, it is first truncated to that prefix. The leader
/// sends the remaining entries again.
pub(super) fn gives_space_back<M: StateMachine>(message: &mut Message, room: u64) -> bool {
    let Message::Append { entries, .. } = message else { return false };
    let is_smaller =
        |it: &&Entry| it.kind != EntryKind::Command || M::gives_space_back(&it.payload.bytes);
    let count = entries.iter().take_while(is_smaller).count();
    if count > 0 && entries.bytes() > room {
        entries.truncate(count);
    }
    count == entries.iter().count()
}

/// The state that is kept between disk space checks.
#[derive(Debug, Default)]
pub(super) struct SpaceMonitor {
    check_in_ticks: u32,
    seen: Option<DiskSpace>,
    /// A snapshot is being written, or its predecessors have not been removed yet, so the free
    /// space is temporarily low.
    pub(super) is_unsettled: bool,
    /// A `ReserveSpace` job is in flight.
    is_reserving: bool,
    /// The number of checks until a failed reservation is retried.
    reserve_in_checks: u32,
    /// A job of this process has allocated the reserved space. The size of the file does not prove
    /// that, because the file may be sparse in a copy of the directory.
    was_reserved: bool,
    early: EarlySnapshots,
    /// The disk cannot fill up before the next check. If this is false, every turn reads the free
    /// space.
    is_plentiful: bool,
    /// The size of the snapshot that the newest one has replaced, until it is removed.
    replaced_bytes: u64,
    /// The last index and the size of each append that is not applied completely, and their sum.
    unapplied: VecDeque<(Index, u64)>,
    unapplied_bytes: u64,
    /// The space that a leader lacks before it accepts commands other than deletes.
    missing_bytes: u64,
}

/// Schedules snapshots before the log has grown enough for a regular one, so that segments can be
/// removed from a nearly full disk.
#[derive(Debug, Default)]
struct EarlySnapshots {
    /// The applied index at the last attempt.
    tried_at: Option<Index>,
    wait_checks: u32,
    backoff_checks: u32,
}

/// The interval between disk space checks.
const CHECK_INTERVAL_TICKS: u32 = 10;

/// The log cannot fill this many segments between two checks.
const SCARCE_SEGMENTS: u64 = 16;

/// The initial and the maximum backoff between attempts, in checks. With the default heartbeat
/// interval, these are about a second and a minute.
const BACKOFF_CHECKS: std::ops::RangeInclusive<u32> = 10..=640;

impl SpaceMonitor {
    /// Whether the next snapshot may not fit.
    fn is_short(&self) -> bool {
        let lacking = self.seen.and_then(|seen| seen.shortage);
        matches!(lacking, Some(SpaceShortage::Snapshot { .. }))
    }

    /// Whether the next segment and the next snapshots fit.
    pub(super) fn has_space(&self) -> bool {
        self.seen.is_some_and(|seen| seen.shortage.is_none())
    }

    /// Counts entries until they are applied.
    fn on_append(&mut self, append: &Append) {
        let kept = append.reset.map(|_| Index(0)).or(append.truncate_after);
        while let Some((_, bytes)) =
            self.unapplied.pop_back_if(|(last, _)| kept.is_some_and(|kept| *last > kept))
        {
            self.unapplied_bytes -= bytes;
        }
        if let Some(last) = append.entries.last() {
            self.count_unapplied(last.index, append.entries.bytes());
        }
    }

    pub(super) fn count_unapplied(&mut self, last: Index, bytes: u64) {
        self.unapplied.push_back((last, bytes));
        self.unapplied_bytes += bytes;
    }

    /// The size of the entries after `applied`, or a little more.
    fn bytes_after(&mut self, applied: Index) -> u64 {
        while let Some((_, bytes)) = self.unapplied.pop_front_if(|(last, _)| *last <= applied) {
            self.unapplied_bytes -= bytes;
        }
        self.unapplied_bytes
    }

    /// A new snapshot at `index` has replaced one of this size.
    pub(super) fn on_written(&mut self, index: Index, replaced_bytes: u64) {
        self.replaced_bytes = replaced_bytes;
        // The node forgets a request that it received while it wrote an older state.
        self.early.tried_at.take_if(|requested| *requested > index);
    }

    /// Records that the obsolete snapshots have been removed.
    pub(super) fn on_pruned(&mut self, reserved: &io::Result<()>) {
        (self.is_unsettled, self.replaced_bytes) = (false, 0);
        self.was_reserved |= reserved.is_ok();
    }

    /// Allows another attempt at the same index, because a failed snapshot has freed no segments.
    pub(super) fn on_not_written(&mut self) {
        self.is_unsettled = false;
        self.early.tried_at = None;
    }

    pub(super) fn on_reserved(&mut self, result: &io::Result<()>) {
        self.is_reserving = false;
        self.was_reserved = result.is_ok();
        self.reserve_in_checks = match result {
            Ok(()) => 0,
            Err(_) => *BACKOFF_CHECKS.end(),
        };
    }
}

impl EarlySnapshots {
    /// Whether to write a snapshot now. Another attempt requires a newly applied entry, and backs
    /// off exponentially so that a large state is not rewritten continuously.
    fn is_due(&mut self, applied: Index) -> bool {
        self.wait_checks = self.wait_checks.saturating_sub(1);
        if self.wait_checks > 0 || self.tried_at == Some(applied) {
            return false;
        }
        self.tried_at = Some(applied);
        self.backoff_checks =
            (self.backoff_checks * 2).clamp(*BACKOFF_CHECKS.start(), *BACKOFF_CHECKS.end());
        self.wait_checks = self.backoff_checks;
        true
    }
}

impl<M: StateMachine> Replica<M> {
    /// The disk space at the latest check, or `None` before the first check.
    #[must_use]
    pub fn disk_space(&self) -> Option<DiskSpace> {
        self.snapshots.space.seen
    }

    /// An estimate of how much the state must shrink to make a difference on a full disk.
    #[must_use]
    pub fn bytes_worth_freeing(&self) -> u64 {
        let (space, least) = (&self.snapshots.space, self.log.segment_bytes() / 16);
        let worth = match space.seen {
            // A smaller state shrinks the current snapshot and both of the next ones. A quarter of
            // those makes a difference even if the whole state is small.
            Some(DiskSpace { free, shortage: Some(SpaceShortage::Snapshot { bytes }) }) => {
                (bytes.saturating_sub(free) / 3).max(least.min(bytes / 4))
            }
            _ => least,
        };
        // A smaller state needs both less space and a smaller margin.
        worth.max(space.missing_bytes / 2)
    }

    /// An upper bound of the next snapshot's size, in bytes. A state can grow by more than the size
    /// of its commands, so the estimate from the log is used only if the state machine provides no
    /// bound.
    pub(super) fn next_snapshot_bytes(&self) -> u64 {
        let logged = self.node.next_snapshot_bytes();
        let state = self.machine.as_ref().and_then(StateMachine::state_bytes_max);
        state.map_or(logged, |bytes| self.snapshots.store.file_bytes_max(bytes))
    }

    pub(super) fn working_bytes(&self) -> u64 {
        self.machine.as_ref().map_or(0, M::working_bytes)
    }

    /// The space that the next snapshot and its attachments may need for all entries in the log.
    fn promised_bytes(&mut self) -> u64 {
        let applied = self.machine.as_ref().map_or(self.node.applied(), M::applied);
        let unapplied = self.snapshots.space.bytes_after(applied);
        let attached = if self.working_bytes() > 0 { unapplied } else { 0 };
        self.next_snapshot_bytes().saturating_add(attached)
    }

    /// The available space minus the promised space, which may be negative. Returns `None` if space
    /// is plentiful or the state machine has no attachments.
    fn unpromised_bytes(&mut self) -> Option<i128> {
        if self.snapshots.space.is_plentiful || self.working_bytes() == 0 {
            return None;
        }
        // Other threads turn promised space into files, so the promises are read first.
        let promised = self.promised_bytes().saturating_add(self.log.allocating_bytes());
        let (store, space) = (&self.snapshots.store, &self.snapshots.space);
        let all = store.available_bytes().saturating_add(space.replaced_bytes);
        Some(i128::from(all) - i128::from(promised))
    }

    /// Must precede the write of these entries, which may make the log allocate a segment.
    pub(super) fn promise_space(&mut self, append: &Append) {
        self.snapshots.space.on_append(append);
        self.limit_log();
    }

    /// Lets the log grow only if a segment fits in the unpromised space, and returns that space.
    fn limit_log(&mut self) -> Option<i128> {
        let unpromised = self.unpromised_bytes();
        self.log.may_grow = unpromised.is_none_or(|bytes| bytes >= self.log.segment_bytes().into());
        unpromised
    }

    /// Tells the node how many bytes the log can accept. If the next snapshot may not fit, a leader
    /// accepts only commands that shrink the state, because the log cannot be compacted without a
    /// snapshot.
    pub(super) fn update_free_bytes(&mut self) {
        if self.log.is_removed() {
            return;
        }
        let (balance, segment) = (self.limit_log(), self.log.segment_bytes());
        let unpromised = balance.map(|bytes| u64::try_from(bytes).unwrap_or(0));
        let (room, kept) = self.on_disk(|log| (log.free_bytes(), log.kept()));
        let mut reserve = kept.unwrap_or(DeleteReserve { as_leader: 0, as_follower: 0 });
        self.snapshots.space.missing_bytes = 0;
        if let Some((bytes, balance)) = unpromised.zip(balance) {
            // A leader stops earlier, so that its entries fit on disks that are a little fuller.
            let margin = self.next_snapshot_bytes().min(segment / 2);
            let as_leader = bytes.saturating_sub(margin);
            self.snapshots.space.missing_bytes =
                u64::try_from(i128::from(margin) - balance).unwrap_or(0);
            reserve.as_leader = reserve.as_leader.max(room.saturating_sub(as_leader));
            reserve.as_follower = reserve.as_follower.max(room.saturating_sub(bytes));
        }
        if unpromised.is_some_and(|bytes| bytes < segment + room % segment) {
            // A log that is filled completely allocates a segment, even from the promised space.
            let last = self.log.last_resort_bytes();
            reserve.as_leader = reserve.as_leader.max(3 * last);
            reserve.as_follower = reserve.as_follower.max(2 * last);
        }
        let is_short = self.snapshots.space.is_short();
        if is_short {
            reserve.as_leader = room;
        }
        let is_nearly_full = kept.is_some() || is_short || reserve.as_leader > 0;
        self.node.set_free_bytes_with_reserve(room, is_nearly_full.then_some(reserve));
        // A follower that lags at an election would otherwise accept all entries of the old term.
        if balance.is_some_and(|bytes| -bytes > (self.working_bytes() / 2).into()) {
            self.node.withhold_earlier_terms_reserve();
        }
    }

    /// Checks the disk space periodically, requests an early snapshot if one would help, and
    /// adjusts the reservation.
    pub(super) fn monitor_space(&mut self) {
        let space = &mut self.snapshots.space;
        space.check_in_ticks = space.check_in_ticks.saturating_sub(1);
        if space.check_in_ticks > 0 {
            return;
        }
        space.check_in_ticks = CHECK_INTERVAL_TICKS;
        let needed = self.next_snapshot_bytes();
        let (free, reserved) =
            (self.snapshots.store.free_bytes(), self.snapshots.store.reserved_bytes());
        let seen = self.find_shortage(needed, free, reserved);
        let (promised, least) =
            (self.promised_bytes(), needed.saturating_sub(self.working_bytes()));
        let all = free.saturating_add(reserved);
        let space = &mut self.snapshots.space;
        space.is_plentiful =
            all.saturating_sub(promised) / SCARCE_SEGMENTS >= self.log.segment_bytes();
        // A new shortage may be transient until the old snapshots are removed.
        let was_enough = space.seen.is_none_or(|seen| seen.shortage.is_none());
        let is_transient = space.is_unsettled && was_enough && seen.shortage.is_some();
        if !is_transient {
            space.seen = Some(seen);
        }
        let is_short = space.is_short();
        // A snapshot helps if the log needs space, or if the size of the state is unknown and only
        // a new snapshot can measure it.
        let knows = self.knows_state_bytes();
        if !self.node.is_nearly_full() && (knows || !is_short) {
            self.snapshots.space.early = EarlySnapshots::default();
        } else if (!knows || all >= least) && self.snapshots.space.early.is_due(self.node.applied())
        {
            self.node.want_snapshot();
        }
        if !self.snapshots.space.is_unsettled {
            self.reserve_space(promised.min(all).max(least), free, reserved);
        }
    }

    /// Determines which allocation does not fit. There must be space for the next snapshot while
    /// the newest one exists, and then for the one after it while the next one exists. Otherwise
    /// even deletes could not free space, because they take effect only through another snapshot.
    fn find_shortage(&self, needed: u64, free: u64, reserved: u64) -> DiskSpace {
        let newest = self.node.status().snapshot_bytes;
        let once = self.working_bytes() + self.machine.as_ref().map_or(0, M::unattached_bytes);
        let snapshots = match self.knows_state_bytes() {
            true => needed.saturating_add(needed.saturating_sub(once + newest)),
            false => needed,
        };
        let (all, segment) = (free.saturating_add(reserved), self.log.segment_bytes());
        if all < snapshots {
            DiskSpace { free: all, shortage: Some(SpaceShortage::Snapshot { bytes: snapshots }) }
        } else if free < segment {
            DiskSpace { free, shortage: Some(SpaceShortage::Segment { bytes: segment }) }
        } else {
            DiskSpace { free, shortage: None }
        }
    }

    fn knows_state_bytes(&self) -> bool {
        self.machine.as_ref().is_some_and(|machine| machine.state_bytes_max().is_some())
    }

    /// Queues a job that reserves space for the next snapshot. The reservation includes headroom so
    /// that it is rarely resized, but only a little on a nearly full disk, where the log needs the
    /// rest. Nothing is reserved while a snapshot is being received, because that snapshot needs
    /// the space.
    fn reserve_space(&mut self, needed: u64, free: u64, reserved: u64) {
        let segment = self.log.segment_bytes();
        // This exceeds the growth of the next snapshot between two checks.
        let ahead = segment / 16;
        let ample = needed.saturating_add((needed / 4).min(2 * segment)).max(ahead);
        let all = free.saturating_add(reserved);
        let is_scarce = all < ample.saturating_add(needed).saturating_add(2 * segment);
        let wanted = if is_scarce { ample.min(needed.saturating_add(ahead)) } else { ample };
        let wanted = wanted.min(all.max(needed));
        let space = &mut self.snapshots.space;
        space.reserve_in_checks = space.reserve_in_checks.saturating_sub(1);
        let most = if is_scarce { ample } else { ample.saturating_mul(2) };
        let is_adequate = space.was_reserved && (needed..=most).contains(&reserved);
        let is_busy = space.is_reserving
            || self.snapshots.receiver.progress().is_some()
            || self.snapshots.received.is_some();
        if is_adequate || is_busy || all < wanted || space.reserve_in_checks > 0 {
            return;
        }
        space.is_reserving = true;
        self.snapshots.jobs.push_back(JobKind::ReserveSpace { bytes: wanted });
    }
}
