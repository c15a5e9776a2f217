//! Accepts connections, of clients and of other servers alike, and learns from the first frame
//! which they are. The listener reads little, and not for long, before that.

pub(in crate::server) mod greeting;

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use tokio::net::TcpStream;
use tokio::task::{JoinSet, spawn_local, yield_now};
use tokio::time::{sleep, timeout};

use super::access::{self, Link};
use super::connection_limits::{ConnectionLimits, PendingHandshake, ServerKind};
use super::endpoint::Accepts;
use super::stream_listener::{StreamListener, UNIX_REMOTE, probe_when_idle};
use super::{peer_http, relay};
use crate::frontend::{ConnectionSlot, Layer, NewClient, WorkerPool};
use crate::peer_identity::{PeerSession, read_hello};
use crate::server::membership::probe;
use crate::server::peer::dial;
use crate::server::peer::{self, PeerCredential};
use crate::server::platform;
use crate::server::state::{Server, SharedServer};
use crate::server::tls::{Port, Purpose, close_gently, starts_with_tls};
use crate::service::Caller;
use crate::tls::is_tls_record;
use crate::transport::buffered_socket::BufferedSocket;
use crate::wire::frame::{self, Frame, FrameError, HANDSHAKE_FRAME_BYTES_MAX};
use crate::wire::handshake::{ClusterClaim, Refused, RefusedReason, Role, level_of_version};
use crate::wire::relay::{DUPLEX_HELLO, Directions, RELAY_HELLO, Relayed, fingerprint};
use crate::wire::standing::PROBE_HELLO;
use crate::wire::texts::TLS_REQUIRED;
use crate::wire::{Message, PROTOCOL_VERSION_MAX};

/// How long a connection may take to say what it is.
const HELLO_TIMEOUT: Duration = Duration::from_secs(2);

/// Wait after a failed accept, when there are too many open files for instance.
pub(super) const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The connections that are accepted before the event loop gets a turn. A flood of connections
/// would otherwise keep the thread busy for longer than an election timeout.
pub(super) const ACCEPTS_PER_TURN: u64 = 16;

/// One socket of `listen`.
pub(super) struct NativeListener {
    pub(super) socket: StreamListener,
    pub(super) accepts_plaintext_peers: bool,
}

/// What the listeners of the binary protocol share.
pub(super) struct Reception {
    pub(super) server: SharedServer,
    pub(super) workers: Rc<WorkerPool>,
    pub(super) limits: Rc<ConnectionLimits>,
    /// The TCP listeners that serve clients instead of `addr`.
    pub(super) client_listeners: Vec<(SocketAddr, Accepts)>,
}

/// A connection that a [`NativeListener`] has accepted.
struct Incoming {
    socket: TcpStream,
    remote: SocketAddr,
    accepts_plaintext_peers: bool,
}

/// Accepts connections on every listener, for as long as the tasks are kept.
pub(super) fn accept_all(reception: &Rc<Reception>, listeners: Vec<NativeListener>) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    for listener in listeners {
        tasks.spawn_local(accept(Rc::clone(reception), listener));
    }
    tasks
}

