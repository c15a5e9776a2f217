//! This server as a member of its cluster: its identity, its replica, and what its log says about
//! the membership. All other parts share it, and it refers to none of them. Bootstrap and changes
//! of the address update it.

use std::rc::Rc;

use raft::BootstrapRunner;
use raft::bootstrap::{BootstrapStatus, ServerAddr};
use raft::node::{Configuration, Member, Node, NodeId, RoleName, Term};
use raft::replica::{Fatal, Replica};
use raft::storage::{BootId, DataDir, DirEpoch, PeerEpochs};
use tokio::time::Instant;

use super::error::ServeError;
use super::membership::state::Damaged;
use super::replica::RunningReplica;
use super::settings::Settings;
use super::unapplied_auth::not_caught_up;
use crate::comparison::Comparison;
use crate::membership::{Membership, Options, Own};
use crate::peer_identity::LocalServer;
use crate::service::{Machine, ServiceError};
use crate::store::{FeatureLevel, Store};

/// The stage of a server between its start and its shutdown.
pub(super) enum Phase {
    /// It belongs to no cluster yet.
    Bootstrapping(Box<BootstrapRunner>),
    /// It is a member of a cluster.
    Running(Box<RunningReplica>),
    /// Its log is closed.
    Stopped,
}

/// The identity and the replica of this server.
pub(super) struct LocalMember {
    pub(super) settings: Rc<Settings>,
    /// Its id and incarnation.
    pub(super) me: Member,
    /// Identifies this run of the process.
    pub(super) boot_id: BootId,
    /// Where clients and the other servers reach it now.
    pub(super) address: String,
    /// The name of the cluster; empty as long as a server that joins has not been told.
    pub(super) cluster: String,
    /// Its cluster was made out of what was left of another one.
    pub(super) was_recovered: bool,
    pub(super) started: Instant,
    pub(super) phase: Phase,
    /// The members of the cluster that it asks to be added to.
    pub(super) join_targets: Vec<ServerAddr>,
    /// When it last lost its leader, as the service has observed it.
    pub(super) leaderless_since: Instant,
    pub(super) membership: Membership,
    /// Its data directory, while that is damaged and the server waits to be replaced.
    pub(super) damaged: Option<Damaged>,
}

impl LocalMember {
    pub(super) fn new(settings: Rc<Settings>, data_dir: DataDir) -> LocalMember {
        let identity = data_dir.identity().clone();
        let cluster = data_dir.initial_cluster().map_or(&settings.initial_cluster, |it| &it.name);
        let cluster = cluster.clone();
        LocalMember {
            me: identity.member,
            boot_id: identity.boot_id(),
            address: settings.initial_address.clone(),
            was_recovered: identity.recovery > 0,
            started: Instant::now(),
            phase: Phase::Bootstrapping(Box::new(BootstrapRunner::new(
                settings.bootstrap(&cluster, &data_dir),
                data_dir,
            ))),
            cluster,
            join_targets: Vec::new(),
            leaderless_since: Instant::now(),
            membership: Membership::new(Options {
                is_replacement_manual: !settings.config.node.auto_replace,
                level_hold: settings.level_hold,
            }),
            damaged: None,
            settings,
        }
    }

    /// Continues with an empty data directory, and waits to be added to the existing cluster.
    pub(super) fn apply_with(&mut self, data_dir: DataDir) {
        (self.me, self.boot_id) = (data_dir.identity().member, data_dir.identity().boot_id());
        let bootstrap = self.settings.bootstrap(&self.cluster, &data_dir).of_existing_cluster();
        self.phase = Phase::Bootstrapping(Box::new(BootstrapRunner::new(bootstrap, data_dir)));
    }

    /// Makes a server without a cluster wait to be added to one, instead of creating one.
    pub(super) fn stop_bootstrap(&mut self) {
        match std::mem::replace(&mut self.phase, Phase::Stopped) {
            Phase::Bootstrapping(runner) => self.apply_with(runner.into_data_dir()),
            phase => self.phase = phase,
        }
    }

