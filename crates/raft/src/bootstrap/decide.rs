//! Decides the next step of a server without a cluster from the statuses that it has received:
//! wait, agree, create the cluster, or request to join an existing one.

use std::collections::{BTreeMap, BTreeSet};

use super::majority::Majority;
use super::{BootstrapStatus, ClusterId, ClusterInfo, InitialCluster, ServerAddr};
use crate::node::{Configuration, ConfigurationError, Member, NodeId, Voter};

/// The next step of a server that belongs to no cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NextStep {
    /// Wait until these servers have responded or agreed.
    WaitForPeers(Vec<NodeId>),
    /// Durably record the agreement to this cluster, and only then announce it.
    Agree(InitialCluster),
    /// Write the log's first entry.
    Create(InitialCluster),
    /// Wait until a member of an existing cluster responds.
    FindCluster,
    /// Announce this server to the members of a cluster until they add it.
    RequestJoin(ClusterToJoin),
    /// The server cannot proceed without an operator.
    Blocked(BootstrapError),
}

/// An existing cluster that this server requests to join.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterToJoin {
    /// The ID of the cluster.
    pub cluster: ClusterId,
    /// The name of the cluster.
    pub name: String,
    /// The joining server.
    pub me: ServerAddr,
    /// How the cluster's configuration lists the joining server.
    pub known_as: KnownAs,
    /// The members to which the server announces itself.
    pub members: Vec<ServerAddr>,
}

/// How a cluster's configuration lists a server that has not joined it yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum KnownAs {
    /// The configuration does not list the server.
    NotListed,
    /// The configuration lists the server's ID with another incarnation.
    OtherIncarnation,
    /// The configuration lists this incarnation, so the leader will send it the log.
    Member,
}

/// Why a server cannot take part in bootstrapping its cluster.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BootstrapError {
    /// The listed servers do not form a valid configuration.
    #[error("cannot bootstrap a cluster from this server list: {0}")]
    InvalidMembers(ConfigurationError),
    /// Another server has a different server list or cluster name.
    #[error(
        "{peer} has a different server list or cluster name; start all servers with the same \
         configuration"
    )]
    ServerListDiffers {
        /// The other server.
        peer: NodeId,
    },
    /// The existing cluster has a different name.
    #[error(
        "{peer} belongs to cluster {found:?}, but this server's configuration names {wanted:?}; \
         start this server with the configuration of its own cluster"
    )]
    ClusterNameDiffers {
        /// The other server.
        peer: NodeId,
        /// The name of the other server's cluster.
        found: String,
        /// The name that this server is configured with.
        wanted: String,
    },
    /// This server's data directory is a copy from before its agreement.
    #[error(
        "the data directory of {me} is an older copy: the cluster of {peer} was bootstrapped with \
         it, but it has no record of that, so the votes and entries that {me} has stored since \
         are lost. Restore the latest directory, or move this one away and replace {me} as a \
         member"
    )]
    OutdatedDataDir {
        /// The other server.
        peer: NodeId,
        /// This server.
        me: NodeId,
    },
    /// A server changed its incarnation after an agreement had named the old one.
    #[error(
        "{wiped} lost its data directory during bootstrap. {me} has stored no data yet: remove \
         its data directory and restart it. Do the same on every other server that reports this \
         error. If a server reports that it has bootstrapped the cluster, keep its directory and \
         add the other servers to its cluster"
    )]
    PeerWiped {
        /// The server that lost its data directory.
        wiped: NodeId,
        /// This server.
        me: NodeId,
    },
}

/// How a server becomes a member of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    /// It bootstraps a cluster with the listed servers, unless that cluster already exists.
    Create,
    /// It only joins an existing cluster.
    Join,
}

/// The maximum number of unlisted servers whose status is recorded.
pub(super) const UNKNOWN_PEERS_MAX: usize = 16;

/// A server that belongs to no cluster yet.
#[derive(Clone, Debug)]
pub struct Bootstrap {
    pub(super) me: Member,
    /// The address of this server.
    pub(super) address: String,
    mode: Mode,
    /// The name of the cluster, if one is configured.
    pub(super) name: Option<String>,
    /// All servers in the configuration file, including this one, sorted.
    pub(super) initial_servers: Vec<ServerAddr>,
    pub(crate) agreed: Option<InitialCluster>,
    pub(super) peer_statuses: BTreeMap<NodeId, (Member, BootstrapStatus)>,
    /// `None` if all listed servers must take part.
    pub(super) majority: Option<Majority>,
}

