//! How a cluster begins. Servers with empty directories must agree on who they are *before* any of
//! them votes: a server that lost its disk between two starts would otherwise vote twice.
//!
//! Each server draws an incarnation, makes it durable and sends its [`BootstrapStatus`] to all
//! servers of the file. When all have answered `New` with the same list, each durably agrees to
//! exactly these members, once. When all have agreed to the same members, each writes them as the
//! first entry of its log: this creates the cluster, and their hash is its id. A server that was
//! away meanwhile finds a member whose initial cluster lists its incarnation, and finishes too.
//!
//! Two different sets of members can never both create a cluster: each would need the agreement of
//! every server in it, and a server agrees once in the life of its directory. Servers that have
//! *all* lost their directories do not know that they had a cluster before. So the server waits
//! before its first agreement until members that know it have had time to dial it.
//!
//! Optionally, a majority of the list is enough; `majority.rs` describes how.
//!
//! Later servers join. One with an empty directory that its cluster does not list stays up and
//! announces its id and incarnation; it neither votes nor campaigns. Once an operator has added it,
//! the first part of the log that is addressed to that incarnation makes it a member. So does a
//! server that lost its directory: its earlier votes were those of another incarnation.
//!
//! All of this is pure: statuses go in, the next step comes out. `decide.rs` decides the step, and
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

/// How far the bootstrap has come.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Progress {
    /// It has durably agreed, and should say so to all others.
    Agreed,
    /// It has founded its cluster with this: its log has its first entry.
    Created(InitialCluster),
    /// It could go on, but members that know it may not have had time to dial it.
    Discovering,
    /// Nothing can be done before others say more, or a person helps.
    Waiting(NextStep),
    /// It belongs to a cluster, and its directory can be recovered from.
    Ready,
}

/// What tells one cluster from every other: a hash of what it was founded with.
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

/// One server of the configuration file.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ServerAddr {
    /// Its name.
    pub id: NodeId,
    /// Where others reach it, as `host:port`.
    pub address: String,
}

/// What a cluster is founded with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InitialCluster {
    /// The cluster's name, as the configuration file gives it.
    pub name: String,
    /// Its first members, all of them voters, and reservations for listed servers that were absent.
    #[serde(with = "founders")]
    pub configuration: Configuration,
}

impl InitialCluster {
    /// The id of a cluster that is founded with this.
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

/// What a server says of itself to servers that are in no cluster yet, or while it is in none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BootstrapStatus {
    /// It has agreed to nothing and knows this list.
    New {
        /// The cluster's name in its file.
        name: String,
        /// The servers in its file, sorted.
        initial_servers: Vec<ServerAddr>,
    },
    /// It has durably agreed to found its cluster with this.
    Agreed(InitialCluster),
    /// Its cluster is founded.
    Member(ClusterInfo),
    /// It belongs to no cluster and waits to be taken into one.
    Joining {
        /// Where others reach it, as `host:port`.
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

/// A cluster, as one of its servers knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterInfo {
    /// What it was founded with.
    pub initial_cluster: InitialCluster,
    /// Who belongs to it now.
    #[serde(with = "encoded")]
    pub members: Configuration,
    /// The index of that configuration, once it is committed.
    pub config_index: Option<Index>,
}

impl ClusterInfo {
    /// What a member says of its cluster, which was founded with `initial_cluster`.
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

/// A configuration in its own encoding.
mod encoded {
    use serde::{Deserialize, Deserializer, Serializer, de};

    use super::Configuration;

    pub(super) fn serialize<S: Serializer>(
        configuration: &Configuration,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&configuration.encode())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Configuration, D::Error> {
        let bytes = <&[u8]>::deserialize(deserializer)?;
        Configuration::decode(bytes).map_err(de::Error::custom)
    }
}