async fn accept(
    reception: Rc<Reception>,
    NativeListener { socket: listener, accepts_plaintext_peers }: NativeListener,
) {
    let has_tls = reception.server.borrow().tls.is_some();
    for count in 1..=u64::MAX {
        if has_tls && count.is_multiple_of(ACCEPTS_PER_TURN) {
            yield_now().await;
        }
        let Ok(accepted) = listener.accept().await else {
            // Nothing is wrong with the listener itself: wait for files to be closed.
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let Some((socket, remote)) = accepted else { continue };
        let incoming = Incoming { socket, remote, accepts_plaintext_peers };
        let server = Rc::clone(&reception.server);
        reception.spawn(remote, async move { open(&server, incoming).await });
    }
}

/// Has the kernel end a connection whose other side has vanished: a machine that lost its power or
/// its network says no goodbye, and would keep its place for ever. A silent one is asked from time
/// to time whether it is still there, and one that owes an answer has [`UNACKNOWLEDGED_MAX`].
fn notice_vanished(socket: &TcpStream) -> io::Result<()> {
    probe_when_idle(socket)?;
    platform::set_unacknowledged_max(socket, UNACKNOWLEDGED_MAX)
}

/// How long sent data may stay without an acknowledgement. By itself the kernel sends it again for
/// a quarter of an hour.
///
/// The time also runs while the other side's buffer is full because its program does not read
/// (`tcp(7)`, `TCP_USER_TIMEOUT`), and begins anew when that has room for a good part of what
/// waits. A client that reads 10 kB a second makes such room in time. One that reads next to
/// nothing of a large answer loses its connection, as it does when it stops reading a scan or a
/// snapshot. Small answers fit into the buffers, so a client that only stands still keeps its
/// connection.
const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(30);

/// What TLS has established about the other side of a connection.
enum Credential {
    /// It has sent plaintext, which this server may accept from clients, from peers, or from both.
    Plaintext {
        for_clients: bool,
        for_peers: bool,
    },
    Client(Caller),
    Peer(PeerCredential),
    /// It has used TLS as a peer, and this server does not verify peers.
    UnverifiedPeer,
    /// It has used TLS as an HTTP client, which gives no access to the binary protocol.
    PeerHttp,
    /// It has the certificate of a peer, and is refused for this reason.
    Rejected(String),
}

/// A connection that has sent its first frame, or bytes that are no frame.
struct Opened {
    socket: BufferedSocket,
    port: Port,
    /// The address that the other side has dialed. A Unix socket has none.
    dialed: Option<SocketAddr>,
    remote: SocketAddr,
    credential: Credential,
    first: Result<Frame, FrameError>,
    /// What was read after the first frame.
    input: BytesMut,
}

impl Opened {
    async fn read(
        (socket, layer): (TcpStream, Layer),
        (port, remote): (Port, SocketAddr),
        credential: Credential,
    ) -> io::Result<Opened> {
        if remote != UNIX_REMOTE {
            notice_vanished(&socket)?;
        }
        let dialed = socket.local_addr().ok();
        let (socket, mut input) = match layer {
            Layer::Plaintext(_) => (BufferedSocket::new(socket), BytesMut::new()),
            Layer::Tls(session, input) => (BufferedSocket::with_tls(socket, Some(session)), input),
        };
        let first = timeout(HELLO_TIMEOUT, socket.first_frame(&mut input)).await??;
        Ok(Opened { socket, port, dialed, remote, credential, first, input })
    }

    fn link(&self) -> Link {
        Link::of(self.socket.tls_chain().as_deref())
    }

    fn begins_relay(&self) -> bool {
        self.first.as_ref().is_ok_and(|hello| hello.request_id == RELAY_HELLO)
    }
}

/// Completes the TLS handshake, if the connection begins with one, and reads the first frame.
async fn open(server: &SharedServer, incoming: Incoming) -> io::Result<Opened> {
    let Incoming { socket, remote, accepts_plaintext_peers } = incoming;
    let (tls, mut layer) = (server.borrow().tls.clone(), Layer::Plaintext(None));
    let credential = match tls {
        Some(tls) if timeout(HELLO_TIMEOUT, starts_with_tls(&socket)).await?? => {
            let established = match tls.accept(&socket, Port::Native, remote).await {
                Ok(established) => established,
                Err(reason) => {
                    server.borrow().rejections.report(Port::Native, remote, reason);
                    close_gently(socket).await;
                    return Err(io::ErrorKind::PermissionDenied.into());
                }
            };
            layer = Layer::Tls(established.session, established.input);
            match established.peer {
                Some(peer) => {
                    let members = peer_http::server_addresses(&server.borrow().local);
                    match tls.check_source(peer.hosts(), remote, &members).await {
                        Ok(()) => Credential::Peer(PeerCredential::new(peer, remote)),
                        Err(reason) => Credential::Rejected(reason),
                    }
                }
                None if established.purpose == Purpose::PeerHttp => Credential::PeerHttp,
                None if established.purpose != Purpose::Peer => {
                    Credential::Client(established.caller)
                }
                None if !tls.config.verifies_peers() => Credential::UnverifiedPeer,
                None => return Err(io::ErrorKind::InvalidData.into()),
            }
        }
        Some(tls) => Credential::Plaintext {
            for_clients: tls.accepts_plaintext_clients(),
            for_peers: accepts_plaintext_peers,
        },
        None => Credential::Plaintext { for_clients: true, for_peers: true },
    };
    Opened::read((socket, layer), (Port::Native, remote), credential).await
}

impl Reception {
    /// Serves a client of the binary protocol that has connected to an HTTP address.
    pub(super) fn serve_client(
        self: &Rc<Self>,
        stream: (TcpStream, Layer),
        (remote, caller): (SocketAddr, Caller),
    ) {
        let credential = Credential::Client(caller);
        self.spawn(remote, Opened::read(stream, (Port::Clients, remote), credential));
    }

    fn spawn(
        self: &Rc<Self>,
        remote: SocketAddr,
        opening: impl Future<Output = io::Result<Opened>> + 'static,
    ) {
        let (reception, pending) = (Rc::clone(self), self.limits.add_pending(remote.ip()));
        spawn_local(async move {
            // A connection that ends badly concerns its other end alone.
            let _ = reception.shake_hands(opening, &pending).await;
            reception.limits.handshake_done(&pending);
        });
    }

    /// Reads the first frame, responds to it, and serves the client or peer that sent it.
    async fn shake_hands(
        &self,
        opening: impl Future<Output = io::Result<Opened>>,
        pending: &Rc<PendingHandshake>,
    ) -> io::Result<()> {
        let Reception { server, workers, limits, .. } = self;
        let opening = async {
            let opened = opening.await?;
            let is_http = opened.first.is_err()
                && opened.port == Port::Native
                && !matches!(opened.credential, Credential::Plaintext { for_peers: false, .. })
                && peer_http::admits(server, &opened.socket, &opened.input, opened.remote).await;
            io::Result::Ok((opened, is_http))
        };
        let (opened, is_http) = pending.unless_evicted(opening).await??;
        // A connection stays pending while it waits for a slot, which limits the number that wait.
        if is_http {
            let served = peer_http::serve(workers, limits, opened.socket, opened.input);
            return pending.unless_evicted(served).await?;
        }
        let refused = match identify(server, &opened) {
            Ok((version, accepted)) => {
                let admitted = pending.unless_evicted(admit(server, limits, &accepted)).await?;
                limits.handshake_done(pending);
                match admitted {
                    Ok(slot) => return self.serve(opened, (version, accepted), slot).await,
                    Err(refused) => refused,
                }
            }
            Err(refused) => refused,
        };
        let mut directions = Directions::default();
        if opened.port == Port::Native
            && refused.reason == RefusedReason::Identity
            && let Some(dialed) = opened.dialed
            && let Some(port) = access::client_port(&self.client_listeners, dialed, opened.link())
        {
            let own = server.borrow().local.identity().welcome(PROTOCOL_VERSION_MAX);
            (directions.client_port, directions.fingerprint) = (Some(port), fingerprint(&own));
        }
        respond(&opened.socket, directions, &refused)?;
        let socket = opened.socket.into_socket();
        // A ClientHello is longer than what has been read.
        if is_tls_record(&opened.input) {
            pending.unless_evicted(close_gently(socket)).await?;
        }
        Ok(())
    }

    /// Welcomes a client or a peer, and serves it.
    async fn serve(
        &self,
        opened: Opened,
        (version, accepted): (u16, Accepted),
        slot: ConnectionSlot,
    ) -> io::Result<()> {
        let (server, begins_relay) = (&self.server, opened.begins_relay());
        let Opened { socket, credential, remote: address, mut input, .. } = opened;
        welcome(&server.borrow(), &socket, (version, &accepted), &slot)?;
        let (caller, certificate) = match credential {
            Credential::Client(caller) => (caller, None),
            Credential::Peer(certificate) => (Caller::Server, Some(certificate)),
            _ => (Caller::Anonymous, None),
        };
        let client = match accepted {
            Accepted::Client { needs_auth } if begins_relay => {
                let (client, handle) =
                    (Relayed { version, caller, address, needs_auth }, self.workers.handle());
                let relay = Box::pin(relay::serve(server, &handle, (socket, input), client));
                return self.with_second_slot(slot, relay).await;
            }
            Accepted::Client { needs_auth } => Relayed { version, caller, address, needs_auth },
            Accepted::Relay(session) => {
                let mut client: Relayed = tokio::select! {
                    client = relay::read(&socket, &mut input) => client?,
                    () = slot.evicted() => return Ok(()),
                };
                if !peer::relay::is_trusted(server, &session, certificate.as_ref()).await {
                    return Ok(());
                }
                client.version = client.version.min(PROTOCOL_VERSION_MAX);
                let welcome = server.borrow().local.identity().welcome(client.version);
                respond(&socket, Directions::default(), &welcome)?;
                client
            }
            Accepted::Peer(session) => {
                return peer::inbound::serve(server, socket, session, certificate, input).await;
            }
            Accepted::Probe(_) => return probe::respond(server, &socket).await,
            Accepted::Snapshots(session) => {
                return peer::snapshots::serve(server, socket, session, certificate, input).await;
            }
        };
        let Relayed { version, caller, address, needs_auth } = client;
        let level = level_of_version(version);
        self.workers.serve(NewClient { socket, input, level, slot, caller, needs_auth, address })
    }

    /// Runs a relay, whose connection to the other member needs a file descriptor too.
    async fn with_second_slot(
        &self,
        first: ConnectionSlot,
        relay: impl Future<Output = io::Result<()>>,
    ) -> io::Result<()> {
        let second = tokio::select! {
            second = self.limits.admit_client() => second,
            () = first.evicted() => return Ok(()),
        };
        tokio::select! {
            result = relay => result,
            () = first.evicted() => Ok(()),
            () = second.evicted() => Ok(()),
        }
    }
}

fn respond(socket: &BufferedSocket, directions: Directions, with: &impl Message) -> io::Result<()> {
    let encode =
        |out: &mut _| frame::encode(out, directions.into(), with, HANDSHAKE_FRAME_BYTES_MAX);
    socket.append(encode).map_err(io::Error::other)?;
    socket.flush();
    Ok(())
}

/// A slot for a connection of that kind, unless there are too many from other servers.
async fn admit(
    server: &SharedServer,
    limits: &ConnectionLimits,
    accepted: &Accepted,
) -> Result<ConnectionSlot, Refused> {
    let peer = match accepted {
        Accepted::Relay(peer) if server.borrow().local.is_member(peer.member) => {
            return Ok(limits.admit_relayed().await);
        }
        Accepted::Client { .. } | Accepted::Relay(_) => return Ok(limits.admit_client().await),
        Accepted::Peer(peer) | Accepted::Probe(peer) | Accepted::Snapshots(peer) => peer,
    };
    let is_member = server.borrow().local.is_listed(peer.member.id);
    let kind = if is_member { ServerKind::Member } else { ServerKind::UnknownServer };
    let text = "this server has reached its limit of connections from other servers";
    limits.admit_server(kind).ok_or_else(|| Refused::new(RefusedReason::TooManyConnections, text))
}

/// What a connection was accepted as.
enum Accepted {
    /// A client, which may be served always or only while auth is enabled.
    Client { needs_auth: bool },
    /// Another server.
    Peer(PeerSession),
    /// The same, on a connection that carries nothing but snapshots.
    Snapshots(PeerSession),
    /// The same, on a connection that carries the bytes of one of its clients.
    Relay(PeerSession),
    /// The same, which only requests the standing of this server.
    Probe(PeerSession),
}

/// Reads the hello, and checks that the credential of the connection allows its role.
fn authorize(server: &mut Server, opened: &Opened) -> Result<(u16, Role), Refused> {
    let Opened { port, remote, .. } = *opened;
    // At a peer URL, plaintext is read only to direct a client to a client URL.
    let is_stray = opened.first.is_err() && !server.settings.config.node.clients_at_addr;
    if let Credential::Plaintext { for_clients, for_peers: false } = opened.credential
        && (!for_clients || is_stray)
    {
        return Err(refuse_plaintext(server, remote));
    }
    let frame = opened.first.as_ref().map_err(|error| {
        if server.tls.is_none() && is_tls_record(&opened.input) {
            server.rejections.report_unexpected_tls(port, remote);
        }
        let text =
            format!("this is a kvctl server, and the connection sent no kvctl handshake: {error}");
        Refused::new(RefusedReason::WrongMagic, text)
    })?;
    let (version, role) = read_hello(frame)?;
    let authorized = match (&opened.credential, &role) {
        (Credential::Plaintext { for_clients: false, .. }, Role::Client(_))
        | (Credential::Plaintext { for_peers: false, .. }, Role::Peer(_) | Role::Snapshots(_)) => {
            return Err(refuse_plaintext(server, remote));
        }
        (Credential::Plaintext { .. }, _)
        | (Credential::Client(_), Role::Client(_))
        | (Credential::UnverifiedPeer, Role::Peer(_) | Role::Snapshots(_)) => Ok(()),
        // It would otherwise avoid the certificate that clients need.
        (Credential::UnverifiedPeer, Role::Client(_)) => {
            Err("an unverified peer connection claims to be a client; connect as a client"
                .to_owned())
        }
        (Credential::Peer(certificate), role) => server.authorizer.authorize_hello(
            &server.local,
            &mut server.bootstrap,
            certificate,
            role,
        ),
        (Credential::Rejected(reason), _) => Err(reason.clone()),
        (Credential::PeerHttp, _) => {
            Err("the connection has the TLS settings of HTTP; offer the ALPN protocol \"kvctl\""
                .to_owned())
        }
        (Credential::Client(_), _) => {
            Err("a client connection claims to be a peer; peers need a peer certificate".to_owned())
        }
    };
    authorized.map(|()| (version, role)).map_err(|reason| {
        server.rejections.report(port, remote, reason.as_str());
        Refused::new(RefusedReason::Identity, reason)
    })
}

fn refuse_plaintext(server: &Server, remote: SocketAddr) -> Refused {
    server.rejections.report_plaintext(Port::Native, remote);
    let text = format!(
        "{TLS_REQUIRED}; use a kvctl with TLS support, and give it --cacert or a [tls] table"
    );
    Refused::new(RefusedReason::Identity, text)
}

/// Applies the rules of `access.rs` to a client. Returns whether it needs auth.
fn check_access(server: &Server, opened: &Opened) -> Result<bool, Refused> {
    let Opened { port, dialed, remote, .. } = *opened;
    let is_member = matches!(opened.credential, Credential::Peer(_));
    if port == Port::Native && !server.settings.config.node.clients_at_addr && !is_member {
        return Err(access::refuse_at_peer_url());
    }
    let needs_auth = access::needs_auth(&server.settings, opened.link(), (dialed, remote));
    if needs_auth && !access::is_auth_enabled(&server.local) {
        return Err(access::refuse_unauthenticated());
    }
    Ok(needs_auth)
}

fn identify(server: &SharedServer, opened: &Opened) -> Result<(u16, Accepted), Refused> {
    let mut server = server.borrow_mut();
    let (version, role) = authorize(&mut server, opened)?;
    if server.is_stopping {
        let text = "this server is shutting down";
        return Err(Refused::new(RefusedReason::ShuttingDown, text));
    }
    let flags = opened.first.as_ref().map_or(0, |it| it.request_id);
    let accepted = match role {
        Role::Client(claim) => {
            let needs_auth = check_access(&server, opened)?;
            check_claim(&claim, &server.local.cluster, server.local.cluster_id())?;
            Accepted::Client { needs_auth }
        }
        Role::Peer(hello) if opened.begins_relay() => {
            Accepted::Relay(server.check_hello(&hello, version, dial::Purpose::Relay)?)
        }
        Role::Peer(hello) if flags == PROBE_HELLO => {
            Accepted::Probe(server.check_hello(&hello, version, dial::Purpose::Probe)?)
        }
        Role::Peer(hello) => {
            let mut session = server.check_hello(&hello, version, dial::Purpose::Raft)?;
            session.is_duplex = flags == DUPLEX_HELLO;
            Accepted::Peer(session)
        }
        Role::Snapshots(hello) => {
            let session = server.check_hello(&hello, version, dial::Purpose::Snapshots)?;
            server.peers.check_snapshot_connections()?;
            Accepted::Snapshots(session)
        }
    };
    Ok((version, accepted))
}

fn welcome(
    server: &Server,
    socket: &BufferedSocket,
    (version, accepted): (u16, &Accepted),
    slot: &ConnectionSlot,
) -> io::Result<()> {
    let local = server.local.identity();
    let to_peer = || server.peers.known.welcome_to_peer(&local, version);
    let (welcome, relays) = match accepted {
        Accepted::Client { .. } => (local.welcome(version), true),
        Accepted::Peer(_) | Accepted::Probe(_) | Accepted::Snapshots(_) => (to_peer(), false),
        Accepted::Relay(_) => (to_peer(), true),
    };
    let directions = Directions {
        relays,
        is_full: slot.refusal().is_some(),
        sees_other_cluster: server.other_cluster().is_some(),
        has_leader: server.local.has_leader(),
        ..Directions::default()
    };
    respond(socket, directions, &welcome)
}

/// Whether a client means the cluster of this server.
fn check_claim(
    claim: &ClusterClaim,
    cluster: &str,
    cluster_id: Option<[u8; 16]>,
) -> Result<(), Refused> {
    let text = match claim {
        ClusterClaim::Name(name) if name != cluster => {
            format!("this server belongs to cluster {cluster:?}, not {name:?}")
        }
        ClusterClaim::Id(id) if cluster_id != Some(*id) => {
            format!("this server belongs to another cluster, named {cluster:?}")
        }
        _ => return Ok(()),
    };
    Err(Refused::new(RefusedReason::Cluster, text))
}

#[cfg(test)]
mod tests;
