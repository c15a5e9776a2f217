//! The addresses by which a peer's certificate may name a server, other than those in the log.

use std::rc::Weak;

use raft::bootstrap::ServerAddr;
use raft::node::{Configuration, Index};

use super::open_connection::OpenConnection;

/// The addresses that this server trusts in addition to those in its log.
#[derive(Debug, Default)]
pub(super) struct TrustedAddresses {
    /// The servers of the configuration file, as it was read last.
    pub(super) configured: Vec<ServerAddr>,
    /// The member lists of authorized peers. They introduce the members that were added while this
    /// server was away, one of which may be the leader.
    pub(super) reported: Vec<Report>,
    /// The committed member list that this server has last sent to its peers.
    pub(super) announced: Option<Index>,
}

/// The member list of a peer. It ends with the connection that brought it.
#[derive(Debug)]
pub(super) struct Report {
    pub(super) connection: Weak<OpenConnection>,
    pub(super) members: Configuration,
    /// The index of the list, if it is committed.
    pub(super) index: Option<Index>,
}
