//! Watches the disk's space, so that a full disk is noticed while something can still be done. Only
//! a snapshot allows old segments of the log to be removed. So the space for the next one is
//! allocated before it is needed, and where the log finds no space for its next segment a snapshot
//! is written at once.
//!
//! A state machine with attachments writes what a command contains a second time, and the log can
//! be compacted only afterwards. An entry is therefore accepted only if that copy fits too, and the
//! log gets no further segment from the space that is promised in this way.

use std::collections::VecDeque;
use std::io;

use super::Replica;
use super::job::JobKind;
use crate::node::{Append, DeleteReserve, Entry, EntryKind, Index, Message};
use crate::storage::state_machine::StateMachine;

/// What a disk has no space for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpaceShortage {
    /// The next segment of the log.
    Segment {
        /// What it takes.
        bytes: u64,
    },
    /// The next snapshot, or the one after it.
    Snapshot {
        /// What they may take.
        bytes: u64,
    },
}

/// The space on a replica's disk, when it was looked at last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// Bytes that are free.
    pub free: u64,
    /// What does not fit there; `None` if everything does.
    pub shortage: Option<SpaceShortage>,
}

/// Whether a message is an append in which each command makes the state smaller. If `room` is too
/// little for all of it, what follows such commands is left out: the leader sends that again.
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

/// What is remembered between two looks at the disk.
#[derive(Debug, Default)]
pub(super) struct SpaceMonitor {
    look_in_ticks: u32,
    seen: Option<DiskSpace>,
    /// A snapshot is being written, or those before it are still to be removed: what is free then
    /// says nothing.
    pub(super) is_unsettled: bool,
    /// Space is being held by a job.
    is_reserving: bool,
    /// Looks at the disk until the next attempt, after a job has failed to hold space.
    reserve_in_looks: u32,
    /// A job of this process has allocated what is held. The file alone does not prove that: in a
    /// copy of the directory it may take no space.
    was_reserved: bool,
    early: EarlySnapshots,
    /// The disk cannot fill before the next look. Otherwise each turn looks at it.
    is_plentiful: bool,
    /// The size of the snapshot that the newest one has replaced, until it is removed.
    replaced_bytes: u64,
    /// The last index and the size of each append that is not applied completely, and their sum.
    unapplied: VecDeque<(Index, u64)>,
    unapplied_bytes: u64,
    /// The space that a leader lacks before it accepts commands other than deletes.
    missing_bytes: u64,
}

/// When to write a snapshot although the log has not grown by enough for one: it allows segments to
/// be removed from a nearly full disk.
#[derive(Debug, Default)]
struct EarlySnapshots {
    /// What was applied at the last attempt.
    tried_at: Option<Index>,
    wait_looks: u32,
    pause_looks: u32,
}

/// Between two looks at the disk.
const LOOK_EVERY_TICKS: u32 = 10;

/// The log cannot fill this many segments between two looks at the disk.
const SCARCE_SEGMENTS: u64 = 16;

/// Looks between two attempts: at first, and at most. With ordinary heartbeats, a second and a
/// minute.
const PAUSE_LOOKS: std::ops::RangeInclusive<u32> = 10..=640;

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

    /// The snapshots before the newest one are gone.
    pub(super) fn on_pruned(&mut self, reserved: &io::Result<()>) {
        (self.is_unsettled, self.replaced_bytes) = (false, 0);
        self.was_reserved |= reserved.is_ok();
    }

    /// The snapshot could not be written, so the log is as long as before: it is tried again.
    pub(super) fn on_not_written(&mut self) {
        self.is_unsettled = false;
        self.early.tried_at = None;
    }

    pub(super) fn on_reserved(&mut self, result: &io::Result<()>) {
        self.is_reserving = false;
        self.was_reserved = result.is_ok();
        self.reserve_in_looks = match result {
            Ok(()) => 0,
            Err(_) => *PAUSE_LOOKS.end(),
        };
    }
}

