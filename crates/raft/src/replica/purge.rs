//! Removes from the disk all data that the current state no longer has.
//!
//! A purge seals the log's segment and marks the attachments as stale. Snapshots then let the state
//! machine replace those attachments, and allow the sealed segments to be removed. Each step uses
//! the ordinary mechanisms, at the pace of the periodic check in `reclaim`, so a purge waits for
//! the followers, readers and disk space that they wait for.

use std::io;

use super::Replica;
use super::job::JobKind;
use crate::node::Index;
use crate::storage::state_machine::StateMachine;

/// The progress of a purge.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PurgeStatus {
    /// The current step.
    pub step: PurgeStep,
    /// The size of the attachments that it has yet to remove.
    pub stale_bytes: u64,
}

/// The steps of a purge, in their order.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PurgeStep {
    /// It has not begun, for example because the disk has no space for another segment.
    Starting,
    /// It writes a snapshot.
    Snapshot,
    /// It replaces attachments, or waits for the readers that still use them.
    Attachments,
    /// A follower or another reader still needs old entries, or an old snapshot.
    Log,
    /// It removes the last files.
    Removal,
    /// All is done, except that damaged attachments remain. A new request starts over.
    Damaged,
}

#[derive(Debug, Default)]
pub(super) struct Purge {
    /// A request is served by the next run, because the current one may have passed its data.
    is_requested: bool,
    /// The commit index at the latest request. Entries that still wait for the disk would go to
    /// the next segment and survive the purge, so it begins only when this index is durable.
    committed: Index,
    run: Option<Run>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Run {
    /// The first segment that may stay, and the last entry before it.
    first_segment: u64,
    last_sealed: Index,
    /// The last attempt to write a snapshot began during this run, and has succeeded.
    has_snapshot: bool,
    is_removing: bool,
    /// Damaged attachments remained when the removal began.
    is_partial: bool,
    /// The removal has ended. Only a partial run continues after that.
    has_removed: bool,
}

impl Purge {
    pub(super) fn on_written(&mut self) {
        self.run.iter_mut().for_each(|run| run.has_snapshot = true);
    }

    /// The newest snapshot may still list the attachments that the attempt has replaced.
    pub(super) fn on_not_written(&mut self) {
        self.run.iter_mut().for_each(|run| run.has_snapshot = false);
    }

    /// Restarts a running purge, because the installed files may contain the deleted data again.
    pub(super) fn on_installed(&mut self) {
        self.is_requested |= self.run.take().is_some();
    }

    pub(super) fn on_removed(&mut self, result: &io::Result<()>) {
        let Some(run) = &mut self.run else { return };
        run.has_removed |= std::mem::take(&mut run.is_removing) && result.is_ok();
        self.run.take_if(|run| run.has_removed && !run.is_partial);
    }
}

impl<M: StateMachine> Replica<M> {
    /// Requests that the log, the snapshots and the attachments be replaced with files that have
    /// only the current state and later entries. It needs [`enable_reclaim`](Self::enable_reclaim).
    #[doc(hidden)]
    pub fn purge(&mut self) {
        let purge = &mut self.snapshots.purge;
        (purge.is_requested, purge.committed) = (true, self.node.commit());
    }

    /// The progress of the purge, until all requested ones have finished.
    #[doc(hidden)]
    #[must_use]
    pub fn purge_status(&self) -> Option<PurgeStatus> {
        let Purge { is_requested, run, .. } = &self.snapshots.purge;
        let step = run.map(|run| self.step_of(run));
        let step = step.or(is_requested.then_some(PurgeStep::Starting))?;
        Some(PurgeStatus { step, stale_bytes: self.snapshots.store.attachments().stale_bytes() })
    }

    fn step_of(&self, run: Run) -> PurgeStep {
        let (snapshot, attachments) =
            (self.node.status().snapshot, self.snapshots.store.attachments());
        // Entries that were not committed may have been truncated.
        let is_covered = snapshot >= run.last_sealed.min(self.node.last().index);
        let is_unmarked = attachments.is_purge_requested() && self.working_bytes() > 0;
        if run.has_removed {
            PurgeStep::Damaged
        } else if !run.has_snapshot || !is_covered || is_unmarked {
            PurgeStep::Snapshot
        } else if attachments.has_intact_stale() {
            PurgeStep::Attachments
        } else if !self.log.has_removed_before(run.first_segment) || self.offers_older_snapshot() {
            PurgeStep::Log
        } else {
            PurgeStep::Removal
        }
    }

    fn offers_older_snapshot(&self) -> bool {
        self.node.needed_snapshots().windows(2).any(|pair| pair.first() != pair.last())
    }

    pub(super) fn purge_needs_snapshot(&self) -> bool {
        self.snapshots.purge.run.is_some_and(|run| self.step_of(run) == PurgeStep::Snapshot)
    }

    /// Must not be called while a snapshot is being written, whose state could precede the request.
    pub(super) fn continue_purge(&mut self) {
        let Some(run) = self.snapshots.purge.run else { return self.begin_purge() };
        let is_partial = self.snapshots.store.attachments().stale_bytes() > 0;
        if run.has_removed {
            // Once the damaged attachments are replaced, another run removes their files.
            self.snapshots.purge.is_requested |= !is_partial;
            return self.begin_purge();
        }
        self.node.release_log(run.last_sealed);
        if self.step_of(run) == PurgeStep::Removal && !run.is_removing {
            self.snapshots.purge.run = Some(Run { is_removing: true, is_partial, ..run });
            self.snapshots.jobs.push_back(JobKind::FinishPurge(self.node.needed_snapshots()));
        }
    }

    fn begin_purge(&mut self) {
        let snapshots = &mut self.snapshots;
        let has_space = snapshots.space.has_space() && !self.node.is_nearly_full();
        let is_due =
            snapshots.purge.is_requested && snapshots.purge.committed <= self.node.durable();
        if !is_due || !has_space || self.machine.is_none() {
            return;
        }
        let Some(first_segment) = self.log.seal_segment() else { return };
        let last_sealed = self.node.last().index;
        let run = Run { first_segment, last_sealed, ..Run::default() };
        (snapshots.purge.is_requested, snapshots.purge.run) = (false, Some(run));
        snapshots.store.attachments().request_purge();
        snapshots.reclaim.iter_mut().for_each(|reclaim| reclaim.end_backoff());
    }
}
