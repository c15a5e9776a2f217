//! How a snapshot from another server replaces the state machine and the log (dissertation 5.1,
//! Raft paper section 7).
//!
//! # Safety
//!
//! A snapshot covers a *committed* prefix of the log, so the following holds whichever server sent
//! it. There are two cases:
//!
//! - The local log contains the snapshot's last entry. By the Log Matching Property, the log equals
//!   the snapshot's history up to that entry. The entries after it may have been acknowledged to a
//!   leader, so they are kept.
//! - The local log does not contain that entry. Then the whole log is discarded. Any committed
//!   entry up to the snapshot's index is in the snapshot. Any entry *after* that index follows an
//!   entry that conflicts with a committed one, so it can never be committed and must be discarded
//!   too (hashicorp/raft#697).
//!
//! # Steps
//!
//! 1. The owner makes the snapshot file durable and calls `on_snapshot_received`.
//! 2. The node issues an append that resets the log, if necessary, and waits until it is durable.
//! 3. When the state machine is idle, the owner replaces it.
//! 4. `on_snapshot_installed` updates the node and acknowledges the snapshot to the leader.
//!
//! The snapshot is durable before the log is reset, so a crash never loses both. The leader
//! receives no acknowledgement until both are durable.

use crate::node::actions::SnapshotOffer;
use crate::node::events::Event;
use crate::node::membership::Configuration;
use crate::node::message::Message;
use crate::node::role::Role;
use crate::node::types::{Index, Member, Position, SnapshotId, Ticket};
use crate::node::{FetchPurpose, Node};

/// The node's decision about a received snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SnapshotDecision {
    /// The snapshot replaces the state machine and the log; see
    /// [`Actions::install`](crate::node::Actions).
    Install,
    /// The snapshot is not needed and may be removed.
    Discard,
}

/// A received snapshot whose installation is in progress.
#[derive(Clone, Debug)]
pub(in crate::node) struct Installing {
    snapshot: SnapshotId,
    configuration: Configuration,
    step: InstallStep,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum InstallStep {
    /// The append that resets the log has not been issued yet.
    Queued,
    /// The append with this ticket resets the log.
    Writing(Ticket),
    /// That append is durable, so the state machine can be replaced.
    Durable,
    /// The owner was told to replace the state machine.
    HandedOut,
}

impl PartialEq for Installing {
    fn eq(&self, other: &Self) -> bool {
        self.comparable() == other.comparable()
    }
}

impl Eq for Installing {}

impl std::hash::Hash for Installing {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.comparable().hash(state);
    }
}

impl Installing {
    pub(in crate::node) fn snapshot(&self) -> SnapshotId {
        self.snapshot
    }

    /// The fields that determine future behavior. A ticket only identifies an append, so its value
    /// is ignored.
    fn comparable(&self) -> impl std::hash::Hash + Eq + '_ {
        let step = match self.step {
            InstallStep::Queued => 0,
            InstallStep::Writing(_) => 1,
            InstallStep::Durable => 2,
            InstallStep::HandedOut => 3,
        };
        (self.snapshot, &self.configuration, step)
    }
}

impl Node {
    /// Whether this server needs a snapshot from another server to make progress: its state machine
    /// is missing, or it has yet to apply a corrupt entry that no member can supply.
    fn needs_snapshot(&self) -> bool {
        let is_stuck = |wanted: Index| self.applying < wanted;
        self.snapshots.state_machine_is_missing()
            || self.repair.snapshot_wanted().is_some_and(is_stuck)
    }

    /// The lowest index of a snapshot from which this server can resume applying its log.
    fn snapshot_needed_at(&self) -> Index {
        let start = self.log.start().index;
        self.repair.snapshot_wanted().map_or(start, |wanted| wanted.max(start))
    }

    /// Whether installing a snapshot at `position` would let this server make progress. A snapshot
    /// that contradicts a committed entry cannot come from a correct server and is never useful.
    pub(crate) fn is_of_use(&self, position: Position) -> bool {
        if self.forked_leader.is_some() {
            return false;
        }
        let holds = self.log.holds(position);
        let is_ahead = position.index > self.commit && !holds;
        is_ahead || holds && self.needs_snapshot() && position.index >= self.snapshot_needed_at()
    }

    /// Whether a snapshot that is received now would replace the whole log.
    pub(crate) fn would_reset_log(&self, position: Position) -> bool {
        let is_free = !self.snapshots.is_installing() && !matches!(self.role, Role::Leader(_));
        is_free && self.is_of_use(position) && !self.log.holds(position)
    }

    /// Handles the leader's offer of a snapshot. If the log already covers the snapshot, the
    /// follower acknowledges that prefix instead, and the leader resumes sending entries.
    pub(in crate::node) fn on_snapshot_offer(&mut self, from: Member, snapshot: SnapshotId) {
        self.follow(Some(from));
        if self.snapshots.is_installing() {
            return;
        }
        let position = snapshot.position;
        if position.index <= self.last_committed().index && self.differs_at(position) {
            self.refuse_fork(from);
        } else if self.is_of_use(position) {
            self.snapshots.offered = Some(SnapshotOffer { from, snapshot });
        } else if position.index <= self.commit {
            // The leader's log contains every committed entry (Leader Completeness), so the two
            // logs match up to the commit index.
            self.accept(from, self.commit, self.commit);
        } else {
            // The log contains the snapshot's last entry, so the two logs match up to it (Log
            // Matching). That entry is committed, because a snapshot covers it.
            self.accept(from, position.index, position.index);
        }
    }

