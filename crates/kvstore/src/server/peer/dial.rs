//! Connects to another server and shakes hands with it.

use std::fmt;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use raft::bootstrap::ServerAddr;
use raft::node::NodeId;
use raft::storage::DirEpoch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::other_program::OtherProgram;
use super::{PeerCredential, ack_timeout};
use crate::config::{TlsMode, Url, host_of, socket_path};
use crate::peer_identity::{OTHER_NAME, PeerSession};
use crate::server::events::etcd;
use crate::server::net::source_address::{connect_within, source_address};
use crate::server::net::stream_listener::UNIX_REMOTE;
use crate::server::platform;
use crate::server::state::{Server, SharedServer};
use crate::server::tls::connect_unverified;
use crate::tls::{Remote, explain};
use crate::transport::buffered_socket::BufferedSocket;
use crate::wire::frame::{self, HANDSHAKE_FRAME_BYTES_MAX};
use crate::wire::handshake::{
    Answer, Hello, PeerHello, Refused, RefusedReason, Role, Timing, VersionRange,
};
use crate::wire::relay::{DUPLEX_HELLO, Directions, RELAY_HELLO};
use crate::wire::standing::PROBE_HELLO;

/// How long an IP address may take to accept a connection. The lookup has its own limit. A dial is
/// retried at once, so a longer wait would only leave longer pauses between the kernel's SYNs.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// How long the TLS handshake may take, and then the hello. Packets may be lost, a proxy may have
/// to connect first, and the other server may look up the names in this server's certificate.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a dial may take before the next URL of the same peer is tried in parallel.
const NEXT_URL_AFTER: Duration = Duration::from_millis(100);

/// What a connection is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::server) enum Purpose {
    /// Raft's messages, and what servers say of themselves.
    Raft,
    /// Snapshots.
    Snapshots,
    /// The bytes of one client.
    Relay,
    /// The standing of the other side. The handshake also shows whether the clusters differ.
    Probe,
    /// The standing of the other side, even if it belongs to another cluster of the same name.
    ProbeAnyCluster,
}

/// Whether a connection uses TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scheme {
    Plaintext,
    Tls,
}

impl Scheme {
    fn of(has_tls: bool) -> Scheme {
        if has_tls { Scheme::Tls } else { Scheme::Plaintext }
    }
}

pub(in crate::server) enum ConnectError {
    /// The machine is there, and no process listens at the address.
    NobodyListens,
    /// The lookup or the connection has failed, for this reason.
    Unreachable(String),
    /// A program accepts the connection and does not answer in time.
    NoAnswer(Rc<BufferedSocket>),
    /// The same, during the TLS handshake.
    NoTlsAnswer,
    /// Another program answers.
    OtherProgram(OtherProgram),
    /// A server that does not accept this one, or that this one does not accept.
    Refused(String),
    /// The same, because the connection is plaintext.
    TlsRequired(String),
    /// A server that has seen a later start of this one: its directory is an older copy.
    RolledBack(String),
    /// One side has rejected the certificate of the other, or the other does not use TLS.
    Tls(String),
}

impl ConnectError {
    /// Whether a server has responded, and one side has rejected the other.
    pub(super) fn is_refusal(&self) -> bool {
        matches!(self, Self::Refused(_) | Self::TlsRequired(_) | Self::RolledBack(_) | Self::Tls(_))
    }

    /// Orders the errors of the URLs of one peer; the highest is reported. In particular, its
    /// process counts as gone only if every URL refuses the connection.
    fn weight(&self) -> u8 {
        match self {
            Self::NobodyListens => 0,
            Self::Unreachable(_) => 1,
            Self::NoAnswer(_) | Self::NoTlsAnswer | Self::OtherProgram(_) => 2,
            Self::Tls(_) => 3,
            Self::Refused(_) | Self::TlsRequired(_) => 4,
            Self::RolledBack(_) => 5,
        }
    }
}

impl fmt::Display for ConnectError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NobodyListens => f.write_str("connection refused"),
            Self::NoAnswer(_) => f.write_str("the handshake timed out"),
            Self::NoTlsAnswer => f.write_str("the TLS handshake timed out"),
            Self::OtherProgram(program) => write!(f, "{program} responds"),
            Self::Unreachable(reason)
            | Self::Refused(reason)
            | Self::TlsRequired(reason)
            | Self::RolledBack(reason)
            | Self::Tls(reason) => f.write_str(reason),
        }
    }
}