impl Bootstrap {
    /// A server that bootstraps a cluster with `initial_servers`. `agreed` is the agreement that
    /// its data directory records, if any.
    #[must_use]
    pub fn new(
        me: Member,
        name: String,
        mut initial_servers: Vec<ServerAddr>,
        agreed: Option<InitialCluster>,
    ) -> Self {
        initial_servers.sort();
        let own = initial_servers.iter().find(|server| server.id == me.id);
        let address = own.map(|server| server.address.clone()).unwrap_or_default();
        let (name, peer_statuses) = (Some(name), BTreeMap::new());
        Self {
            me,
            address,
            mode: Mode::Create,
            name,
            initial_servers,
            agreed,
            peer_statuses,
            majority: None,
        }
    }

    /// Declares that the cluster already exists. The server then never creates one, and waits until
    /// a member responds.
    #[must_use]
    pub fn of_existing_cluster(mut self) -> Self {
        self.mode = Mode::Join;
        self
    }

    /// A server that only joins an existing cluster: the one called `name`, or, without a name, any
    /// cluster that it learns of.
    #[must_use]
    pub fn joining(
        me: Member,
        address: String,
        name: Option<String>,
        agreed: Option<InitialCluster>,
    ) -> Self {
        let (initial_servers, peer_statuses) = (Vec::new(), BTreeMap::new());
        Self {
            me,
            address,
            mode: Mode::Join,
            name,
            initial_servers,
            agreed,
            peer_statuses,
            majority: None,
        }
    }

    /// The status that this server sends to others.
    #[must_use]
    pub fn bootstrap_status(&self) -> BootstrapStatus {
        if let NextStep::FindCluster | NextStep::RequestJoin(_) = self.step() {
            return BootstrapStatus::Joining { address: self.address.clone() };
        }
        match &self.agreed {
            Some(initial_cluster) => BootstrapStatus::Agreed(initial_cluster.clone()),
            None => BootstrapStatus::New {
                name: self.name.clone().unwrap_or_default(),
                initial_servers: self.initial_servers.clone(),
            },
        }
    }

    /// Records the status that another server has sent, in place of its previous one. The status of
    /// an unlisted server is recorded only if it reports a cluster. The number of such servers is
    /// limited, because any peer could otherwise make this server use unbounded memory.
    pub fn record_status(&mut self, from: Member, bootstrap_status: BootstrapStatus) {
        let is_initial_server =
            |id: NodeId| self.initial_servers.iter().any(|server| server.id == id);
        if !is_initial_server(from.id) && !self.peer_statuses.contains_key(&from.id) {
            let unknown = self.peer_statuses.keys().filter(|id| !is_initial_server(**id)).count();
            if !matches!(bootstrap_status, BootstrapStatus::Member(_))
                || unknown >= UNKNOWN_PEERS_MAX
            {
                return;
            }
        }
        // A server that reported a cluster and returns with an empty directory must not erase that
        // report. The cluster may still exist, and this server must not create a second one.
        let hides_cluster = |(known, status): &(Member, BootstrapStatus)| {
            *known != from && matches!(status, BootstrapStatus::Member(_))
        };
        if matches!(bootstrap_status, BootstrapStatus::Member(_))
            || !self.peer_statuses.get(&from.id).is_some_and(hides_cluster)
        {
            self.peer_statuses.insert(from.id, (from, bootstrap_status));
        }
    }

    /// Records that this server's agreement is durable.
    pub fn on_agreed(&mut self, initial_cluster: InitialCluster) {
        self.agreed = Some(initial_cluster);
    }

    /// Decides the next step. An existing cluster always takes precedence over creating one.
    #[must_use]
    pub fn step(&self) -> NextStep {
        if let Some((peer, existing_cluster)) = self.existing_cluster() {
            return self.step_in_existing_cluster(peer, existing_cluster);
        }
        if self.mode == Mode::Join {
            return NextStep::FindCluster;
        }
        if let Some(majority) = &self.majority {
            return self.step_by_majority(majority).unwrap_or_else(NextStep::Blocked);
        }
        match self.collect_responses() {
            Err(reason) => NextStep::Blocked(reason),
            Ok(Responses::Missing(missing)) => NextStep::WaitForPeers(missing),
            Ok(Responses::All(initial_cluster)) => self.step_towards_creation(initial_cluster),
        }
    }

