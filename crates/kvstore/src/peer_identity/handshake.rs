//! Whether a server accepts the connection of another one, or goes on with one that it made.

use std::cell::{Cell, RefCell};

use raft::bootstrap::ServerAddr;
use raft::node::{Incarnation, InvalidNodeId, Member, NodeId};
use raft::storage::{DirEpoch, EpochCheck, PeerEpochs};

use super::LocalServer;
use crate::store::FeatureLevel;
use crate::wire::frame::{Frame, Kind, Message};
use crate::wire::handshake::{
    Hello, PeerHello, Refused, RefusedReason, Role, VersionRange, Welcome, level_of_version,
};
use crate::wire::peer::Recipient;

/// How a refusal begins if the clusters have different names. Two clusters with the same name have
/// the same [`RefusedReason`], and every release sends this text, so it must not change.
pub(crate) const OTHER_NAME: &str = "this server belongs to cluster";

/// The other side of a connection, as its handshake named it.
#[derive(Debug)]
pub struct PeerSession {
    /// Its id and incarnation.
    pub member: Member,
    /// How far its data directory had come when it connected.
    pub epoch: DirEpoch,
    /// The cluster that it says it belongs to.
    pub cluster: Option<[u8; 16]>,
    /// The protocol version of the connection.
    pub version: u16,
    /// The highest feature level that it can apply, which follows from its protocol version.
    pub level: FeatureLevel,
    /// It has made this connection, and reads the responses on it if it cannot be dialed.
    pub is_duplex: bool,
    /// Its welcome has named this level although it can apply a higher one.
    pub(super) hold: Option<FeatureLevel>,
    /// A dial of this server has reached the same start of it.
    pub(super) is_verified: Cell<bool>,
    /// It is durable here that this start has been a member.
    pub(super) is_recorded_as_member: Cell<bool>,
    /// Where a dial looked for it in vain, though another incarnation of it may listen there.
    pub(super) failed_address: RefCell<Option<ServerAddr>>,
}

impl PeerSession {
    /// A peer whose data directory has come so far.
    #[must_use]
    pub fn new(member: Member, epoch: DirEpoch, cluster: Option<[u8; 16]>) -> Self {
        let (is_verified, is_recorded_as_member) = (Cell::new(false), Cell::new(false));
        let failed_address = RefCell::default();
        // `check_version` replaces these with what the handshake says.
        let (version, level) = (VersionRange::OURS.min, level_of_version(VersionRange::OURS.min));
        Self {
            member,
            epoch,
            cluster,
            version,
            level,
            is_duplex: false,
            hold: None,
            is_verified,
            is_recorded_as_member,
            failed_address,
        }
    }

    /// Whether its verification has failed at this address.
    #[must_use]
    pub fn was_missing_at(&self, address: &str) -> bool {
        self.failed_address.borrow().as_ref().is_some_and(|it| it.address == address)
    }

    /// The recipient that messages to it must name.
    #[must_use]
    pub fn recipient(&self) -> Recipient {
        Recipient { incarnation: self.member.incarnation, boot: self.epoch.boot_id.boot }
    }
}

