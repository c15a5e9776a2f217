//! Which server the certificate of a peer may speak for. One CA often signs clients and servers, so
//! its signature is not enough: the certificate must also name the server, which an
//! administrator must have given an address: by the host of that address, or by a configured name.
//!
//! An address that a peer claims for itself counts for nothing. A server that is not named may only
//! request to join under an unused ID.
//!
//! The check is this strict because a peer can vote, append entries and forward requests as any
//! user. It cannot tell apart servers that share a host, or that share a name without `{id}`.

mod published_schemes;

use std::rc::{Rc, Weak};
use std::time::Duration;

use raft::bootstrap::{BootstrapStatus, ClusterInfo, ServerAddr};
use raft::node::{Configuration, Index, Node, NodeId};
use tokio::time::Instant;

use self::published_schemes::PublishedSchemes;
use super::credential::PeerCredential;
use super::join_requests::JoinRequest;
use super::open_connection::OpenConnection;
use super::{Peers, server_addresses};
use crate::config::{Config, TlsConfig, Url, host_of, is_loopback};
use crate::peer_identity::PeerSession;
use crate::server::bootstrap::BootstrapState;
use crate::server::local::{LocalMember, Phase};
use crate::server::tls::{PeerCertificate, Port, Rejections};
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

/// Authorizes peers. It has the addresses that this server trusts in addition to those in its log.
pub(crate) struct Authorizer {
    /// Whether a peer may present a client certificate, because servers dial with separate ones.
    accepts_client_certificates: bool,
    rejections: Rejections,
    /// The servers of the configuration file, as it was read last.
    configured: Vec<ServerAddr>,
    /// The member lists of authorized peers. They introduce the members that were added while this
    /// server was away, one of which may be the leader.
    reported: Vec<Report>,
    /// The committed member list that this server has last sent to its peers.
    announced: Option<Index>,
    pub(super) published_schemes: PublishedSchemes,
}

/// The member list of a peer. It ends with the connection that brought it.
#[derive(Debug)]
struct Report {
    connection: Weak<OpenConnection>,
    members: Configuration,
    /// The index of the list, if it is committed.
    index: Option<Index>,
}

impl Authorizer {
    pub(in crate::server) fn new(tls: Option<&TlsConfig>, rejections: Rejections) -> Authorizer {
        Authorizer {
            accepts_client_certificates: tls
                .is_some_and(|it| it.peer_policy.client_identity.is_some()),
            rejections,
            configured: Vec::new(),
            reported: Vec::new(),
            announced: None,
            published_schemes: PublishedSchemes::default(),
        }
    }

    /// Records the servers of the configuration file.
    pub(in crate::server) fn set_configured_servers(
        &mut self,
        local: &LocalMember,
        config: &Config,
    ) {
        if local.cluster.is_empty() || local.cluster == config.cluster {
            self.configured = server_addresses(config);
        }
    }

    pub(super) fn configured_servers(&self) -> &[ServerAddr] {
        &self.configured
    }

    /// Records the member list of a peer that is authorized.
    pub(super) fn record_reported_members(
        &mut self,
        from: &Rc<OpenConnection>,
        cluster: &ClusterInfo,
    ) {
        let (reported, connection) = (&mut self.reported, Rc::downgrade(from));
        reported
            .retain(|it| it.connection.strong_count() > 0 && !it.connection.ptr_eq(&connection));
        let (members, index) = (cluster.members.clone(), cluster.config_index);
        reported.push(Report { connection, members, index });
    }

    /// Sends a member list that has been committed to the peers, once. One that lags learns from it
    /// which certificates to accept.
    pub(in crate::server) fn announce_committed_members(
        &mut self,
        local: &LocalMember,
        peers: &Peers,
    ) {
        let index = local.node().filter(|node| node.configuration_index() <= node.commit());
        let index = index.map(Node::configuration_index);
        if index.is_some() && std::mem::replace(&mut self.announced, index) != index {
            peers.send_bootstrap_status(local);
        }
    }