impl From<io::Error> for ConnectError {
    fn from(error: io::Error) -> Self {
        match (explain(&error, Remote::Peer), error.kind()) {
            (Some(reason), _) => ConnectError::Tls(reason),
            (None, io::ErrorKind::ConnectionRefused) => ConnectError::NobodyListens,
            (None, io::ErrorKind::UnexpectedEof) => {
                ConnectError::Unreachable("connection closed during the handshake".to_owned())
            }
            (None, _) => ConnectError::Unreachable(error.to_string()),
        }
    }
}

/// A connection after its handshake.
pub(in crate::server) struct Handshaken {
    pub(in crate::server) socket: Rc<BufferedSocket>,
    /// Who answered.
    pub(in crate::server) session: PeerSession,
    /// Its certificate, if peers are verified.
    pub(in crate::server) certificate: Option<PeerCredential>,
    /// Its heartbeat interval and election timeout.
    pub(super) timing: Timing,
    /// What was read beyond the handshake.
    pub(in crate::server) input: BytesMut,
}

/// Connects and shakes hands with the server at an address, which is that of `to` if it is known
/// who listens there. Of several URLs of that server, the first that succeeds is used.
pub(in crate::server) async fn connect(
    server: &SharedServer,
    to: Option<&ServerAddr>,
    address: &str,
    purpose: Purpose,
) -> Result<Handshaken, ConnectError> {
    let urls = server.borrow().authorizer.urls_of(&server.borrow().local, address);
    if urls.is_empty() {
        return connect_unlisted(server, to, address, purpose).await;
    }
    let (mut urls, mut dials) = (urls.into_iter().peekable(), JoinSet::new());
    let mut failure = ConnectError::NobodyListens;
    loop {
        let mut patience = NEXT_URL_AFTER;
        if let Some(url) = urls.next() {
            // Plaintext must not win merely because a TLS handshake takes longer.
            if url.has_tls && urls.peek().is_some_and(|next| !next.has_tls) {
                patience = CONNECT_TIMEOUT;
            }
            let (server, to) = (Rc::clone(server), to.cloned());
            let scheme = server.borrow().scheme_for(address, &url);
            dials.spawn_local(async move {
                connect_url(&server, to.as_ref(), (scheme, &url.address), purpose).await
            });
        }
        let ended = tokio::select! {
            ended = dials.join_next() => ended,
            () = sleep(patience), if urls.len() > 0 => continue,
        };
        match ended.map(|result| result.map_err(io::Error::from)?) {
            Some(Ok(handshaken)) => return Ok(handshaken),
            Some(Err(error)) => {
                failure = std::cmp::max_by_key(error, failure, ConnectError::weight)
            }
            None => return Err(failure),
        }
    }
}

/// Dials an address that has no URLs with this server's own scheme. With etcd's flags, the scheme
/// that the member has published comes next, because members change theirs one at a time.
async fn connect_unlisted(
    server: &SharedServer,
    to: Option<&ServerAddr>,
    address: &str,
    purpose: Purpose,
) -> Result<Handshaken, ConnectError> {
    let own = Scheme::of(server.borrow().settings.peer_has_tls());
    let failure = match connect_url(server, to, (own, address), purpose).await {
        result @ (Ok(_) | Err(ConnectError::NobodyListens)) => return result,
        Err(failure) => failure,
    };
    let published = server.borrow_mut().published_scheme(address);
    let Some(other) = published.filter(|scheme| *scheme != own) else { return Err(failure) };
    let result = connect_url(server, to, (other, address), purpose).await;
    result.map_err(|error| std::cmp::max_by_key(failure, error, ConnectError::weight))
}

impl Server {
    /// The server `id` has refused a dial because it belongs to another cluster.
    fn on_cluster_refusal(&mut self, id: NodeId, refused: &Refused, purpose: Purpose) {
        // Startup scripts take this event to mean that the data of this server is obsolete.
        if !matches!(purpose, Purpose::Probe | Purpose::ProbeAnyCluster) {
            self.events.log(etcd::cluster_mismatch(id));
        }
        if !refused.text.starts_with(OTHER_NAME) {
            self.note_other_cluster(id);
        }
    }

    /// A server that admits only verified peers sends its data in plaintext only with
    /// `dial_http_urls`, and only to a URL that an administrator has given as http.
    fn scheme_for(&self, address: &str, url: &Url) -> Scheme {
        let settings = &self.settings;
        // The settings of a restart may be outdated, and the reports of peers may be forged.
        let is_recorded = match self.local.members().and_then(|it| it.urls_of(address)) {
            Some(recorded) => Url::parse_peers(recorded).any(|it| it == *url),
            None => {
                !settings.config.node.cluster_exists
                    && settings.peer_urls_of(address).is_some_and(|urls| urls.contains(url))
            }
        };
        let may_use_plaintext = settings.config.tls.as_ref().is_none_or(|tls| {
            !tls.admits_only_verified_peers() || tls.peer_policy.dial_http_urls && is_recorded
        });
        Scheme::of(url.has_tls || !may_use_plaintext)
    }