/// Why a server does not accept the connection of another one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HandshakeError {
    /// The other one means another server.
    #[error("this server is {me}, not {meant}; check the addresses in the configuration file")]
    OtherServer {
        /// Who was asked.
        me: NodeId,
        /// Who was meant.
        meant: String,
    },
    /// The clusters have different names.
    #[error("{OTHER_NAME} {ours:?}, not {theirs:?}")]
    OtherName {
        /// The name of this server's cluster.
        ours: String,
        /// The name that the other one said.
        theirs: String,
    },
    /// No server can be called that.
    #[error(transparent)]
    InvalidId(#[from] InvalidNodeId),
    /// The clusters have the same name, and are two.
    #[error(
        "this server and {peer} belong to different clusters that are both named {name:?}; keep \
         the data directories of both until you know which cluster to use"
    )]
    OtherCluster {
        /// Their name.
        name: String,
        /// The other server.
        peer: NodeId,
    },
    /// The other one is called like this server.
    #[error("two servers have the same id {0}; give each server a unique id")]
    SameId(NodeId),
    /// The other one's program cannot apply the log.
    #[error(
        "{peer} runs a kvctl that is too old for this cluster, which is at feature level {level}; \
         upgrade kvctl on {peer}"
    )]
    Outdated {
        /// The other server.
        peer: NodeId,
        /// The level of the cluster.
        level: FeatureLevel,
    },
    /// The other one's directory is an older copy of what it was.
    #[error(
        "{} was rolled back: {}; it counts in no quorum until it has rejoined. If most voters are \
         rolled back, starting all voters discards the writes after the newest copy",
        member.id,
        rollback_evidence(*epoch, *seen)
    )]
    RolledBack {
        /// The other server.
        member: Member,
        /// How far its directory has come.
        epoch: DirEpoch,
        /// How far it was seen to be.
        seen: DirEpoch,
    },
}

impl HandshakeError {
    /// What the other one is told.
    #[must_use]
    pub fn reason(&self) -> RefusedReason {
        match self {
            HandshakeError::OtherServer { .. }
            | HandshakeError::InvalidId(_)
            | HandshakeError::SameId(_) => RefusedReason::Identity,
            HandshakeError::OtherName { .. } | HandshakeError::OtherCluster { .. } => {
                RefusedReason::Cluster
            }
            HandshakeError::Outdated { .. } => RefusedReason::Version,
            HandshakeError::RolledBack { seen, .. } => {
                RefusedReason::RolledBack { seen: (*seen).into() }
            }
        }
    }
}

/// The version that both sides speak, and what the side that connected says that it is.
///
/// # Errors
/// What to answer to a first frame that is no proper hello.
pub fn read_hello(frame: &Frame) -> Result<(u16, Role), Refused> {
    if frame.kind != Kind::HELLO {
        let text = "the first frame of a connection must be a handshake";
        return Err(Refused::new(RefusedReason::WrongMagic, text));
    }
    let theirs = Hello::peek_versions(&frame.body)
        .map_err(|error| Refused::new(RefusedReason::WrongMagic, error.to_string()))?;
    let version = VersionRange::OURS.common(theirs).ok_or_else(|| Refused::for_versions(theirs))?;
    let hello = Hello::decode_body(&frame.body)
        .map_err(|error| Refused::new(RefusedReason::Malformed, error.to_string()))?;
    Ok((version, hello.role))
}

/// What shows that a directory at `now` had been as far as `seen`, in words.
#[must_use]
pub fn rollback_evidence(now: DirEpoch, seen: DirEpoch) -> String {
    let (boot, seen_boot) = (now.boot_id.boot, seen.boot_id.boot);
    if boot < seen_boot {
        format!("it reports boot {boot}, but boot {seen_boot} was already seen")
    } else if boot == seen_boot && now.boot_id.nonce != seen.boot_id.nonce {
        format!("it reports boot {boot}, but a different boot {boot} was already seen")
    } else {
        format!("it reports term {}, but was already seen in term {}", now.term, seen.term)
    }
}

