//! What a server says of itself when it connects to another one, or answers it.

use raft::bootstrap::{BootstrapStatus, ServerAddr};
use raft::node::{Configuration, Member, Node};
use raft::storage::DirEpoch;

use crate::store::FeatureLevel;
use crate::wire::handshake::{Epoch, PeerHello, Timing, Welcome, level_of_version};
use crate::wire::peer::Recipient;

/// This server, as others see it, and what it knows of its cluster.
#[derive(Clone, Copy, Debug)]
pub struct LocalServer<'a> {
    /// Its id and incarnation.
    pub me: Member,
    /// How far its data directory has come.
    pub epoch: DirEpoch,
    /// The name of its cluster; empty while a server that joins has not been told.
    pub cluster: &'a str,
    /// The id of its cluster; `None` before it belongs to one.
    pub cluster_id: Option<[u8; 16]>,
    /// The Raft node, once it has a log.
    pub node: Option<&'a Node>,
    /// The servers of its configuration file.
    pub initial_servers: &'a [ServerAddr],
    /// The members of the cluster that it asks to be added to.
    pub join_targets: &'a [ServerAddr],
    /// Its heartbeat interval and election timeout.
    pub timing: Timing,
    /// The feature level of its cluster, as far as it has applied the log.
    pub level: FeatureLevel,
}

impl<'a> LocalServer<'a> {
    /// The members of the cluster, as its log lists them; `None` before it has a log.
    #[must_use]
    pub fn members(&self) -> Option<&'a Configuration> {
        self.node.map(Node::configuration)
    }

    /// Whether its log lists exactly this member.
    #[must_use]
    pub fn contains(&self, member: Member) -> bool {
        self.members().is_some_and(|members| members.contains(member))
    }

    /// Whether its log lists a member or, before it has one, its configuration file a server of
    /// that id.
    pub(super) fn is_known(&self, member: Member) -> bool {
        match self.members() {
            Some(members) => members.contains(member),
            None => self.initial_servers.iter().any(|server| server.id == member.id),
        }
    }

    /// Whether its log says who belongs to the cluster. Not before there is a log, not while it is
    /// empty, and not while a configuration in it is damaged.
    #[must_use]
    pub fn knows_members(&self) -> bool {
        self.node.is_some_and(|node| {
            node.knows_configuration() && node.configuration().members().next().is_some()
        })
    }

    /// The recipient that messages to this server must name.
    #[must_use]
    pub fn recipient(&self) -> Recipient {
        Recipient { incarnation: self.me.incarnation, boot: self.epoch.boot_id.boot }
    }

    /// The hello that it sends to the server at `to`, if it knows which one listens there.
    #[must_use]
    pub fn hello_to(&self, to: Option<&ServerAddr>) -> PeerHello {
        let mut members = self.members().into_iter().flat_map(Configuration::addresses);
        let listed = to.and_then(|to| {
            members.find(|(member, address)| member.id == to.id && *address == to.address)
        });
        PeerHello {
            cluster: self.cluster.to_owned(),
            cluster_id: self.cluster_id,
            node: self.me.id.to_string(),
            incarnation: self.me.incarnation.0,
            epoch: Epoch::from(self.epoch),
            timing: self.timing,
            to: to.map(|to| to.id.to_string()).unwrap_or_default(),
            to_incarnation: listed.map(|(member, _)| member.incarnation.0),
        }
    }

    /// The welcome with which it accepts a connection.
    #[must_use]
    pub fn welcome(&self, version: u16) -> Welcome {
        Welcome {
            version,
            node: self.me.id.to_string(),
            cluster: self.cluster.to_owned(),
            cluster_id: self.cluster_id,
            incarnation: self.me.incarnation.0,
            epoch: Epoch::from(self.epoch),
            commit: self.node.map_or(0, |node| node.commit().0),
            level: level_of_version(version),
            timing: self.timing,
        }
    }

    /// Whether a peer with this status is in no cluster, so that this server, which is in one,
    /// should tell it who the members are.
    #[must_use]
    pub fn is_non_member(&self, peer: Member, status: &BootstrapStatus) -> bool {
        !self.node.is_some_and(|node| node.has_admitted(peer))
            && !matches!(status, BootstrapStatus::Member(_))
    }
}