    /// The existing cluster, as reported by the member whose configuration best matches this server
    /// (see [`KnownAs`]). Members may have different configurations, but they all have the same
    /// initial cluster.
    pub(super) fn existing_cluster(&self) -> Option<(NodeId, &ClusterInfo)> {
        let heard = self.peer_statuses.iter().filter_map(|(peer, (_, bootstrap_status))| {
            match bootstrap_status {
                BootstrapStatus::Member(existing_cluster) => Some((*peer, existing_cluster)),
                _ => None,
            }
        });
        heard.max_by_key(|(_, existing_cluster)| self.known_as_in(&existing_cluster.members))
    }

    /// Whether servers have reported different clusters.
    #[must_use]
    pub fn sees_two_clusters(&self) -> bool {
        let Some((_, one)) = self.existing_cluster() else { return false };
        self.peer_statuses.values().any(|(_, status)| match status {
            BootstrapStatus::Member(other) => other.initial_cluster != one.initial_cluster,
            _ => false,
        })
    }

    /// The reported member lists of a cluster that may be current. A removed server can report an
    /// outdated list forever. A list that is not known to be committed has no index to compare.
    fn member_lists(&self, cluster: &InitialCluster) -> Vec<&Configuration> {
        let reports = self.peer_statuses.values().filter_map(|(_, status)| match status {
            BootstrapStatus::Member(report) if report.initial_cluster == *cluster => Some(report),
            _ => None,
        });
        let latest = reports.clone().filter_map(|report| report.config_index).max();
        let current = reports.filter(|it| it.config_index.is_none() || it.config_index == latest);
        current.map(|report| &report.members).collect()
    }

    fn known_as_in(&self, members: &Configuration) -> KnownAs {
        if members.contains(self.me) {
            KnownAs::Member
        } else if members.members().any(|member| member.id == self.me.id) {
            KnownAs::OtherIncarnation
        } else {
            KnownAs::NotListed
        }
    }

    fn step_in_existing_cluster(&self, peer: NodeId, existing_cluster: &ClusterInfo) -> NextStep {
        let initial_cluster = &existing_cluster.initial_cluster;
        if let Some(wanted) = self.name.as_ref().filter(|name| **name != initial_cluster.name) {
            let (found, wanted) = (initial_cluster.name.clone(), wanted.clone());
            return NextStep::Blocked(BootstrapError::ClusterNameDiffers { peer, found, wanted });
        }
        if self.agreed.as_ref().is_some_and(|agreed| agreed != initial_cluster) {
            return NextStep::Blocked(BootstrapError::ServerListDiffers { peer });
        }
        let lists = self.member_lists(initial_cluster);
        let known_as = lists.iter().map(|members| self.known_as_in(members)).max();
        let known_as = known_as.unwrap_or(KnownAs::NotListed);
        // If the initial cluster lists this incarnation, this server has agreed to it. A directory
        // without that agreement is an older copy, and may lack votes and entries too.
        if initial_cluster.configuration.contains(self.me) && self.agreed.is_none() {
            return NextStep::Blocked(BootstrapError::OutdatedDataDir { peer, me: self.me.id });
        }
        // An initial member completes the bootstrap, unless it was removed since. In that case it
        // must be added again like any other server.
        if known_as == KnownAs::Member && initial_cluster.configuration.contains(self.me) {
            return NextStep::Create(initial_cluster.clone());
        }
        let server = |(member, address): (Member, &str)| ServerAddr {
            id: member.id,
            address: address.to_string(),
        };
        // Only the leader can add this server, and any one of the lists may lack the leader.
        let listed = lists.into_iter().flat_map(Configuration::addresses).map(server);
        let members: BTreeSet<ServerAddr> = listed.filter(|it| it.id != self.me.id).collect();
        NextStep::RequestJoin(ClusterToJoin {
            cluster: initial_cluster.cluster_id(),
            name: initial_cluster.name.clone(),
            me: ServerAddr { id: self.me.id, address: self.address.clone() },
            known_as,
            members: members.into_iter().collect(),
        })
    }

