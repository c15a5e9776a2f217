//! Cluster bootstrap. Servers with empty data directories must agree on the initial members,
//! including their incarnations, *before* any of them votes. Otherwise a server that loses its disk
//! between two starts could vote twice in one term.
//!
//! # Steps
//!
//! 1. Each server draws a random incarnation, makes it durable, and sends its [`BootstrapStatus`]
//!    to all servers that its configuration file lists.
//! 2. When all of them have responded with the same list, the server durably agrees to exactly
//!    these members, and announces its agreement.
//! 3. When all of them have agreed to the same members, the server writes the members as the first
//!    entry of its log. This creates the cluster. The hash of the cluster's name and members is its
//!    ID.
//!
//! A server that crashes resumes from its last durable step. If the others have created the cluster
//! in the meantime, it finds its own incarnation in their initial cluster and completes step 3.
//!
//! # Safety
//!
//! Creating a cluster needs the agreement of all its members, and a data directory agrees only
//! once. Two different clusters that share a member can therefore never both be created. This does
//! not protect servers that have *all* lost their directories, because they do not know that they
//! had a cluster. So before its first agreement, a server gives any remaining members of such a
//! cluster time to dial it.
//!
//! Optionally, a majority of the listed servers is enough; `majority.rs` has that argument.
//!
//! # Joining
//!
//! A server with an empty directory that the cluster does not list keeps running and announces its
//! ID and incarnation. It neither votes nor campaigns. After an operator has added it, the first
//! append or snapshot offer that is addressed to its incarnation makes it a member. A server that
//! has lost its directory rejoins in the same way, because its earlier votes belong to another
//! incarnation.
//!
//! This module performs no I/O. `decide.rs` computes the next step from the received statuses, and
//! [`BootstrapRunner`](crate::BootstrapRunner) makes it durable.

mod decide;
mod majority;
#[cfg(test)]
mod tests;

use std::fmt;

use blake3::Hasher;
use serde::{Deserialize, Serialize};

pub use decide::{Bootstrap, BootstrapError, ClusterToJoin, KnownAs, NextStep};
pub use majority::Presence;

use crate::node::{Configuration, Index, Member, Node, NodeId, Voter};

/// The result of one bootstrap step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Progress {
    /// The server has durably agreed, and should send its new status to all others.
    Agreed,
    /// The server has created this cluster and written the first entry of its log.
    Created(InitialCluster),
    /// The server could proceed, but members of an existing cluster may not have had time to dial
    /// it.
    Discovering,
    /// The server must wait for other servers or for an operator.
    Waiting(NextStep),
    /// The server belongs to a cluster, and can start from its data directory.
    Ready,
}

/// The unique ID of a cluster: a hash of its [`InitialCluster`].
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClusterId(pub [u8; 16]);

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A server that the configuration file lists.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ServerAddr {
    /// The ID of the server.
    pub id: NodeId,
    /// The address at which other servers reach it, as `host:port`.
    pub address: String,
}

/// The name and the members with which a cluster is bootstrapped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InitialCluster {
    /// The cluster's name, as the configuration file gives it.
    pub name: String,
    /// Its first members, all of them voters, and reservations for listed servers that were absent.
    #[serde(with = "founders")]
    pub configuration: Configuration,
}

impl InitialCluster {
    /// The ID of the cluster that is bootstrapped from this name and configuration.
    #[must_use]
    pub fn cluster_id(&self) -> ClusterId {
        let mut hash = Hasher::new();
        hash.update(&(self.name.len() as u64).to_le_bytes());
        hash.update(self.name.as_bytes());
        hash.update(&self.configuration.encode());
        let mut id = ClusterId::default();
        hash.finalize_xof().fill(&mut id.0);
        id
    }

    fn incarnation_of(&self, id: NodeId) -> Option<Member> {
        self.configuration.members().find(|member| member.id == id)
    }
}

/// The status that servers exchange while at least one of them belongs to no cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BootstrapStatus {
    /// The server has not agreed to an initial cluster yet.
    New {
        /// The cluster name in its configuration file.
        name: String,
        /// The servers in its configuration file, sorted.
        initial_servers: Vec<ServerAddr>,
    },
    /// The server has durably agreed to bootstrap this cluster.
    Agreed(InitialCluster),
    /// The server is a member of this cluster.
    Member(ClusterInfo),
    /// The server belongs to no cluster and waits to be added to one.
    Joining {
        /// The address at which other servers reach it, as `host:port`.
        address: String,
    },
}

impl BootstrapStatus {
    /// Whether this status may be sent in response to `received`. Two moved servers both wait to
    /// join, and would otherwise respond to each other without end.
    #[doc(hidden)]
    #[must_use]
    pub fn may_respond_to(&self, received: &Self) -> bool {
        !matches!((self, received), (Self::Joining { .. }, Self::Joining { .. }))
    }
}

/// A cluster as reported by one of its members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterInfo {
    /// The name and the members with which it was bootstrapped.
    pub initial_cluster: InitialCluster,
    /// The newest configuration that the reporting member has.
    pub members: Configuration,
    /// The index of that configuration, once it is committed.
    pub config_index: Option<Index>,
}

impl ClusterInfo {
    /// The report of `node` about its cluster, which was bootstrapped from `initial_cluster`.
    #[must_use]
    pub fn of_member(node: &Node, initial_cluster: InitialCluster) -> Self {
        let (members, index) = (node.configuration().clone(), node.configuration_index());
        Self {
            initial_cluster,
            members,
            config_index: Some(index).filter(|index| *index <= node.commit()),
        }
    }
}

/// The configuration of an [`InitialCluster`] as it is stored and sent: a list of its voters.
///
/// Each reservation follows as a further item, with the ID of the first voter, its number as the
/// incarnation, and its URL as the address. No valid list of voters repeats an ID, so a release
/// that does not know this form refuses it.
mod founders {
    use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};

    use super::{Configuration, Member, Voter};
    use crate::node::{Incarnation, Reservation, ReservedRole};

    pub(super) fn serialize<S: Serializer>(
        configuration: &Configuration,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        if configuration.is_joint() || !configuration.learners().is_empty() {
            return Err(ser::Error::custom("the initial configuration must contain only voters"));
        }
        let mut items = configuration.voters().to_vec();
        if let Some(id) = items.first().map(|first| first.member.id) {
            items.extend(configuration.reservations().iter().map(|it| Voter {
                member: Member { id, incarnation: Incarnation(it.id) },
                address: format!("{}://{}", if it.has_tls { "https" } else { "http" }, it.address),
            }));
        }
        items.serialize(serializer)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Configuration, D::Error> {
        let (mut voters, mut reserved) = (Vec::<Voter>::new(), Vec::new());
        for item in Vec::<Voter>::deserialize(deserializer)? {
            let is_repeated = voters.first().is_some_and(|it| it.member.id == item.member.id);
            match item.address.split_once("://") {
                Some((scheme @ ("http" | "https"), address)) if is_repeated => {
                    let (id, has_tls) = (item.member.incarnation.0, scheme == "https");
                    reserved.push(Reservation::new(id, address, has_tls, ReservedRole::Voter));
                }
                _ => voters.push(item),
            }
        }
        let configuration = Configuration::new(voters).map_err(de::Error::custom)?;
        match reserved.is_empty() {
            true => Ok(configuration),
            false => configuration.awaiting(reserved).map_err(de::Error::custom),
        }
    }
}
