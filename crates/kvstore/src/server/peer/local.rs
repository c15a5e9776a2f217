//! This server as the others see it, and what it knows of its cluster.

use std::collections::BTreeSet;

use raft::bootstrap::{NextStep, ServerAddr};
use raft::node::{Configuration, Member, Node, NodeId, Term};
use raft::storage::{DirEpoch, PeerEpochs};

use crate::peer_identity::{KnownPeers, LocalServer};
use crate::server::bootstrap::BootstrapState;
use crate::server::options::Settings;
use crate::server::state::{Phase, Server};
use crate::store::FeatureLevel;
use crate::wire::response::LeaderHint;

/// What a server says of itself that follows from several of its parts.
#[derive(Clone, Copy)]
struct OwnState {
    me: Member,
    epoch: DirEpoch,
    cluster_id: Option<[u8; 16]>,
    level: FeatureLevel,
    is_reported_rolled_back: bool,
}

impl OwnState {
    fn with<'a>(
        self,
        settings: &'a Settings,
        bootstrap: &'a BootstrapState,
        node: Option<&'a Node>,
    ) -> LocalServer<'a> {
        let OwnState { me, epoch, cluster_id, level, is_reported_rolled_back } = self;
        LocalServer {
            me,
            epoch,
            cluster: &settings.cluster,
            cluster_id,
            node,
            initial_servers: &settings.initial_servers,
            join_targets: bootstrap.join_targets(),
            timing: settings.timing,
            level,
            is_reported_rolled_back,
        }
    }
}

impl Server {
    pub(crate) fn cluster_id(&self) -> Option<[u8; 16]> {
        match &self.phase {
            Phase::Running(running) => Some(running.cluster_id()),
            Phase::Bootstrapping(runner) if runner.data_dir().is_founded() => {
                let cluster = runner.data_dir().initial_cluster();
                cluster.map(|cluster| cluster.cluster_id().0)
            }
            _ => None,
        }
    }

    /// The ID of etcd's cluster, if this one has taken it over.
    pub(crate) fn etcd_cluster_id(&self) -> Option<u64> {
        let Phase::Running(running) = &self.phase else { return None };
        crate::server::etcd_cluster_id(&running.data_dir().initial_cluster()?.name)
    }

    /// How far this server's data directory has come.
    pub(super) fn epoch(&self) -> DirEpoch {
        let term = match &self.phase {
            Phase::Running(running) => running.node().durable_term(),
            Phase::Bootstrapping(runner) => {
                let reports = runner.data_dir().rollback_reports();
                reports.and_then(|reports| reports.term).unwrap_or_default()
            }
            Phase::Stopped => Term(0),
        };
        DirEpoch { boot_id: self.boot_id, term }
    }

    fn own_state(&self) -> OwnState {
        OwnState {
            me: self.me,
            epoch: self.epoch(),
            cluster_id: self.cluster_id(),
            level: self.level(),
            is_reported_rolled_back: self.is_reported_rolled_back(),
        }
    }