    /// The scheme that the log has for the member at `address`, if this server may use it.
    fn published_scheme(&mut self, address: &str) -> Option<Scheme> {
        let Server { settings, local, authorizer, .. } = self;
        let tls = settings.config.tls.as_ref().filter(|tls| tls.admits_only_verified_peers());
        if !settings.config.node.prefer_listed_addr
            || tls.is_some_and(|tls| !tls.peer_policy.dial_http_urls)
        {
            return None;
        }
        let (member, _) = local.members()?.addresses().find(|(_, at)| *at == address)?;
        let (me, replica) = (local.me, local.replica_mut()?);
        let mut published = |member| authorizer.published_schemes.has_tls(replica, member);
        // A peer publishes its scheme itself, so it must not be able to leave TLS that way. Only a
        // server that has just switched to TLS, and was published as http, trusts that scheme.
        let may_use_plaintext = tls.is_none() || published(me) == Some(false);
        published(member).filter(|has_tls| *has_tls || may_use_plaintext).map(Scheme::of)
    }
}

async fn connect_url(
    server: &SharedServer,
    to: Option<&ServerAddr>,
    (scheme, address): (Scheme, &str),
    purpose: Purpose,
) -> Result<Handshaken, ConnectError> {
    let settings = Rc::clone(&server.borrow().settings);
    let tls = settings.config.tls.as_ref().filter(|tls| tls.peer_policy.mode != TlsMode::Off);
    let mut result = shake_hands(server, to, (scheme, address), purpose).await;
    // Members move to TLS one at a time. A URL with TLS never falls back to plaintext.
    if (tls.is_some() || server.borrow().local.knows_members())
        && matches!(&result, Err(ConnectError::TlsRequired(_)))
    {
        let upgraded = Box::pin(shake_hands(server, to, (Scheme::Tls, address), purpose)).await;
        // For a server without a certificate, the first refusal has the better advice.
        if upgraded.is_ok() || tls.is_some() {
            result = upgraded;
        }
    }
    result.map_err(|error| match (error, to) {
        (ConnectError::Tls(reason), Some(_)) => {
            ConnectError::Tls(format!("at {address}, {reason}"))
        }
        (error, _) => error,
    })
}

/// An operator who raises the election timeout has a slow network, so every limit follows it.
fn limit(server: &SharedServer, at_least: Duration) -> Duration {
    server.borrow().settings.election_timeout_max().max(at_least)
}

/// Opens a connection. Returns what it has already read.
async fn open(
    server: &SharedServer,
    (scheme, address): (Scheme, &str),
) -> Result<(BufferedSocket, BytesMut, Option<PeerCredential>), ConnectError> {
    let source =
        source_address(&server.borrow().settings.config.node, &server.borrow().local.address);
    let socket = connect_within(source, address, limit(server, CONNECT_TIMEOUT)).await?;
    // What the other side does not acknowledge for so long is lost with the connection: after a
    // partition a new one works at once, where the old one would wait for its own timers.
    let unacknowledged_max = ack_timeout::short(&server.borrow().settings);
    if socket_path(address).is_none() {
        platform::set_unacknowledged_max(&socket, unacknowledged_max)?;
    }
    if scheme == Scheme::Plaintext {
        return Ok((BufferedSocket::new(socket), BytesMut::new(), None));
    }
    let tls = server.borrow().tls.clone().filter(|it| it.config.peer_policy.mode != TlsMode::Off);
    let needs_certificate = tls.as_ref().is_some_and(|tls| tls.config.verifies_peers());
    let remote = socket.peer_addr().unwrap_or(UNIX_REMOTE);
    let limit = limit(server, HANDSHAKE_TIMEOUT);
    let tls = match tls {
        Some(tls) => timeout(limit, tls.connect(&socket, address)).await,
        None => timeout(limit, connect_unverified(&socket, address)).await,
    };
    let tls = tls.map_err(|_| ConnectError::NoTlsAnswer)??;
    if needs_certificate && tls.peer.is_none() {
        return Err(ConnectError::Tls("the peer's certificate cannot be read".to_owned()));
    }
    let certificate = tls.peer.map(|certificate| PeerCredential::new(certificate, remote));
    Ok((BufferedSocket::with_tls(socket, Some(tls.session)), tls.input, certificate))
}

/// The handshake accepts a name that is configured for any server. It must be one for `id`.
fn check_name(
    credential: Option<&PeerCredential>,
    id: NodeId,
    address: &str,
) -> Result<(), ConnectError> {
    match credential.map(|it| &it.certificate).filter(|it| !it.names(id, address)) {
        None => Ok(()),
        Some(certificate) => Err(ConnectError::Tls(format!(
            "the peer's certificate does not name {id} or its host {}: it names {}",
            host_of(address),
            certificate.describe()
        ))),
    }
}