    /// Requests a snapshot from the leader once per heartbeat interval, while this server cannot
    /// make progress without one.
    pub(in crate::node) fn tick_snapshots(&mut self) {
        if !self.needs_snapshot() || self.snapshots.is_installing() {
            if self.repair.snapshot_wanted().is_some() {
                // The corrupt entry was already applied, so a local snapshot can cover it.
                self.snapshots.wanted = true;
            }
            return;
        }
        self.snapshots.asked_ticks += 1;
        if self.snapshots.asked_ticks < self.config.heartbeat_ticks {
            return;
        }
        let Role::Follower(follower) = &self.role else { return };
        let Some(leader) = follower.leader else { return };
        self.snapshots.asked_ticks = 0;
        let after = self.snapshot_needed_at();
        self.send(leader, Message::SnapshotRequest { after });
    }

    /// Decides whether to install a received snapshot. The snapshot must be complete and durable
    /// under its final name, and its state machine must be ready to replace the current one.
    pub fn on_snapshot_received(
        &mut self,
        snapshot: SnapshotId,
        configuration: Configuration,
    ) -> SnapshotDecision {
        // A leader has every committed entry, including those that it does not yet know to be
        // committed (Leader Completeness), and it must never discard entries of its own log.
        let leads = matches!(self.role, Role::Leader(_));
        if self.snapshots.is_installing() || leads || !self.is_of_use(snapshot.position) {
            return SnapshotDecision::Discard;
        }
        if !matches!(self.role, Role::Follower(_)) {
            self.follow(None);
        }
        let step = InstallStep::Queued;
        self.snapshots.installing = Some(Installing { snapshot, configuration, step });
        self.assert_invariants();
        SnapshotDecision::Install
    }

    /// The log write that an installation still has to issue, if any. `Some(Some(position))` resets
    /// the log to `position`. `Some(None)` keeps the log, because it contains the snapshot's last
    /// entry.
    pub(in crate::node) fn install_to_write(&self) -> Option<Option<Position>> {
        let installing = self.snapshots.installing.as_ref()?;
        let position = installing.snapshot.position;
        let reset = (!self.log.holds(position)).then_some(position);
        (installing.step == InstallStep::Queued).then_some(reset)
    }

    /// Records that the append that resets the log was issued.
    pub(in crate::node) fn on_install_handed_out(&mut self, ticket: Ticket) {
        if let Some(installing) = &mut self.snapshots.installing {
            installing.step = InstallStep::Writing(ticket);
        }
    }

    /// Advances the installation if it was waiting for the append with this ticket.
    pub(in crate::node) fn on_install_durable(&mut self, ticket: Ticket) {
        if let Some(installing) = &mut self.snapshots.installing
            && installing.step == InstallStep::Writing(ticket)
        {
            installing.step = InstallStep::Durable;
        }
    }

    /// The snapshot whose state machine the owner must now swap in. This waits until the log write
    /// is durable and the current state machine has applied every entry that it was given.
    pub(in crate::node) fn take_install(&mut self) -> Option<SnapshotId> {
        let idle = self.applying == self.applied;
        let installing = self.snapshots.installing.as_mut()?;
        if installing.step != InstallStep::Durable || !idle {
            return None;
        }
        installing.step = InstallStep::HandedOut;
        Some(installing.snapshot)
    }

    /// Reports that the owner has swapped in the state machine of the snapshot that
    /// [`Actions::install`](crate::node::Actions) named. The newest snapshot, the log, the applied
    /// index and the commit index change in this one step, and the node acknowledges the snapshot
    /// to its leader.
    ///
    /// # Panics
    /// The node has not requested an installation.
    pub fn on_snapshot_installed(&mut self) {
        let installing = self.snapshots.installing.take();
        let handed_out = installing.filter(|installing| installing.step == InstallStep::HandedOut);
        assert!(
            handed_out.is_some(),
            "a state machine is exchanged only when the node asks for it"
        );
        let Some(Installing { snapshot, configuration, .. }) = handed_out else { return };
        let position = snapshot.position;
        let (members_before, news_from) = (self.configuration().clone(), self.commit.next());
        if self.log.holds(position) {
            self.membership.rebase(position.index, configuration);
        } else {
            self.repair.drop_through(self.log.last().index);
            self.log.reset(position);
            self.membership.reset(position.index, configuration);
            self.durability.on_reset(position.index);
        }
        self.end_orphans_in_snapshot(position.index);
        self.snapshots.on_installed(snapshot, &self.config);
        self.compact_corrupt_entries();
        self.commit = self.commit.max(position.index);
        (self.applying, self.applied) = (position.index, position.index);
        self.fetched.clear();
        self.fetching.retain(|_, purpose| *purpose != FetchPurpose::Apply);
        self.events.push(Event::SnapshotInstalled { index: position.index });
        self.report_members_if_changed(&members_before);
        if members_before.contains(self.config.me) {
            // A joining server may receive a snapshot from before it was added. Only a server that
            // was a member can have been removed.
            self.report_removal(news_from);
        }
        if let Role::Follower(follower) = &mut self.role {
            follower.verified = follower.verified.max(position.index);
            if let Some(leader) = follower.leader {
                self.send_when_durable(leader, Message::AppendAccepted { matched: position.index });
            }
        }
        self.assert_invariants();
    }
}
