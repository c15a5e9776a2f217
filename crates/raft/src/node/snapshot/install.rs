//! How a snapshot of another server replaces state machine and log (dissertation 5.3).
//!
//! Why that is safe, whoever sent the snapshot: it covers a *committed* prefix of the log, and
//! every later leader holds the entry at its position (leader completeness). So it may replace
//! whatever this server has not committed. If the own log holds that very entry, everything up to
//! it is the same (log matching), and the entries behind it stay. If it does not, nothing in it
//! beyond the commit index can ever be committed, and all of it goes, also what lies *behind* the
//! position (hashicorp/raft#697).

use crate::node::actions::SnapshotOffer;
use crate::node::events::Event;
use crate::node::membership::Configuration;
use crate::node::message::Message;
use crate::node::role::Role;
use crate::node::types::{Index, Member, Position, SnapshotId, Ticket};
use crate::node::{FetchPurpose, Node};

/// What becomes of a received snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SnapshotDecision {
    /// It takes the place of state machine and log; see [`Actions::install`](crate::node::Actions).
    Install,
    /// It is not needed (any more), and may be removed.
    Discard,
}

/// A received snapshot on its way into the log. Its ticket is that of the append that makes the
/// log begin behind it.
#[derive(Clone, Debug)]
pub(in crate::node) struct Installing {
    snapshot: SnapshotId,
    configuration: Configuration,
    step: InstallStep,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum InstallStep {
    /// The append that resets the log is not handed out yet.
    Queued,
    /// The append with this ticket resets the log.
    Writing(Ticket),
    /// It is durable. The owner is to exchange the state machine.
    Durable,
    /// The owner was asked to.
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

    /// Everything that decides what comes next. Tickets are names.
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
    /// Whether only a snapshot of another server helps this one: its state machine is missing, or
    /// no member has the entry that it would apply next.
    fn needs_snapshot(&self) -> bool {
        let is_stuck = |wanted: Index| self.applying < wanted;
        self.snapshots.state_machine_is_missing()
            || self.repair.snapshot_wanted().is_some_and(is_stuck)
    }

    /// Where the log begins that it goes on with.
    fn snapshot_needed_at(&self) -> Index {
        let start = self.log.start().index;
        self.repair.snapshot_wanted().map_or(start, |wanted| wanted.max(start))
    }

    /// Whether a snapshot at `position` would bring this server on. One that contradicts what is
    /// committed here came from no correct server.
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

    /// The leader has a snapshot for this server.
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
            // The leader holds the same up to there.
            self.accept(from, self.commit, self.commit);
        } else {
            // So all up to it is the same, and committed, since there is a snapshot of it.
            self.accept(from, position.index, position.index);
        }
    }

    /// A server that cannot go on without a snapshot asks its leader for one, once a heartbeat.
    pub(in crate::node) fn tick_snapshots(&mut self) {
        if !self.needs_snapshot() || self.snapshots.is_installing() {
            if self.repair.snapshot_wanted().is_some() {
                // What is damaged was applied before: an own one does.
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

    /// A complete snapshot was received, and is durable under its name. The state machine that it
    /// holds is ready to replace the present one.
    pub fn on_snapshot_received(
        &mut self,
        snapshot: SnapshotId,
        configuration: Configuration,
    ) -> SnapshotDecision {
        // A leader holds everything that is committed, also what it does not know to be.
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

    /// The position that the log is to be reset to, once nothing of the old log is still to be
    /// written. `None` inside: the log goes on behind the snapshot, and stays.
    pub(in crate::node) fn install_to_write(&self) -> Option<Option<Position>> {
        let installing = self.snapshots.installing.as_ref()?;
        let position = installing.snapshot.position;
        let reset = (!self.log.holds(position)).then_some(position);
        (installing.step == InstallStep::Queued).then_some(reset)
    }

    /// The append that carries the reset was handed out.
    pub(in crate::node) fn on_install_handed_out(&mut self, ticket: Ticket) {
        if let Some(installing) = &mut self.snapshots.installing {
            installing.step = InstallStep::Writing(ticket);
        }
    }

    /// An append is durable; it may be the one that an install waits for.
    pub(in crate::node) fn on_install_durable(&mut self, ticket: Ticket) {
        if let Some(installing) = &mut self.snapshots.installing
            && installing.step == InstallStep::Writing(ticket)
        {
            installing.step = InstallStep::Durable;
        }
    }

    /// The snapshot whose state machine the owner is to put in the place of the present one. Not
    /// before the present one has applied what it was given.
    pub(in crate::node) fn take_install(&mut self) -> Option<SnapshotId> {
        let idle = self.applying == self.applied;
        let installing = self.snapshots.installing.as_mut()?;
        if installing.step != InstallStep::Durable || !idle {
            return None;
        }
        installing.step = InstallStep::HandedOut;
        Some(installing.snapshot)
    }

    /// The owner has exchanged the state machine for the one of the snapshot that
    /// [`Actions::install`](crate::node::Actions) named: snapshot, log, applied and committed move
    /// in this one step, and the leader is told.
    ///
    /// # Panics
    /// It named none.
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
            // One that joins may get a snapshot from before it was listed.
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