async fn shake_hands(
    server: &SharedServer,
    to: Option<&ServerAddr>,
    (scheme, address): (Scheme, &str),
    purpose: Purpose,
) -> Result<Handshaken, ConnectError> {
    let id = to.map(|to| to.id);
    let (socket, mut input, certificate) = open(server, (scheme, address)).await?;
    id.map_or(Ok(()), |id| check_name(certificate.as_ref(), id, address))?;
    let socket = Rc::new(socket);
    let (me, hello) = (server.borrow().local.me, server.borrow().local.identity().hello_to(to));
    let epoch = DirEpoch::from(hello.epoch);
    let may_count_undialed = {
        let local = &server.borrow().local;
        local.membership.may_count_undialed(&local.own())
    };
    let (role, flags) = match purpose {
        Purpose::Raft if may_count_undialed => (Role::Peer(hello), DUPLEX_HELLO),
        Purpose::Raft => (Role::Peer(hello), 0),
        Purpose::Snapshots => (Role::Snapshots(hello), 0),
        Purpose::Relay => (Role::Peer(hello), RELAY_HELLO),
        Purpose::Probe => (Role::Peer(hello), PROBE_HELLO),
        Purpose::ProbeAnyCluster => {
            (Role::Peer(PeerHello { cluster_id: None, ..hello }), PROBE_HELLO)
        }
    };
    let hello = Hello { versions: VersionRange::OURS, role };
    socket
        .append(|out| frame::encode(out, flags, &hello, HANDSHAKE_FRAME_BYTES_MAX))
        .map_err(io::Error::other)?;
    socket.flush();
    let answer = read_answer(&socket, &mut input);
    let Ok(answer) = timeout(limit(server, HANDSHAKE_TIMEOUT), answer).await else {
        return Err(match input.is_empty() {
            true => ConnectError::NoAnswer(socket),
            false => ConnectError::OtherProgram(OtherProgram::recognise(&input)),
        });
    };
    let (answer, directions) = answer?;
    if me != server.borrow().local.me {
        let reason = "this server has taken a new incarnation";
        return Err(ConnectError::Unreachable(reason.to_owned()));
    }
    match answer {
        Answer::Welcome(_) if purpose == Purpose::Relay && !directions.relays => {
            Err(ConnectError::Refused("this release accepts no relayed clients".to_owned()))
        }
        // A server that has seen nothing later than what this one just said is mistaken.
        Answer::Refused(Refused { reason: RefusedReason::RolledBack { seen }, text })
            if epoch.is_rolled_back_from(seen.into()) =>
        {
            Err(ConnectError::RolledBack(text))
        }
        Answer::Refused(refused) if refused.requires_tls() => {
            Err(ConnectError::TlsRequired(refused.text))
        }
        Answer::Refused(refused) => {
            if let (RefusedReason::Cluster, Some(id)) = (&refused.reason, id) {
                server.borrow_mut().on_cluster_refusal(id, &refused, purpose);
            }
            Err(ConnectError::Refused(refused.with_advice()))
        }
        Answer::Welcome(mut welcome) => {
            welcome.cluster_id.take_if(|_| purpose == Purpose::ProbeAnyCluster);
            let session = server.borrow().local.identity().check_welcome(id, address, &welcome);
            let session = session.map_err(ConnectError::Refused)?;
            check_name(certificate.as_ref(), session.member.id, address)?;
            Ok(Handshaken { socket, session, certificate, timing: welcome.timing, input })
        }
    }
}

async fn read_answer(
    socket: &BufferedSocket,
    input: &mut BytesMut,
) -> Result<(Answer, Directions), ConnectError> {
    let Ok(frame) = socket.first_frame(input).await? else {
        return Err(ConnectError::OtherProgram(OtherProgram::recognise(input)));
    };
    let answer = Answer::decode(frame.kind, &frame.body).map_err(io::Error::other)?;
    Ok((answer, frame.request_id.into()))
}

/// Ends a connection on which no answer came in time, and reads what still comes. Programs
/// that read lines, as many HTTP servers do, answer a handshake only when they see its end.
pub(super) async fn read_late_answer(socket: &BufferedSocket) -> Option<OtherProgram> {
    socket.end_writing().ok()?;
    let mut input = BytesMut::new();
    let first = timeout(CONNECT_TIMEOUT, socket.first_frame(&mut input)).await;
    first.ok()?.ok()?.is_err().then(|| OtherProgram::recognise(&input))
}