    /// Whether a report is newer than the log, and its sender is trusted without any report. A
    /// removed member could otherwise keep itself listed.
    fn is_credible(&self, local: &LocalMember, report: &Report) -> bool {
        let Some(connection) = report.connection.upgrade() else { return false };
        let Some(node) = local.node().filter(|_| local.knows_members()) else { return true };
        let sender = connection.session.member.id;
        // A server that was just added replays old lists, which may have no current member.
        let is_sender_trusted = !local.is_member(local.me)
            || node.configuration().members().any(|member| member.id == sender)
            || self.configured.iter().any(|server| server.id == sender);
        is_sender_trusted && report.index > Some(node.configuration_index())
    }

    /// Every server with an address that an administrator has given it.
    fn trusted_addresses<'a>(
        &'a self,
        local: &'a LocalMember,
    ) -> impl Iterator<Item = (NodeId, &'a str)> {
        let Authorizer { configured, reported, .. } = self;
        let reported =
            reported.iter().filter(|it| self.is_credible(local, it)).map(|it| &it.members);
        let lists = local.members().into_iter().chain(reported);
        let listed = lists.flat_map(Configuration::addresses).map(|(member, at)| (member.id, at));
        let configured = configured.iter().map(|server| (server.id, server.address.as_str()));
        listed.chain(configured).chain([(local.me.id, local.address.as_str())])
    }

    /// The URLs that an administrator has given the server at `address`, in the order in which to
    /// try them. Most servers have none, and are dialed at that address.
    pub(super) fn urls_of(&self, local: &LocalMember, address: &str) -> Vec<Url> {
        // A report may come from an unverified peer, so it must not redirect a listed address.
        let mut listed = local.members().into_iter().flat_map(Configuration::addresses);
        let is_listed = listed.any(|(_, at)| at == address);
        let reported = self.reported.iter().filter(|it| !is_listed && self.is_credible(local, it));
        let mut lists = local.members().into_iter().chain(reported.map(|it| &it.members));
        let mut urls = match lists.find_map(|members| members.urls_of(address)) {
            Some(recorded) => Url::parse_peers(recorded).collect(),
            None => local.settings.peer_urls_of(address).unwrap_or_default().to_vec(),
        };
        // A loopback URL of a server on another machine leads to some other process, and many
        // certificates name `localhost`.
        urls.retain(|url| is_loopback(address) || !is_loopback(&url.address));
        urls.sort_by_cached_key(Url::rank);
        urls
    }

    /// Whether a certificate names the server `id` by its address or by one of its URLs.
    fn names(
        &self,
        local: &LocalMember,
        certificate: &PeerCertificate,
        (id, address): (NodeId, &str),
    ) -> bool {
        let is_named = |url: &Url| certificate.names(id, &url.address);
        certificate.names(id, address) || self.urls_of(local, address).iter().any(is_named)
    }

    /// A configured name counts only for a known ID, or its holder could choose an ID to match it.
    fn names_server(&self, local: &LocalMember, certificate: &PeerCertificate, id: NodeId) -> bool {
        self.trusted_addresses(local)
            .any(|(known, address)| known == id && self.names(local, certificate, (id, address)))
    }

    /// Decides what the holder of a certificate may do as the server `id`, or says why it may do
    /// nothing.
    pub(super) fn permission_of(
        &self,
        local: &LocalMember,
        peer: &PeerCredential,
        id: NodeId,
    ) -> Result<Permission, String> {
        let certificate = &peer.certificate;
        let is_named_within = |time| peer.named_at.get().is_some_and(|at| at.elapsed() < time);
        if is_named_within(RECHECK_INTERVAL) {
            return Ok(Permission::Member);
        }
        self.check_usage(certificate)?;
        if self.names_server(local, certificate, id) {
            peer.named_at.set(Some(Instant::now()));
        }
        if is_named_within(REMOVAL_GRACE) {
            return Ok(Permission::Member);
        }
        match self.trusted_addresses(local).find(|(known, _)| *known == id) {
            None if matches!(local.phase, Phase::Running(_)) => Ok(Permission::Applicant),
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
    pub(in crate::server) fn authorize_hello(
        &self,
        local: &LocalMember,
        bootstrap: &mut BootstrapState,
        peer: &PeerCredential,
        role: &Role,
    ) -> Result<(), String> {
        let hello = match role {
            Role::Client(_) => return self.authorize_server(local, peer),
            Role::Peer(hello) | Role::Snapshots(hello) => hello,
        };
        // `check_hello` refuses every server of another cluster, and both sides then report that
        // cluster. Its servers need not be known here, unless the hello could stop this server.
        let is_foreign = hello.cluster_id.zip(local.cluster_id()).is_some_and(|(a, b)| a != b);
        if is_foreign && (hello.to_incarnation.is_none() || !bootstrap.has_created_cluster_alone())
        {
            return self.check_usage(&peer.certificate);
        }
        let may_apply = hello.cluster_id.is_none() && matches!(role, Role::Peer(_));
        let id = NodeId::new(&hello.node).map_err(|error| error.to_string())?;
        let refusal = match self.permission_of(local, peer, id) {
            Ok(Permission::Applicant) if !may_apply => not_a_member(&peer.certificate, id),
            Ok(_) => return Ok(()),
            Err(refusal) => refusal,
        };
        let is_listed_there = hello.cluster_id.is_some() && hello.to_incarnation.is_some();
        if is_listed_there && hello.cluster == local.cluster {
            bootstrap.postpone_discovery();
        }
        Err(refusal)
    }

    /// A moved server of release 0.2.0 searches for its cluster as a client, without its ID.
    fn authorize_server(&self, local: &LocalMember, peer: &PeerCredential) -> Result<(), String> {
        let certificate = &peer.certificate;
        self.check_usage(certificate)?;
        match self.trusted_addresses(local).any(|server| self.names(local, certificate, server)) {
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
    pub(super) fn permission(
        &self,
        local: &LocalMember,
        connection: &OpenConnection,
    ) -> Permission {
        let Some(peer) = &connection.certificate else { return Permission::Member };
        self.permission_of(local, peer, connection.session.member.id).unwrap_or_else(|refusal| {
            self.rejections.report(Port::Native, peer.remote, refusal);
            Permission::None
        })
    }

    /// Whether the standing of a probed server is credible. Its certificate must be one that could
    /// speak for its ID.
    pub(in crate::server) fn may_report(
        &self,
        local: &LocalMember,
        credential: Option<&PeerCredential>,
        peer: &PeerSession,
    ) -> bool {
        credential.is_none_or(|it| {
            self.permission_of(local, it, peer.member.id) == Ok(Permission::Member)
        })
    }

    /// Whether an applicant may send `status`; `None` stands for any other message. The certificate
    /// must name the address with which it requests to join.
    pub(super) fn admits_from_applicant(
        &self,
        local: &LocalMember,
        connection: &OpenConnection,
        status: Option<&BootstrapStatus>,
    ) -> bool {
        let Some(peer) = &connection.certificate else { return false };
        let (certificate, id) = (&peer.certificate, connection.session.member.id);
        let refusal = match status {
            Some(BootstrapStatus::New { .. } | BootstrapStatus::Agreed(_)) => return true,
            Some(BootstrapStatus::Joining { address })
                if self.names(local, certificate, (id, address)) =>
            {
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

    /// Whether only the server that waits to join says that its address belongs to its ID.
    pub(in crate::server) fn is_unconfirmed_applicant(
        &self,
        local: &LocalMember,
        request: &JoinRequest,
    ) -> bool {
        self.permission(local, &request.connection) != Permission::Member
    }

    /// A client's certificate is a peer's only if servers dial with separate ones.
    fn check_usage(&self, certificate: &PeerCertificate) -> Result<(), String> {
        if certificate.is_for_servers() || self.accepts_client_certificates {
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
