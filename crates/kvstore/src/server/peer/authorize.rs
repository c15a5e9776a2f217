//! Which server the certificate of a peer may speak for. One CA often signs clients and servers, so
//! its signature is not enough: the certificate must also name the server, by a configured name or
//! by the host of an address that an administrator has given that server.
//!
//! An address that a peer claims for itself counts for nothing. A server that is not named may only
//! request to join under an unused ID. See `docs/decisions/peer-certificates.md`.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::net::SocketAddr;

use raft::bootstrap::{BootstrapStatus, ClusterInfo, ServerAddr};
use raft::node::{Configuration, Node, NodeId};

use super::open_connection::OpenConnection;
use crate::config::Config;
use crate::server::state::{Phase, Server};
use crate::server::tls::{PeerCertificate, Port};
use crate::tls::host_of;
use crate::wire::handshake::Role;

/// The most peers whose member lists are kept.
const REPORTS_MAX: usize = 64;

/// The addresses that this server trusts in addition to those in its log.
#[derive(Debug, Default)]
pub(super) struct TrustedAddresses {
    /// The servers of the configuration file, as it was read last.
    configured: Vec<ServerAddr>,
    /// The member lists of authorized peers. They introduce the members that were added while this
    /// server was away, one of which may be the leader.
    reported: BTreeMap<NodeId, ClusterInfo>,
}

/// What TLS has established about a peer that has connected.
#[derive(Debug)]
pub(crate) struct InboundCertificate {
    certificate: PeerCertificate,
    remote: SocketAddr,
    /// The certificate was found to name the server that the peer claims to be.
    is_authorized: Cell<bool>,
}

impl InboundCertificate {
    pub(crate) fn new(certificate: PeerCertificate, remote: SocketAddr) -> InboundCertificate {
        InboundCertificate { certificate, remote, is_authorized: Cell::new(false) }
    }
}

/// What a peer may do on its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Permission {
    /// It may speak as the server that it claims to be.
    Member,
    /// It may only request to join.
    Applicant,
    /// The connection must be closed.
    None,
}

impl Server {
    /// Records the servers of the configuration file.
    pub(crate) fn set_configured_servers(&mut self, config: &Config) {
        if self.settings.cluster.is_empty() || self.settings.cluster == config.cluster {
            let servers = config.servers.iter().filter_map(|server| {
                let address = server.address.clone();
                Some(ServerAddr { id: NodeId::new(&server.id).ok()?, address })
            });
            self.peers.trusted.configured = servers.collect();
        }
    }

    /// Records the member list of a peer that is authorized.
    pub(super) fn record_reported_members(&mut self, from: NodeId, cluster: &ClusterInfo) {
        let reported = &mut self.peers.trusted.reported;
        if self.tls.is_some() && (reported.len() < REPORTS_MAX || reported.contains_key(&from)) {
            reported.insert(from, cluster.clone());
        }
    }

    /// Every server with an address that an administrator has given it.
    fn trusted_addresses(&self) -> impl Iterator<Item = (NodeId, &str)> {
        let TrustedAddresses { configured, reported } = &self.peers.trusted;
        let own_index = self.node().filter(|_| self.knows_members()).map(Node::configuration_index);
        let newer = reported.values().filter(move |cluster| {
            cluster.config_index.is_none_or(|index| Some(index) > own_index)
        });
        let lists = self.members().into_iter().chain(newer.map(|cluster| &cluster.members));
        let listed = lists.flat_map(Configuration::addresses).map(|(member, at)| (member.id, at));
        let configured = configured.iter().map(|server| (server.id, server.address.as_str()));
        listed.chain(configured).chain([(self.me.id, self.settings.address.as_str())])
    }

    fn names_server(&self, certificate: &PeerCertificate, id: NodeId) -> bool {
        certificate.has_configured_name(id)
            || self.trusted_addresses().any(|(it, at)| it == id && certificate.names_host_of(at))
    }

    /// Decides what the holder of a certificate may do as the server `id`, or says why it may do
    /// nothing.
    fn permission_of(&self, peer: &InboundCertificate, id: NodeId) -> Result<Permission, String> {
        let certificate = &peer.certificate;
        if peer.is_authorized.get() {
            return Ok(Permission::Member);
        }
        check_usage(certificate)?;
        if self.names_server(certificate, id) {
            peer.is_authorized.set(true);
            return Ok(Permission::Member);
        }
        match self.trusted_addresses().find(|(known, _)| *known == id) {
            None if matches!(self.phase, Phase::Running(_)) => Ok(Permission::Applicant),
            None => Err(not_a_member(certificate, id)),
            Some((_, address)) => Err(format!(
                "the peer's certificate does not name {id} or its host {}; if {id} has moved, \
                 update the configuration file of every server. It names {}",
                host_of(address),
                certificate.describe()
            )),
        }
    }

