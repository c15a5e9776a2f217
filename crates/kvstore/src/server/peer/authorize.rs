//! Which server the certificate of a peer may speak for. One CA often signs clients and servers, so
//! its signature is not enough: the certificate must also name the server, which an
//! administrator must have given an address: by the host of that address, or by a configured name.
//!
//! An address that a peer claims for itself counts for nothing. A server that is not named may only
//! request to join under an unused ID. See `docs/decisions/security.md#peer-certificates`.

use std::rc::Rc;
use std::time::Duration;

use raft::bootstrap::{BootstrapStatus, ClusterInfo, ServerAddr};
use raft::node::{Configuration, Node, NodeId};
use tokio::time::Instant;

use super::credential::PeerCredential;
use super::open_connection::OpenConnection;
use super::trusted_addresses::{Report, TrustedAddresses};
use crate::config::{Config, host_of};
use crate::server::state::{Phase, Server};
use crate::server::tls::{PeerCertificate, Port};
use crate::wire::handshake::Role;

/// How often the certificate of an open connection is compared with the trusted addresses.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How long an open connection outlives the address that named it. A leader that removes itself
/// must still commit that change and hand over.
const REMOVAL_GRACE: Duration = Duration::from_secs(10);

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
    pub(super) fn record_reported_members(
        &mut self,
        from: &Rc<OpenConnection>,
        cluster: &ClusterInfo,
    ) {
        let (reported, connection) = (&mut self.peers.trusted.reported, Rc::downgrade(from));
        reported
            .retain(|it| it.connection.strong_count() > 0 && !it.connection.ptr_eq(&connection));
        let (members, index) = (cluster.members.clone(), cluster.config_index);
        reported.push(Report { connection, members, index });
    }

    /// Sends a member list that has been committed to the peers, once. One that lags learns from it
    /// which certificates to accept.
    pub(crate) fn announce_committed_members(&mut self) {
        let index = self.node().filter(|node| node.configuration_index() <= node.commit());
        let index = index.map(Node::configuration_index);
        if index.is_some()
            && std::mem::replace(&mut self.peers.trusted.announced, index) != index
            && let Some(status) = self.bootstrap_status()
        {
            self.peers.send_bootstrap_status(&status);
        }
    }

    /// Whether a report is newer than the log, and its sender is trusted without any report. A
    /// removed member could otherwise keep itself listed.
    fn is_credible(&self, report: &Report) -> bool {
        let Some(connection) = report.connection.upgrade() else { return false };
        let Some(node) = self.node().filter(|_| self.knows_members()) else { return true };
        let sender = connection.session.member.id;
        // A server that was just added replays old lists, which may have no current member.
        let is_sender_trusted = !self.is_member(self.me)
            || node.configuration().members().any(|member| member.id == sender)
            || self.peers.trusted.configured.iter().any(|server| server.id == sender);
        is_sender_trusted && report.index > Some(node.configuration_index())
    }

    /// Every server with an address that an administrator has given it.
    fn trusted_addresses(&self) -> impl Iterator<Item = (NodeId, &str)> {
        let TrustedAddresses { configured, reported, .. } = &self.peers.trusted;
        let reported = reported.iter().filter(|it| self.is_credible(it)).map(|it| &it.members);
        let lists = self.members().into_iter().chain(reported);
        let listed = lists.flat_map(Configuration::addresses).map(|(member, at)| (member.id, at));
        let configured = configured.iter().map(|server| (server.id, server.address.as_str()));
        listed.chain(configured).chain([(self.me.id, self.settings.address.as_str())])
    }

    /// A configured name counts only for a known ID, or its holder could choose an ID to match it.
    fn names_server(&self, certificate: &PeerCertificate, id: NodeId) -> bool {
        self.trusted_addresses()
            .any(|(known, address)| known == id && certificate.names(id, address))
    }

    /// Decides what the holder of a certificate may do as the server `id`, or says why it may do
    /// nothing.
    fn permission_of(&self, peer: &PeerCredential, id: NodeId) -> Result<Permission, String> {
        let certificate = &peer.certificate;
        let is_named_within = |time| peer.named_at.get().is_some_and(|at| at.elapsed() < time);
        if is_named_within(RECHECK_INTERVAL) {
            return Ok(Permission::Member);
        }
        self.check_usage(certificate)?;
        if self.names_server(certificate, id) {
            peer.named_at.set(Some(Instant::now()));
        }
        if is_named_within(REMOVAL_GRACE) {
            return Ok(Permission::Member);
        }
        match self.trusted_addresses().find(|(known, _)| *known == id) {
            None if matches!(self.phase, Phase::Running(_)) => Ok(Permission::Applicant),
            None => Err(not_a_member(certificate, id)),
            Some((_, address)) => Err(format!(
                "{}{}; if {id} has moved, update the configuration file of every server. It names \
                 {}",
                host_refusal(id),
                host_of(address),
                certificate.describe()
            )),
        }
    }

    /// Checks the certificate of a peer against the server that its hello claims to be.
    pub(crate) fn authorize_hello(
        &mut self,
        peer: &PeerCredential,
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
    fn authorize_server(&self, peer: &PeerCredential) -> Result<(), String> {
        let certificate = &peer.certificate;
        self.check_usage(certificate)?;
        match self.trusted_addresses().any(|(id, address)| certificate.names(id, address)) {
            true => Ok(()),
            false => Err(format!(
                "the peer's certificate names no member; if a server has moved, update the \
                 configuration file of every server. It names {}",
                certificate.describe()
            )),
        }
    }

    /// What the peer on a connection may do now. One without a credential leads to a `--join`
    /// address, or is unverified, which is accepted only where the configuration allows it.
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
            Some(BootstrapStatus::Joining { address }) if certificate.names(id, address) => {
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

    /// A client's certificate is a peer's only if servers dial with separate ones.
    fn check_usage(&self, certificate: &PeerCertificate) -> Result<(), String> {
        let policy = self.tls.as_ref().map(|tls| &tls.config.peer_policy);
        if certificate.is_for_servers() || policy.is_some_and(|it| it.client_identity.is_some()) {
            return Ok(());
        }
        Err(format!(
            "the peer presented a client certificate: its extended key usage does not allow server \
             authentication. It names {}",
            certificate.describe()
        ))
    }
}

/// How a refusal begins if the certificate lacks the host of `id`. That host and a `;` follow.
/// Servers of other releases recognize this text, so it must not change.
fn host_refusal(id: NodeId) -> String {
    format!("the peer's certificate does not name {id} or its host ")
}

/// Whether a member has refused the server `id` at `address` because it knows `id` on another host.
pub(crate) fn is_refusal_of_host(refusal: &str, id: NodeId, address: &str) -> bool {
    let listed = refusal.strip_prefix(&host_refusal(id)).and_then(|rest| rest.split_once(';'));
    listed.is_some_and(|(host, _)| !host.eq_ignore_ascii_case(host_of(address)))
}

fn not_a_member(certificate: &PeerCertificate, id: NodeId) -> String {
    let names = certificate.describe();
    format!("{id} is not a member that this server knows. The peer's certificate names {names}")
}