    /// The input of [`Membership`].
    pub(super) fn own(&self) -> Own<'_> {
        Own {
            server: self.identity(),
            address: &self.address,
            predecessor: self.data_dir().and_then(|it| it.identity().previous),
            damaged: self.damaged.as_ref().map(|it| it.directory),
            sees_two_clusters: match &self.phase {
                Phase::Bootstrapping(runner) => runner.sees_two_clusters(),
                _ => false,
            },
            has_sole_founder: self
                .running()
                .is_some_and(|it| it.initial_cluster().configuration.voters().len() == 1),
        }
    }

    /// Changes the membership state, which is moved out so that the input can borrow the rest.
    pub(super) fn with_membership<T>(
        &mut self,
        change: impl FnOnce(&mut Membership, &Own<'_>) -> T,
    ) -> T {
        let mut membership = std::mem::take(&mut self.membership);
        let result = change(&mut membership, &self.own());
        self.membership = membership;
        result
    }

    /// This server as the others see it.
    pub(super) fn identity(&self) -> LocalServer<'_> {
        LocalServer {
            me: self.me,
            epoch: self.epoch(),
            cluster: &self.cluster,
            cluster_id: self.cluster_id(),
            node: self.node(),
            initial_servers: &self.settings.initial_servers,
            join_targets: &self.join_targets,
            timing: self.settings.timing,
            level: self.level(),
        }
    }

    /// The identity, and the recorded epochs of the peers. `None` once its directory is closed.
    pub(super) fn identity_and_epochs(&mut self) -> Option<(LocalServer<'_>, &mut PeerEpochs)> {
        let LocalServer { me, epoch, cluster_id, timing, level, .. } = self.identity();
        let (node, data_dir) = match &mut self.phase {
            Phase::Bootstrapping(runner) => (None, runner.data_dir_mut()),
            Phase::Running(running) => {
                let (node, data_dir) = running.node_and_data_dir_mut();
                (Some(node), data_dir)
            }
            Phase::Stopped => return None,
        };
        let identity = LocalServer {
            me,
            epoch,
            cluster: &self.cluster,
            cluster_id,
            node,
            initial_servers: &self.settings.initial_servers,
            join_targets: &self.join_targets,
            timing,
            level,
        };
        Some((identity, data_dir.peer_epochs_mut()))
    }

    /// The node, while this server is the leader.
    pub(super) fn as_leader(&self) -> Option<&Node> {
        self.node().filter(|node| node.role() == RoleName::Leader)
    }

    pub(super) fn has_leader(&self) -> bool {
        self.node().is_some_and(|node| node.leader().is_some())
    }

    pub(super) fn replica_mut(&mut self) -> Option<&mut Replica<Machine>> {
        Some(self.running_mut()?.driver_mut().replica_mut())
    }

    /// The replica with its directory, of a member of a cluster.
    pub(super) fn running(&self) -> Option<&RunningReplica> {
        match &self.phase {
            Phase::Running(running) => Some(running),
            _ => None,
        }
    }

    pub(super) fn running_mut(&mut self) -> Option<&mut RunningReplica> {
        match &mut self.phase {
            Phase::Running(running) => Some(running),
            _ => None,
        }
    }

    pub(super) fn replica(&self) -> Option<&Replica<Machine>> {
        self.running().map(RunningReplica::replica)
    }

    pub(super) fn node(&self) -> Option<&Node> {
        self.running().map(RunningReplica::node)
    }

    pub(super) fn comparison(&self) -> Option<&Comparison> {
        self.running().map(RunningReplica::comparison)
    }

    pub(super) fn store(&self) -> Option<&Store> {
        self.replica()?.machine().map(Machine::store)
    }

    /// Fails while the store may allow what the cluster forbids, as after a restart.
    pub(super) fn check_auth_is_caught_up(&mut self) -> Result<(), ServiceError> {
        self.running_mut().ok_or_else(not_caught_up)?.check_auth_is_caught_up()
    }

    /// Whether the server's log may name keys. It has no access control, so auth must be disabled.
    pub(super) fn may_log_keys(&mut self) -> bool {
        self.store().is_some_and(|store| !store.auth().is_enabled())
            && self.check_auth_is_caught_up().is_ok()
    }

    /// The level of the cluster, as far as this server has applied the log.
    pub(super) fn level(&self) -> FeatureLevel {
        self.store().map_or(FeatureLevel::BASE, Store::level)
    }

    /// The data directory; `None` once it is closed.
    pub(super) fn data_dir(&self) -> Option<&DataDir> {
        match &self.phase {
            Phase::Bootstrapping(runner) => Some(runner.data_dir()),
            Phase::Running(running) => Some(running.data_dir()),
            Phase::Stopped => None,
        }
    }

    /// The same, to be changed.
    pub(super) fn data_dir_mut(&mut self) -> Option<&mut DataDir> {
        match &mut self.phase {
            Phase::Bootstrapping(runner) => Some(runner.data_dir_mut()),
            Phase::Running(running) => Some(running.data_dir_mut()),
            Phase::Stopped => None,
        }
    }

    /// Whether this server belongs to a cluster already.
    pub(super) fn is_member_of_cluster(&self) -> bool {
        match &self.phase {
            Phase::Bootstrapping(runner) => runner.data_dir().is_founded(),
            Phase::Running(_) | Phase::Stopped => true,
        }
    }

    /// What this server says of itself to servers that are in no cluster yet.
    pub(super) fn bootstrap_status(&self) -> Option<BootstrapStatus> {
        match &self.phase {
            Phase::Bootstrapping(runner) => Some(runner.bootstrap_status()),
            Phase::Running(_) if self.awaits_replacement() => {
                Some(BootstrapStatus::Joining { address: self.address.clone() })
            }
            Phase::Running(running) => Some(BootstrapStatus::Member(running.cluster_info())),
            Phase::Stopped => None,
        }
    }

    /// Closes the log.
    pub(super) fn close(&mut self) -> Result<(), ServeError> {
        match std::mem::replace(&mut self.phase, Phase::Stopped) {
            Phase::Running(running) => running.close().map_err(Fatal::into),
            Phase::Bootstrapping(_) | Phase::Stopped => Ok(()),
        }
    }

    pub(super) fn cluster_id(&self) -> Option<[u8; 16]> {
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
    pub(super) fn etcd_cluster_id(&self) -> Option<u64> {
        let Phase::Running(running) = &self.phase else { return None };
        crate::server::etcd_cluster_id(&running.data_dir().initial_cluster()?.name)
    }

    /// How far this server's data directory has come.
    pub(super) fn epoch(&self) -> DirEpoch {
        let term = self.node().map_or(Term(0), Node::durable_term);
        DirEpoch { boot_id: self.boot_id, term }
    }

    /// The members of the cluster, as this server's log lists them; `None` before there is a log.
    pub(super) fn members(&self) -> Option<&Configuration> {
        self.node().map(Node::configuration)
    }

    /// Whether the configuration in force lists exactly this member.
    pub(super) fn is_member(&self, member: Member) -> bool {
        self.members().is_some_and(|members| members.contains(member))
    }

    /// Whether the log or the configuration file lists a server of this id.
    pub(super) fn is_listed(&self, id: NodeId) -> bool {
        self.members().is_some_and(|members| members.members().any(|member| member.id == id))
            || self.settings.initial_servers.iter().any(|server| server.id == id)
    }

    /// Whether the log says who belongs to the cluster.
    pub(super) fn knows_members(&self) -> bool {
        self.identity().knows_members()
    }

    /// Whether this server has given up its incarnation, and the cluster does not list the new one.
    pub(super) fn awaits_replacement(&self) -> bool {
        self.membership.requests_to_join(&self.own())
    }
}