    /// Returns the cluster to join after a member of `cluster` has sent this incarnation a part of
    /// its log, which shows that the member's configuration lists it. Returns `None` if no status
    /// has described that cluster yet, or if it conflicts with this server's cluster name or
    /// agreement. The member retries in that case.
    #[must_use]
    pub fn cluster_that_added_us(&self, cluster: ClusterId) -> Option<InitialCluster> {
        let mut heard =
            self.peer_statuses.values().filter_map(
                |(_, bootstrap_status)| match bootstrap_status {
                    BootstrapStatus::Member(existing_cluster) => {
                        Some(&existing_cluster.initial_cluster)
                    }
                    _ => None,
                },
            );
        let initial_cluster =
            heard.find(|initial_cluster| initial_cluster.cluster_id() == cluster)?;
        let is_meant = self.name.as_ref().is_none_or(|name| *name == initial_cluster.name)
            && self.agreed.as_ref().is_none_or(|agreed| agreed == initial_cluster);
        is_meant.then(|| initial_cluster.clone())
    }

    /// The initial cluster of all listed servers, once each has sent its status.
    fn collect_responses(&self) -> Result<Responses, BootstrapError> {
        let mut missing = Vec::new();
        let mut voters = Vec::new();
        for ServerAddr { id, address } in &self.initial_servers {
            let member = match self.peer_statuses.get(id) {
                _ if *id == self.me.id => self.me,
                None => {
                    missing.push(*id);
                    continue;
                }
                Some((member, BootstrapStatus::New { name, initial_servers })) => {
                    if (Some(name), initial_servers) != (self.name.as_ref(), &self.initial_servers)
                    {
                        return Err(BootstrapError::ServerListDiffers { peer: *id });
                    }
                    *member
                }
                Some((member, BootstrapStatus::Agreed(initial_cluster))) => {
                    self.check_agreement(*id, initial_cluster)?;
                    *member
                }
                // A joining server takes no part in a bootstrap. It sends another status if it is
                // restarted to bootstrap.
                Some((_, BootstrapStatus::Joining { .. } | BootstrapStatus::Member(_))) => {
                    missing.push(*id);
                    continue;
                }
            };
            voters.push(Voter { member, address: address.clone() });
        }
        if !missing.is_empty() {
            return Ok(Responses::Missing(missing));
        }
        let configuration = Configuration::new(voters).map_err(BootstrapError::InvalidMembers)?;
        let name = self.name.clone().unwrap_or_default();
        Ok(Responses::All(InitialCluster { name, configuration }))
    }

    /// Checks that another server's agreement has this server's cluster name, server list and
    /// incarnation.
    fn check_agreement(
        &self,
        peer: NodeId,
        initial_cluster: &InitialCluster,
    ) -> Result<(), BootstrapError> {
        let initial_servers: Vec<ServerAddr> = initial_cluster
            .configuration
            .voters()
            .iter()
            .map(|voter| ServerAddr { id: voter.member.id, address: voter.address.clone() })
            .collect();
        if Some(&initial_cluster.name) != self.name.as_ref()
            || initial_servers != self.initial_servers
        {
            return Err(BootstrapError::ServerListDiffers { peer });
        }
        if initial_cluster.incarnation_of(self.me.id) != Some(self.me) {
            return Err(BootstrapError::PeerWiped { wiped: self.me.id, me: self.me.id });
        }
        Ok(())
    }

    fn step_towards_creation(&self, initial_cluster: InitialCluster) -> NextStep {
        let Some(agreed) = &self.agreed else { return NextStep::Agree(initial_cluster) };
        let changed = initial_cluster.configuration.members().zip(agreed.configuration.members());
        if let Some((now, _)) = changed.into_iter().find(|(now, then)| now != then) {
            return NextStep::Blocked(BootstrapError::PeerWiped { wiped: now.id, me: self.me.id });
        }
        if *agreed != initial_cluster {
            return NextStep::Blocked(BootstrapError::ServerListDiffers { peer: self.me.id });
        }
        let disagrees = |server: &&ServerAddr| {
            let status =
                self.peer_statuses.get(&server.id).map(|(_, bootstrap_status)| bootstrap_status);
            server.id != self.me.id
                && status != Some(&BootstrapStatus::Agreed(initial_cluster.clone()))
        };
        let waiting: Vec<NodeId> =
            self.initial_servers.iter().filter(disagrees).map(|server| server.id).collect();
        if waiting.is_empty() {
            NextStep::Create(initial_cluster)
        } else {
            NextStep::WaitForPeers(waiting)
        }
    }
}

enum Responses {
    Missing(Vec<NodeId>),
    All(InitialCluster),
}
