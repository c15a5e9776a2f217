//! Passes reports to the state machine, and executes its actions.

use raft::bootstrap::{ClusterInfo, ServerAddr};
use raft::node::{Change, Configuration, Incarnation, Index, Member, NodeId};
use raft::replica::Replica;
use raft::storage::{DataDir, SuccessionCause};

use super::{notices, origin, own_address};
use crate::membership::{Action, Cause, Membership, commands_after_rollback};
use crate::server::error::ServeError;
use crate::server::events::Event;
use crate::server::local::LocalMember;
use crate::server::quorum_loss::{FirstRevision, clock_term};
use crate::server::state::Server;
use crate::service::Machine;
use crate::store::Revision;

/// How many revisions are skipped after a rollback if the clock cannot choose the next one.
const GAP_WITHOUT_CLOCK: u64 = 1 << 36;

/// Reports.
impl Server {
    /// The replica has started.
    pub(in crate::server) fn on_log_loaded(&mut self) {
        own_address::choose(&mut self.local, &self.events, &self.failures);
        if self.settings.uses_real_disk() {
            self.local.membership.set_origin(origin::read(&self.settings.state));
        }
        self.on_members_changed();
    }

    pub(in crate::server) fn on_members_changed(&mut self) {
        let action = self.local.with_membership(Membership::on_members_changed);
        action.into_iter().for_each(|action| self.execute(action));
    }

    pub(in crate::server) fn on_removal_committed(&mut self, index: Index) {
        let action = Membership::on_removal_committed(&self.local.own(), index);
        action.into_iter().for_each(|action| self.execute(action));
    }

    /// A peer has sent its member list.
    pub(in crate::server) fn on_reported_members(&mut self, cluster: &ClusterInfo) {
        let Some(index) = cluster.config_index else { return };
        let action = self
            .local
            .with_membership(|it, own| it.on_committed_members(own, &cluster.members, index));
        self.log_obstacle();
        action.into_iter().for_each(|action| self.execute(action));
    }

    /// A peer has seen a later epoch of this server. The report counts only if an administrator has
    /// given that peer an address.
    pub(in crate::server) fn on_rollback_report(&mut self, by: NodeId, text: &str) {
        let Some(address) = address_of(&self.local, by) else { return };
        if self.local.membership.on_accused(&ServerAddr { id: by, address }, text) {
            self.membership_task.wake.notify_one();
        }
    }

    /// A peer has reached this process at the listed address of its member.
    pub(in crate::server) fn on_dialed(&mut self) {
        if self.local.membership.on_dialed() {
            origin::record(&self.settings.state);
        }
    }
}

/// An old log may lack the servers that were added later, so the configuration file counts too.
fn address_of(local: &LocalMember, id: NodeId) -> Option<String> {
    let members = match local.knows_members() {
        true => local.members(),
        false => local.data_dir().and_then(DataDir::initial_cluster).map(|it| &it.configuration),
    };
    let configured = || local.settings.initial_servers.iter().find(|server| server.id == id);
    let address = members.and_then(|it| it.address_of(id)).or_else(|| Some(&configured()?.address));
    address.filter(|_| id != local.me.id).map(str::to_owned)
}

/// Actions.
impl Server {
    /// Executes any action but a probe. If the disk fails, the server stops.
    pub(super) fn execute(&mut self, action: Action) {
        if let Err(error) = self.try_execute(action) {
            self.failures.report(error);
        }
    }