    /// This server as the others see it.
    pub(crate) fn local(&self) -> LocalServer<'_> {
        self.own_state().with(&self.settings, &self.bootstrap, self.node())
    }

    /// The same, with what it records of the others. `None` once its directory is closed.
    pub(super) fn local_and_peers(
        &mut self,
    ) -> Option<(LocalServer<'_>, &mut PeerEpochs, &mut KnownPeers)> {
        let own = self.own_state();
        let (node, data_dir) = match &mut self.phase {
            Phase::Bootstrapping(runner) => (None, runner.data_dir_mut()),
            Phase::Running(running) => {
                let (node, data_dir) = running.node_and_data_dir_mut();
                (Some(node), data_dir)
            }
            Phase::Stopped => return None,
        };
        let local = own.with(&self.settings, &self.bootstrap, node);
        Some((local, data_dir.peer_epochs_mut(), &mut self.peers.known))
    }

    /// The members of the cluster, as this server's log lists them; `None` before there is a log.
    pub(crate) fn members(&self) -> Option<&Configuration> {
        self.node().map(Node::configuration)
    }

    /// Whether the configuration in force lists exactly this member.
    pub(crate) fn is_member(&self, member: Member) -> bool {
        self.members().is_some_and(|members| members.contains(member))
    }

    /// Whether the log or the configuration file lists a server of this id.
    pub(crate) fn is_listed(&self, id: NodeId) -> bool {
        self.members().is_some_and(|members| members.members().any(|member| member.id == id))
            || self.settings.initial_servers.iter().any(|server| server.id == id)
    }

    /// Where a member listens, if that is known.
    pub(crate) fn address_of(&self, member: Member) -> Option<&str> {
        self.peers.known.address_of(&self.local(), member)
    }

    /// Whether the log says who belongs to the cluster.
    pub(crate) fn knows_members(&self) -> bool {
        self.local().knows_members()
    }

    /// The servers that this one may have to send something to. One whose directory is reported as
    /// an older copy, and that has opened no log for that, only asks the others whether they say so
    /// too. Where it cannot tell how far its directory has come it asks no peer, since it would be
    /// refused for that.
    ///
    /// The log may list a former incarnation of this server at this server's own address. That one
    /// is gone, and a dial would reach this server itself.
    pub(super) fn peers_to_dial(&self) -> BTreeSet<ServerAddr> {
        let reports = match &self.phase {
            Phase::Bootstrapping(runner) => runner.data_dir().rollback_reports(),
            _ => None,
        };
        let mut peers = match reports {
            None => self.peers.known.peers(&self.local()),
            Some(reports) if reports.term.is_some() => self.rollback_reporters(),
            Some(_) => BTreeSet::new(),
        };
        peers.retain(|peer| peer.id != self.me.id || peer.address != self.settings.address);
        peers
    }

    /// Forgets the addresses of peers that the log lists, and of those that are not heard any more.
    pub(super) fn forget_learned_addresses(&mut self) {
        let mut known = std::mem::take(&mut self.peers.known);
        let is_searching = self.peers.relocation.is_searching;
        known.forget_learned_addresses(&self.local(), |id| is_searching || self.peers.is_heard(id));
        self.peers.known = known;
    }

    /// Why this server serves no client, if it is none of the cluster's. Requests must not wait for
    /// it to hear of a leader: other servers know one.
    pub(crate) fn not_serving_reason(&self) -> Option<String> {
        if let Some(text) = self.rollback_report() {
            return Some(text);
        }
        let id = self.me.id;
        match &self.phase {
            Phase::Bootstrapping(runner) => match runner.step() {
                NextStep::FindCluster | NextStep::RequestJoin(_) => {
                    let waits = || format!("{id} is waiting to be added to the cluster");
                    Some(self.missing_data_warning().unwrap_or_else(waits))
                }
                _ => None,
            },
            Phase::Running(_) => {
                self.was_removed().then(|| format!("{id} is no longer a member of the cluster"))
            }
            Phase::Stopped => None,
        }
    }

    /// Whether this server was a member and is none any more. One that was just added, and has not
    /// come to that entry of its log, has a leader.
    pub(crate) fn was_removed(&self) -> bool {
        let Some(node) = self.node() else { return false };
        let is_told = self.warnings.removed_since().is_some();
        node.leader().is_none()
            && (is_told
                || self.knows_members() && !self.is_member(self.me) && !self.awaits_replacement())
    }

    /// The last leader that was heard from, and where it listens.
    pub(crate) fn leader_hint(&self) -> Option<LeaderHint> {
        let node = self.node()?;
        let (id, term) = node.last_leader()?;
        let address = self.address_of(node.last_leading_member()?)?.to_string();
        Some(LeaderHint { id: id.to_string(), address, term: term.0 })
    }
}