impl LocalServer<'_> {
    /// Checks the hello of a server that connected: it must mean this server, may be of the same
    /// cluster, and was never seen further than it is.
    ///
    /// # Errors
    /// Why it is not accepted.
    pub fn check_hello(
        &self,
        epochs: &mut PeerEpochs,
        hello: &PeerHello,
    ) -> Result<PeerSession, HandshakeError> {
        let session = self.check_probe(hello)?;
        let PeerSession { member, epoch, .. } = session;
        // A later incarnation of this server may be about to replace it, or the other way round.
        let is_in_no_cluster = self.cluster_id.or(hello.cluster_id).is_none();
        if member == self.me || member.id == self.me.id && is_in_no_cluster {
            return Err(HandshakeError::SameId(member.id));
        }
        match epochs.check(member, epoch) {
            EpochCheck::RolledBack { seen } => {
                Err(HandshakeError::RolledBack { member, epoch, seen })
            }
            _ => Ok(session),
        }
    }

    /// Checks the hello of a probe. A copy or a rolled-back server may send one too, because it
    /// needs the response to find out what to do.
    ///
    /// # Errors
    /// The sender means another server, or belongs to another cluster.
    pub fn check_probe(&self, hello: &PeerHello) -> Result<PeerSession, HandshakeError> {
        let me = self.me.id;
        // A server that joins may know nothing but an address.
        if !hello.to.is_empty() && hello.to != me.as_str() {
            return Err(HandshakeError::OtherServer { me, meant: hello.to.clone() });
        }
        if !self.may_share_name(&hello.cluster) {
            let (ours, theirs) = (self.cluster.to_owned(), hello.cluster.clone());
            return Err(HandshakeError::OtherName { ours, theirs });
        }
        let id = NodeId::new(&hello.node)?;
        if !self.may_share_cluster(hello.cluster_id) {
            return Err(HandshakeError::OtherCluster { name: self.cluster.to_owned(), peer: id });
        }
        let member = Member { id, incarnation: Incarnation(hello.incarnation) };
        Ok(PeerSession::new(member, DirEpoch::from(hello.epoch), hello.cluster_id))
    }

    /// Checks the welcome of the server that answered at `address`: it must be the one that was
    /// meant, where that is known, and may be of the same cluster.
    ///
    /// # Errors
    /// Why it is not, in words.
    pub fn check_welcome(
        &self,
        meant: Option<NodeId>,
        address: &str,
        welcome: &Welcome,
    ) -> Result<PeerSession, String> {
        let id = NodeId::new(&welcome.node).ok();
        let Some(id) = id.filter(|id| meant.is_none_or(|meant| meant == *id)) else {
            return Err(format!(
                "a different server, {}, responds at its address {address}",
                welcome.node
            ));
        };
        if !self.may_share_name(&welcome.cluster) {
            return Err(format!("it belongs to cluster {:?}", welcome.cluster));
        }
        if !self.may_share_cluster(welcome.cluster_id) {
            let text = "it belongs to another cluster with the same name; keep the data \
                        directories of both until you know which cluster to use";
            return Err(text.to_owned());
        }
        let member = Member { id, incarnation: Incarnation(welcome.incarnation) };
        // The commands of a level cannot be sent with a protocol version that predates it.
        let supported = level_of_version(welcome.version);
        // Only a hold makes a server name a lower level. Such a server is admitted even if the
        // cluster is above that level, which it may not know yet.
        let session = PeerSession {
            hold: Some(welcome.level).filter(|level| *level < supported),
            ..PeerSession::new(member, welcome.epoch.into(), welcome.cluster_id)
        };
        self.check_version(session, welcome.version).map_err(|error| error.to_string())
    }

    /// Notes in a session its protocol version, and therefore which level its peer can apply.
    ///
    /// # Errors
    /// The cluster has a higher level.
    pub fn check_version(
        &self,
        session: PeerSession,
        version: u16,
    ) -> Result<PeerSession, HandshakeError> {
        let level = level_of_version(version);
        match level < self.level {
            true => Err(HandshakeError::Outdated { peer: session.member.id, level: self.level }),
            false => Ok(PeerSession { version, level, ..session }),
        }
    }

    /// A server that joins may not know the name of its cluster yet.
    fn may_share_name(&self, theirs: &str) -> bool {
        self.cluster.is_empty() || theirs.is_empty() || self.cluster == theirs
    }

    fn may_share_cluster(&self, theirs: Option<[u8; 16]>) -> bool {
        self.cluster_id.is_none() || theirs.is_none() || self.cluster_id == theirs
    }
}