    fn try_execute(&mut self, action: Action) -> Result<(), ServeError> {
        match action {
            Action::Probe(_) => {}
            Action::AddPeer(member, address) => self.peers.add_peer(member, &address),
            Action::Announce => self.peers.connections.reconnect(),
            Action::Reincarnate(cause) => self.reincarnate(cause)?,
            Action::ReportRollback(report) => {
                let text =
                    format!("{report}. This server counts in no quorum until it has rejoined");
                // Warning `rolled-back`: The data directory of this server, or of too many voters,
                // is an older copy.
                self.events.warn("rolled-back", text);
            }
            Action::Retire(report) => {
                if let Some(data_dir) = self.local.data_dir() {
                    return Err(data_dir.mark_rolled_back(&report)?.into());
                }
            }
            Action::MarkAsCopy => origin::mark_as_duplicate(&self.settings.state),
            Action::ForgetPredecessor => {
                self.local.data_dir_mut().map_or(Ok(()), DataDir::forget_previous_incarnation)?;
            }
            Action::SetAside => self.set_damaged_directory_aside()?,
            Action::Replace { member, address, cause } => self.replace(member, address, cause),
            Action::CancelReplacement(learner) => _ = self.change(|it| it.remove_learner(learner)),
            Action::RemoveRecordedStarts => _ = self.change(Replica::remove_recorded_starts),
            Action::Elect(successors, cause) => self.elect(successors, cause),
            Action::RefuseFork(leader) => {
                self.local.replica_mut().into_iter().for_each(|it| it.refuse_fork(leader));
                self.inbox.wake();
            }
            Action::AdoptAddress(address) => {
                own_address::adopt(&mut self.local, address, &self.events, &self.failures);
            }
            Action::Leave => self.membership_task.removed.notify_one(),
        }
        Ok(())
    }

    fn reincarnate(&mut self, cause: SuccessionCause) -> Result<(), ServeError> {
        // A rollback must still make the revision jump if the directory moves afterwards.
        let earlier = self.local.own().predecessor.map(|it| it.cause);
        let cause = earlier.filter(|it| *it == SuccessionCause::Rollback).unwrap_or(cause);
        let incarnation = Incarnation(getrandom::u64()?);
        let from = self.local.own().listed_address().unwrap_or_default().to_owned();
        let Some(running) = self.local.running_mut() else { return Ok(()) };
        running.data_dir_mut().reincarnate(incarnation, cause)?;
        running.driver_mut().replica_mut().reincarnate(incarnation);
        self.local.me.incarnation = incarnation;
        // The new incarnation has run nowhere else.
        self.on_dialed();
        self.peers.close_connections();
        self.inbox.wake();
        self.membership_task.wake.notify_one();
        if cause == SuccessionCause::Move {
            self.events.emit(&Event::Relocated { from, to: self.local.address.clone() });
        }
        Ok(())
    }

    /// Returns whether the replica has begun the change.
    fn change(&mut self, begin: impl FnOnce(&mut Replica<Machine>) -> bool) -> bool {
        let has_begun = self.local.replica_mut().is_some_and(begin);
        if has_begun {
            self.inbox.wake();
        }
        has_begun
    }

    fn replace(&mut self, member: Member, address: String, cause: Cause) {
        let text = notices::replacement(member.id, &address, cause);
        let change = Change::Replace { old: member.id, member, address };
        if self.change(|replica| replica.begin_unreported(&change)) {
            self.meter.on_member_replaced();
            // Warning `member-replaced`: The leader has begun to replace a member by itself.
            self.events.warn("member-replaced", text);
        }
    }

    fn elect(&mut self, successors: Configuration, cause: SuccessionCause) {
        let saved = self.local.store().map_or(0, |store| store.revision().0);
        if cause == SuccessionCause::Rollback
            && !std::mem::replace(&mut self.membership_task.has_reported_loss, true)
        {
            let text = notices::possible_loss(&self.local, &successors);
            self.warnings.warn_of_start("rolled-back", text);
        }
        let Some(replica) = self.local.replica_mut() else { return };
        match cause {
            SuccessionCause::Move => replica.set_replacements(successors),
            SuccessionCause::Rollback => {
                let gap = FirstRevision::Clock(None).gap(saved).unwrap_or(GAP_WITHOUT_CLOCK);
                let commands = commands_after_rollback(Revision(saved + gap));
                replica.set_replacements_after_rollback(successors, clock_term(), commands);
            }
        }
        self.inbox.wake();
    }
}
