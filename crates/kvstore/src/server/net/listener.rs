//! Accepts connections, of clients and of other servers alike, and learns from the first frame
//! which they are. The listener reads little, and not for long, before that.

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use tokio::net::TcpStream;
use tokio::task::{JoinSet, spawn_local, yield_now};
use tokio::time::{sleep, timeout};

use super::connection_limits::{ConnectionKind, ConnectionLimits, PendingHandshake};
use super::peer_http;
use super::stream_listener::{StreamListener, UNIX_REMOTE, probe_when_idle};
use crate::frontend::{NewClient, Permit, WorkerPool};
use crate::peer_identity::{PeerSession, read_hello};
use crate::server::peer::{self, PeerCredential};
use crate::server::platform;
use crate::server::state::{Server, SharedServer};
use crate::server::tls::{Port, Purpose, close_gently, starts_with_tls};
use crate::service::Caller;
use crate::store::FeatureLevel;
use crate::tls::is_tls_record;
use crate::transport::buffered_socket::BufferedSocket;
use crate::wire::frame::{self, Frame, FrameError, HANDSHAKE_FRAME_BYTES_MAX};
use crate::wire::handshake::{
    ClusterClaim, Refused, RefusedReason, Role, Welcome, level_of_version,
};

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

/// A connection that a [`NativeListener`] has accepted.
struct Incoming {
    socket: TcpStream,
    remote: SocketAddr,
    accepts_plaintext_peers: bool,
}

/// Accepts connections on every listener, for as long as the tasks are kept.
pub(super) fn accept_all(
    server: &SharedServer,
    workers: &Rc<WorkerPool>,
    listeners: Vec<NativeListener>,
    limits: &Rc<ConnectionLimits>,
) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    for listener in listeners {
        let (server, workers) = (Rc::clone(server), Rc::clone(workers));
        tasks.spawn_local(accept(server, workers, listener, Rc::clone(limits)));
    }
    tasks
}