    /// Checks the certificate of a peer against the server that its hello claims to be.
    pub(crate) fn authorize_hello(
        &mut self,
        peer: &InboundCertificate,
        role: &Role,
    ) -> Result<(), String> {
        let hello = match role {
            Role::Client(_) => return self.authorize_server(peer),
            Role::Peer(hello) | Role::Snapshots(hello) => hello,
        };
        let may_apply = hello.cluster_id.is_none() && matches!(role, Role::Peer(_));
        let id = NodeId::new(&hello.node).map_err(|error| error.to_string())?;
        let refusal = match self.permission_of(peer, id) {
            Ok(Permission::Applicant) if !may_apply => not_a_member(&peer.certificate, id),
            Ok(_) => return Ok(()),
            Err(refusal) => refusal,
        };
        let is_listed_there = hello.cluster_id.is_some() && hello.to_incarnation.is_some();
        if is_listed_there && hello.cluster == self.settings.cluster {
            self.bootstrap.postpone_discovery();
        }
        Err(refusal)
    }

    /// A server that searches for its cluster sends the requests of a client, without its ID.
    fn authorize_server(&self, peer: &InboundCertificate) -> Result<(), String> {
        let certificate = &peer.certificate;
        check_usage(certificate)?;
        let is_named = |(id, address)| {
            certificate.has_configured_name(id) || certificate.names_host_of(address)
        };
        match self.trusted_addresses().any(is_named) {
            true => Ok(()),
            false => Err(format!(
                "the peer's certificate names no member; if a server has moved, update the \
                 configuration file of every server. It names {}",
                certificate.describe()
            )),
        }
    }

    /// What the peer on a connection may do now. A dial has verified the certificate for the
    /// address that this server chose, and plaintext is accepted only where it is trusted.
    pub(super) fn permission(&self, connection: &OpenConnection) -> Permission {
        let Some(peer) = &connection.certificate else { return Permission::Member };
        self.permission_of(peer, connection.session.member.id).unwrap_or_else(|refusal| {
            self.rejections.report(Port::Native, peer.remote, refusal);
            Permission::None
        })
    }

    /// Whether an applicant may send `status`; `None` stands for any other message. The certificate
    /// must name the address with which it requests to join.
    pub(super) fn admits_from_applicant(
        &self,
        connection: &OpenConnection,
        status: Option<&BootstrapStatus>,
    ) -> bool {
        let Some(peer) = &connection.certificate else { return false };
        let (certificate, id) = (&peer.certificate, connection.session.member.id);
        let refusal = match status {
            Some(BootstrapStatus::New { .. } | BootstrapStatus::Agreed(_)) => return true,
            Some(BootstrapStatus::Joining { address }) if certificate.names_host_of(address) => {
                return true;
            }
            Some(BootstrapStatus::Joining { address }) => format!(
                "{id} requests to join, but its certificate is not valid for its host {:?}: it \
                 names {}",
                host_of(address),
                certificate.describe()
            ),
            Some(BootstrapStatus::Member(_)) | None => not_a_member(certificate, id),
        };
        self.rejections.report(Port::Native, peer.remote, refusal);
        false
    }

    /// Whether only the server that waits to join says that its address belongs to `id`.
    pub(crate) fn is_unconfirmed_applicant(&self, id: NodeId) -> bool {
        let request = self.peers.join_request(id);
        request.is_some_and(|it| self.permission(&it.connection) != Permission::Member)
    }
}

fn check_usage(certificate: &PeerCertificate) -> Result<(), String> {
    match certificate.is_for_servers() {
        true => Ok(()),
        false => Err(format!(
            "the peer presented a client certificate: its extended key usage does not allow server \
             authentication. It names {}",
            certificate.describe()
        )),
    }
}

fn not_a_member(certificate: &PeerCertificate, id: NodeId) -> String {
    format!(
        "{id} is not a known member, and the peer's certificate has no name from [tls.peer] names. \
         It names {}",
        certificate.describe()
    )
}