impl EarlySnapshots {
    /// Whether to write one now. The next attempt comes only after something was applied, and after
    /// a longer pause each time: a large state must not be written all the time.
    fn is_due(&mut self, applied: Index) -> bool {
        self.wait_looks = self.wait_looks.saturating_sub(1);
        if self.wait_looks > 0 || self.tried_at == Some(applied) {
            return false;
        }
        self.tried_at = Some(applied);
        self.pause_looks = (self.pause_looks * 2).clamp(*PAUSE_LOOKS.start(), *PAUSE_LOOKS.end());
        self.wait_looks = self.pause_looks;
        true
    }
}

impl<M: StateMachine> Replica<M> {
    /// The space on the disk, when it was looked at last; `None` before that.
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

    /// What the next snapshot may take, in bytes. A state can grow by more than its commands take
    /// in the log, so the log is asked only if the state machine does not know.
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

    /// The space beyond that, if it is scarce and the state machine has attachments. It is negative
    /// if more is promised than the disk has.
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

    /// Returns the unpromised space.
    fn limit_log(&mut self) -> Option<i128> {
        let unpromised = self.unpromised_bytes();
        self.log.may_grow = unpromised.is_none_or(|bytes| bytes >= self.log.segment_bytes().into());
        unpromised
    }

    /// Tells the node what the disk can take. Where the next snapshot may not fit, a leader accepts
    /// only commands that make the state smaller: without a snapshot the log could never be
    /// shortened.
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

    /// Looks at the disk now and then.
    pub(super) fn monitor_space(&mut self) {
        let space = &mut self.snapshots.space;
        space.look_in_ticks = space.look_in_ticks.saturating_sub(1);
        if space.look_in_ticks > 0 {
            return;
        }
        space.look_in_ticks = LOOK_EVERY_TICKS;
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
        // Until old snapshots are removed, a lack of space may be over in a moment.
        let was_enough = space.seen.is_none_or(|seen| seen.shortage.is_none());
        let is_passing = space.is_unsettled && was_enough && seen.shortage.is_some();
        if !is_passing {
            space.seen = Some(seen);
        }
        let is_short = space.is_short();
        // A snapshot helps where the log needs space, or where only a new one shows how large the
        // state is.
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

    /// What the disk lacks space for. The next snapshot must fit beside the newest one, and the one
    /// after it beside that: where only the next one does, not even deletes help any more.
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

    /// Has a job hold space for the next snapshot: somewhat more than it needs, so that this is
    /// rarely done. On a nearly full disk hardly more than it needs, so that the rest is left for
    /// the log. Nothing is held while a snapshot is received, which needs the space itself.
    fn reserve_space(&mut self, needed: u64, free: u64, reserved: u64) {
        let segment = self.log.segment_bytes();
        // More than the next snapshot grows by before the next look.
        let ahead = segment / 16;
        let ample = needed.saturating_add((needed / 4).min(2 * segment)).max(ahead);
        let all = free.saturating_add(reserved);
        let is_scarce = all < ample.saturating_add(needed).saturating_add(2 * segment);
        let wanted = if is_scarce { ample.min(needed.saturating_add(ahead)) } else { ample };
        let wanted = wanted.min(all.max(needed));
        let space = &mut self.snapshots.space;
        space.reserve_in_looks = space.reserve_in_looks.saturating_sub(1);
        let most = if is_scarce { ample } else { ample.saturating_mul(2) };
        let is_right = space.was_reserved && (needed..=most).contains(&reserved);
        let is_busy = space.is_reserving
            || self.snapshots.receiver.progress().is_some()
            || self.snapshots.received.is_some();
        if is_right || is_busy || all < wanted || space.reserve_in_looks > 0 {
            return;
        }
        space.is_reserving = true;
        self.snapshots.jobs.push_back(JobKind::ReserveSpace { bytes: wanted });
    }
}
