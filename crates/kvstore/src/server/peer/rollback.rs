//! What a server does when a peer reports that its data directory is an older copy, and what the
//! others then do. [`RejoinStep`] has the rules.

use std::collections::BTreeSet;
use std::time::Duration;

use raft::bootstrap::ServerAddr;
use raft::node::{Configuration, NodeId};
use raft::storage::DataDir;
use tokio::time::Instant;

use super::relocate::{Reincarnation, reincarnate};
use super::relocation::Listing;
use crate::peer_identity::RejoinStep;
use crate::server::error::ServeError;
use crate::server::local::LocalMember;
use crate::server::quorum_loss::{FirstRevision, clock_term};
use crate::server::state::Server;
use crate::store::Revision;

/// How long a leader may take to find this server, before the server decides that there is none.
const SILENT_MIN: Duration = Duration::from_secs(5);

/// If the unanimous election takes longer, some log may list one of the new incarnations already.
const ELECTION_MAX: Duration = Duration::from_secs(20);

/// How many revisions are skipped if the clock cannot choose the next one.
const GAP_WITHOUT_CLOCK: u64 = 1 << 36;

/// The servers that may say of this one that it runs on an older copy.
fn reporters(local: &LocalMember) -> BTreeSet<ServerAddr> {
    let created_with = local.data_dir().and_then(DataDir::initial_cluster);
    let members = match local.knows_members() {
        true => local.members(),
        false => created_with.map(|cluster| &cluster.configuration),
    };
    let listed = |members: &Configuration| {
        let others = members.addresses().filter(|(member, _)| *member != local.me);
        others.map(|(member, at)| ServerAddr { id: member.id, address: at.to_string() }).collect()
    };
    let initial_servers = || {
        let initial_servers = local.settings.initial_servers.iter();
        initial_servers.filter(|server| server.id != local.me.id).cloned().collect()
    };
    members.map_or_else(initial_servers, listed)
}

fn names(ids: impl IntoIterator<Item = NodeId>) -> String {
    Vec::from_iter(ids.into_iter().map(|id| id.to_string())).join(", ")
}

impl Server {
    /// A peer has seen a later start of this server.
    pub(super) fn on_rollback_report(&mut self, by: &ServerAddr, text: &str) {
        if !reporters(&self.local).contains(by) || self.rollback.is_reported {
            return;
        }
        self.rollback.is_reported = true;
        let report = format!("{} reports: {text}", by.id);
        // A directory at another address is most likely a copy whose original still runs.
        if !self.local.knows_members() || Listing::has_moved(&self.local) {
            let marked = self.local.data_dir().map(|it| it.mark_rolled_back(&report));
            marked.into_iter().for_each(|it| self.failures.report(it.unwrap_or_else(|e| e).into()));
            return;
        }
        let Server { local, peers, inbox, .. } = self;
        if let Err(error) = reincarnate(local, peers, inbox, Reincarnation::Rollback) {
            return self.failures.report(error);
        }
        let text = format!("{report}. This server counts in no quorum until it has rejoined");
        // Warning `rolled-back`: The data directory of this server, or of too many voters, is an
        // older copy.
        self.events.warn("rolled-back", text);
    }

    /// Takes the next step for the members that were rolled back, if there are any.
    pub(super) fn continue_rejoin(&mut self) -> Result<(), ServeError> {
        if let Some(voters) = self.relocation.rolled_back_voters.take() {
            self.elect_after_rollback(voters);
            return Ok(());
        }
        let Server { local, peers, rollback, .. } = self;
        let is_successor = local.awaits_replacement() && !Listing::has_moved(local);
        let applicants = peers.join_requests().map(|request| request.member);
        let applicants = Vec::from_iter(applicants.chain(is_successor.then_some(local.me)));
        let may_act = local.as_leader().is_some() || local.leaderless_since.elapsed() > SILENT_MIN;
        let step = local.identity().rejoin_step(&peers.known, &applicants).filter(|_| may_act);
        let electing_since = rollback.electing_since.take();
        let earlier_obstacle = rollback.obstacle.take();
        match step {
            None => {}
            Some(RejoinStep::Replace(member)) => {
                let has_begun =
                    local.replica_mut().is_some_and(|it| it.replace_incarnation(member));
                if has_begun {
                    self.inbox.wake();
                }
            }
            Some(RejoinStep::Reincarnate) => {
                reincarnate(local, peers, &self.inbox, Reincarnation::Rollback)?
            }
            Some(RejoinStep::Alone) => {
                let text = "the data directory of the only voter was rolled back; put back its \
                            latest directory, or see `kvctl help recovery`";
                rollback.obstacle = Some(text.to_owned());
            }
            Some(RejoinStep::Await(ids)) => {
                rollback.obstacle = Some(format!(
                    "too many data directories were rolled back for a quorum, and the cluster \
                     continues only with all voters; start {} at the listed address, \
                     or see `kvctl help recovery`",
                    names(ids)
                ));
            }
            Some(RejoinStep::Held(ids)) => {
                rollback.obstacle = Some(format!(
                    "too many data directories were rolled back for a quorum; to continue, upgrade \
                     {} and remove the hold of the feature level, or see `kvctl help recovery`",
                    names(ids)
                ));
            }
            Some(RejoinStep::Elect(_))
                if electing_since.is_some_and(|it| it.elapsed() > ELECTION_MAX) =>
            {
                reincarnate(local, peers, &self.inbox, Reincarnation::Rollback)?;
            }
            Some(RejoinStep::Elect(voters)) => {
                rollback.electing_since = electing_since.or(Some(Instant::now()));
                self.elect_after_rollback(voters);
            }
        }
        if let Some(text) =
            self.rollback.warning().filter(|it| Some(it) != earlier_obstacle.as_ref())
        {
            self.events.warn("rolled-back", text);
        }
        Ok(())
    }

    fn elect_after_rollback(&mut self, voters: Configuration) {
        let saved = self.local.store().map_or(0, |store| store.revision().0);
        let gap = FirstRevision::Clock(None).gap(saved).unwrap_or(GAP_WITHOUT_CLOCK);
        if !std::mem::replace(&mut self.rollback.has_reported_loss, true) {
            let learners = self.local.members().into_iter().flat_map(Configuration::learners);
            let learners = learners.map(|it| it.member.id);
            let learners = names(learners.filter(|id| voters.address_of(*id).is_none()));
            let mut text = "too many data directories were rolled back for a quorum. The cluster \
                            continues with the newest of them, at a much higher revision. Writes \
                            that were acknowledged after the copies were made may be lost"
                .to_owned();
            if !learners.is_empty() {
                text += &format!(". Add these learners again with empty directories: {learners}");
            }
            self.warnings.warn_of_start("rolled-back", text);
        }
        let commands = RejoinStep::first_commands(Revision(saved + gap));
        if let Some(replica) = self.local.replica_mut() {
            replica.set_replacements_after_rollback(voters, clock_term(), commands);
            self.inbox.wake();
        }
    }
}