async fn accept(
    server: SharedServer,
    workers: Rc<WorkerPool>,
    NativeListener { socket: listener, accepts_plaintext_peers }: NativeListener,
    limits: Rc<ConnectionLimits>,
) {
    let has_tls = server.borrow().tls.is_some();
    for count in 1_u64.. {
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
        let pending = limits.add_pending(remote.ip());
        let (server, workers) = (Rc::clone(&server), Rc::clone(&workers));
        let limits = Rc::clone(&limits);
        spawn_local(async move {
            // A connection that ends badly concerns its other end alone.
            let _ = shake_hands(&server, &workers, incoming, &limits, &pending).await;
            limits.handshake_done(&pending);
        });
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
}

/// A connection that has sent its first frame, or bytes that are no frame.
struct Opened {
    socket: BufferedSocket,
    credential: Credential,
    first: Result<Frame, FrameError>,
    /// What was read after the first frame.
    input: BytesMut,
}

/// Completes the TLS handshake, if the connection begins with one, and reads the first frame.
async fn open(server: &SharedServer, incoming: Incoming) -> io::Result<Opened> {
    let Incoming { socket, remote, accepts_plaintext_peers } = incoming;
    if remote != UNIX_REMOTE {
        notice_vanished(&socket)?;
    }
    let tls = server.borrow().tls.clone();
    let (mut session, mut input) = (None, BytesMut::new());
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
            (session, input) = (Some(established.session), established.input);
            match established.peer {
                Some(peer) => Credential::Peer(PeerCredential::new(peer, remote)),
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
    let socket = BufferedSocket::with_tls(socket, session);
    let first = timeout(HELLO_TIMEOUT, socket.first_frame(&mut input)).await??;
    Ok(Opened { socket, credential, first, input })
}

/// Reads the first frame, answers it, and serves the client or peer that sent it.
async fn shake_hands(
    server: &SharedServer,
    workers: &WorkerPool,
    incoming: Incoming,
    limits: &ConnectionLimits,
    pending: &Rc<PendingHandshake>,
) -> io::Result<()> {
    let remote = incoming.remote;
    let opening = async {
        let opened = open(server, incoming).await?;
        let is_http = opened.first.is_err()
            && !matches!(opened.credential, Credential::Plaintext { for_peers: false, .. })
            && peer_http::admits(server, &opened.socket, &opened.input, remote).await;
        io::Result::Ok((opened, is_http))
    };
    let (opened, is_http) = tokio::select! {
        opened = opening => opened?,
        () = pending.evicted.notified() => return Ok(()),
    };
    if is_http {
        return peer_http::serve(workers, limits, opened.socket, opened.input).await;
    }
    let accepted = match identify(server, &opened, remote) {
        Ok((version, accepted)) => {
            limits.handshake_done(pending);
            admit(server, limits, &accepted).await.map(|permit| (version, accepted, permit))
        }
        Err(refused) => Err(refused),
    };
    let Opened { socket, credential, input, .. } = opened;
    let (version, accepted, permit) = match accepted {
        Ok(accepted) => accepted,
        Err(refused) => {
            let _ = socket.append(|out| frame::encode(out, 0, &refused, HANDSHAKE_FRAME_BYTES_MAX));
            let socket = socket.into_socket();
            // A ClientHello is longer than what has been read.
            if is_tls_record(&input) {
                tokio::select! {
                    () = close_gently(socket) => {}
                    () = pending.evicted.notified() => {}
                }
            }
            return Ok(());
        }
    };
    let welcome = welcome(&server.borrow(), &accepted, version);
    socket
        .append(|out| frame::encode(out, 0, &welcome, HANDSHAKE_FRAME_BYTES_MAX))
        .map_err(io::Error::other)?;
    socket.flush();
    let (caller, certificate) = match credential {
        Credential::Plaintext { .. } | Credential::UnverifiedPeer | Credential::PeerHttp => {
            (Caller::Anonymous, None)
        }
        Credential::Client(caller) => (caller, None),
        Credential::Peer(certificate) => (Caller::Server, Some(certificate)),
    };
    match accepted {
        Accepted::Client(level) => {
            workers.serve(NewClient { socket, input, level, permit, caller, address: remote })
        }
        Accepted::Peer(session) => {
            peer::inbound::serve(server, socket, session, certificate, input).await
        }
        Accepted::Snapshots(session) => {
            peer::snapshots::serve(server, socket, session, certificate, input).await
        }
    }
}

/// A permit for a connection of that kind, unless there are too many.
async fn admit(
    server: &SharedServer,
    limits: &ConnectionLimits,
    accepted: &Accepted,
) -> Result<Permit, Refused> {
    let kind = match accepted {
        Accepted::Client(_) => {
            limits.make_room_for_client().await;
            ConnectionKind::Client
        }
        Accepted::Peer(peer) | Accepted::Snapshots(peer) => {
            match server.borrow().local.is_listed(peer.member.id) {
                true => ConnectionKind::Member,
                false => ConnectionKind::UnknownServer,
            }
        }
    };
    let refused = || Refused::new(RefusedReason::TooManyConnections, limits.refusal(kind));
    limits.admit(kind).ok_or_else(refused)
}

/// What a connection was accepted as.
enum Accepted {
    /// A client, with the feature level that its protocol version has.
    Client(FeatureLevel),
    /// Another server.
    Peer(PeerSession),
    /// The same, on a connection that carries nothing but snapshots.
    Snapshots(PeerSession),
}

/// Reads the hello, and checks that the credential of the connection allows its role.
fn authorize(
    server: &mut Server,
    opened: &Opened,
    remote: SocketAddr,
) -> Result<(u16, Role), Refused> {
    if let Credential::Plaintext { for_clients: false, for_peers: false } = opened.credential {
        return Err(refuse_plaintext(server, remote));
    }
    let frame = opened.first.as_ref().map_err(|error| {
        if server.tls.is_none() && is_tls_record(&opened.input) {
            server.rejections.report_unexpected_tls(Port::Native, remote);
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
        (Credential::PeerHttp, _) => {
            Err("the connection has the TLS settings of HTTP; offer the ALPN protocol \"kvctl\""
                .to_owned())
        }
        (Credential::Client(_), _) => {
            Err("a client connection claims to be a peer; peers need a peer certificate".to_owned())
        }
    };
    authorized.map(|()| (version, role)).map_err(|reason| {
        server.rejections.report(Port::Native, remote, reason.as_str());
        Refused::new(RefusedReason::Identity, reason)
    })
}

/// How the refusal of plaintext begins. Peers recognize this text, so it must not change.
pub(in crate::server) const TLS_REQUIRED: &str =
    "this server requires TLS, and the connection is plaintext";

fn refuse_plaintext(server: &Server, remote: SocketAddr) -> Refused {
    server.rejections.report_plaintext(Port::Native, remote);
    let text = format!(
        "{TLS_REQUIRED}; use a kvctl with TLS support, and give it --cacert or a [tls] table"
    );
    Refused::new(RefusedReason::Identity, text)
}

fn identify(
    server: &SharedServer,
    opened: &Opened,
    remote: SocketAddr,
) -> Result<(u16, Accepted), Refused> {
    let mut server = server.borrow_mut();
    let (version, role) = authorize(&mut server, opened, remote)?;
    if server.is_stopping {
        let text = "this server is shutting down";
        return Err(Refused::new(RefusedReason::ShuttingDown, text));
    }
    let level = level_of_version(version);
    let accepted = match role {
        Role::Client(claim) => {
            check_claim(&claim, &server.local.cluster, server.local.cluster_id())?;
            Accepted::Client(level)
        }
        Role::Peer(hello) => Accepted::Peer(server.check_hello(&hello, level)?),
        Role::Snapshots(hello) => {
            let session = server.check_hello(&hello, level)?;
            server.peers.check_snapshot_connections()?;
            Accepted::Snapshots(session)
        }
    };
    Ok((version, accepted))
}

fn welcome(server: &Server, accepted: &Accepted, version: u16) -> Welcome {
    let local = server.local.identity();
    match accepted {
        Accepted::Client(_) => local.welcome(version),
        Accepted::Peer(_) | Accepted::Snapshots(_) => {
            server.peers.known.welcome_to_peer(&local, version)
        }
    }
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
