//! Opens a connection to a server: TCP, TLS if it is configured, the handshake and the login. If
//! the server is unreachable or full, or its address does not serve this client, it uses the
//! server's port for clients, or a [relay](crate::wire::relay).

use super::cause::{Cause, TlsProblem};
use super::connection::{ANSWER_BYTES_MAX, Path};
use super::error::ServerCondition;
use super::login::Account;
use super::security::{PLAINTEXT_PASSWORD, Security};
use super::socket::Socket;
use crate::config::with_port;
use crate::store::auth::AuthError;
use crate::tcp::LookupError;
use crate::wire::auth::{AuthFailure, AuthResponse};
use crate::wire::frame::{self, Frame, HANDSHAKE_FRAME_BYTES_MAX, Kind, Message};
use crate::wire::handshake::VersionRange;
use crate::wire::relay::{Directions, RELAY_FRAME_BYTES_MAX, RELAY_HELLO, Relay, fingerprint};
use crate::wire::response::ErrorReply;
use crate::wire::{Answer, ClusterClaim, Hello, Refused, RefusedReason, Role, Welcome};
use bytes::BytesMut;
use std::io;
use std::pin::pin;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};

/// How long a direct connection may take before a relay is tried in parallel.
const RELAY_AFTER: Duration = Duration::from_millis(250);

/// Why the port for clients that a server has named is not used.
const OTHER_SERVER_AT_CLIENT_PORT: &str = "this is a peer URL, and its client port leads to \
    another server, as when ports are forwarded; connect to a client URL, as with etcdctl";

/// Why there is no connection to a server.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum ConnectError {
    /// The operating system could not reach the server.
    #[error("{0}")]
    Io(Cause),
    /// The server did not respond.
    #[error("timed out after {} ms", .0.as_millis())]
    TimedOut(Duration),
    /// The server refused the connection.
    #[error("refused: {}", .0.with_advice())]
    Refused(Refused),
    /// One side rejected the other's certificate, or only one side uses TLS.
    #[error("TLS: {1}")]
    Tls(TlsProblem, String),
    /// The server did not accept the user name or the password.
    #[error("{0}")]
    Login(AuthError),
    /// The connection is not safe for the password.
    #[error("{PLAINTEXT_PASSWORD}")]
    PlaintextPassword,
    /// The server is not the expected one.
    #[error("{0}")]
    Wrong(String),
    /// Another server responds at the address.
    #[error("is server {found}, not {expected}; check the addresses")]
    OtherServer { found: String, expected: String },
    /// Its cluster ID differs from the one that this client saw first.
    #[error("{}", Cause::OtherCluster)]
    OtherCluster,
}

impl From<ConnectError> for ServerCondition {
    fn from(error: ConnectError) -> ServerCondition {
        match error {
            ConnectError::TimedOut(after) => ServerCondition::TimedOut(after),
            ConnectError::Io(cause) => ServerCondition::Failed(cause),
            ConnectError::OtherCluster => ServerCondition::Failed(Cause::OtherCluster),
            ConnectError::Wrong(_) | ConnectError::OtherServer { .. } => {
                ServerCondition::Failed(Cause::other(error))
            }
            ConnectError::Tls(problem, text) => ServerCondition::Refused(Cause::Tls(problem, text)),
            ConnectError::Login(error) => ServerCondition::Refused(Cause::Access(error)),
            ConnectError::Refused(_) | ConnectError::PlaintextPassword => {
                ServerCondition::Refused(Cause::other(error))
            }
        }
    }
}

impl ConnectError {
    /// Which error to report if the relay has failed too. A server that is down is reported as
    /// such, and a server that refuses clients is not given up while a relay may yet succeed.
    fn or_of_relay(self, relayed: ConnectError) -> ConnectError {
        match (&self, &relayed) {
            (ConnectError::OtherCluster, _) => self,
            (_, ConnectError::Login(_)) => relayed,
            _ if self.is_permanent() => relayed,
            _ => self,
        }
    }

    /// Whether trying again cannot help until an operator changes something.
    pub(super) fn is_permanent(&self) -> bool {
        match self {
            ConnectError::Io(_) | ConnectError::TimedOut(_) => false,
            ConnectError::Login(_) | ConnectError::PlaintextPassword => true,
            ConnectError::Tls(..) | ConnectError::Wrong(_) | ConnectError::OtherCluster => true,
            ConnectError::OtherServer { .. } => true,
            ConnectError::Refused(refused) => matches!(
                refused.reason,
                RefusedReason::WrongMagic
                    | RefusedReason::Malformed
                    | RefusedReason::Version
                    | RefusedReason::Cluster
                    | RefusedReason::Identity
            ),
        }
    }
}

/// What the server on the other end must be, and how the connection to it is secured.
#[derive(Clone, Debug, Default)]
pub(super) struct Expected {
    /// The id that belongs to the address.
    pub(super) node: Option<String>,
    /// The name of the cluster, from the configuration.
    pub(super) cluster: Option<String>,
    /// The id of the cluster, from an earlier connection.
    pub(super) cluster_id: Option<[u8; 16]>,
    /// The fingerprint of the server that has directed the client to the address.
    pub(super) fingerprint: Option<u32>,
    pub(super) security: Security,
    pub(super) login_timeout: Duration,
    /// The address of another server, which can relay the connection.
    pub(super) relay: Option<String>,
}

/// A connection after the handshake, with what was read beyond it.
#[derive(Debug)]
pub(super) struct Handshaken {
    pub(super) stream: Socket,
    pub(super) welcome: Welcome,
    pub(super) input: BytesMut,
    pub(super) path: Path,
    /// What the first server on the path has reported in its handshake.
    pub(super) directions: Directions,
}

impl Handshaken {
    /// Writes and flushes `bytes`.
    pub(super) async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes).await?;
        self.stream.flush().await
    }

    /// Sends a request that has a login, and reads the response.
    async fn exchange(
        &mut self,
        message: &impl Message,
        bytes_max: u32,
    ) -> Result<Frame, ConnectError> {
        let mut request = BytesMut::new();
        frame::encode(&mut request, 1, message, bytes_max)
            .map_err(|_| ConnectError::Login(AuthError::WrongPassword))?;
        self.send(&request).await.map_err(|error| io_error(&error))?;
        loop {
            let decoded = frame::decode(&mut self.input, bytes_max);
            if let Some(frame) = decoded.map_err(|error| not_ours(&error))? {
                return Ok(frame);
            }
            if self.stream.read_buf(&mut self.input).await.map_err(|it| io_error(&it))? == 0 {
                return Err(ConnectError::Io(Cause::other("connection closed during the login")));
            }
        }
    }

    /// Logs in. While auth is disabled, a server accepts any login and ignores it.
    async fn log_in(&mut self, account: &Account, limit: Duration) -> Result<(), ConnectError> {
        let frame = self.exchange(&account.login(limit), ANSWER_BYTES_MAX).await?;
        let failure = match frame.kind {
            Kind::AUTH_RESPONSE => AuthResponse::decode_body(&frame.body).map(|_| None),
            Kind::AUTH_FAILURE => {
                AuthFailure::decode_body(&frame.body).map(|it| Some(ConnectError::Login(it.error)))
            }
            _ => ErrorReply::decode_body(&frame.body).map(|error| {
                Some(ConnectError::Io(Cause::Other(format!("cannot log in: {error}"))))
            }),
        };
        failure.map_err(|error| not_ours(&error))?.map_or(Ok(()), Err)
    }
}

/// Connects, completes the handshake, and logs in. `connect_timeout` applies separately to TCP, TLS
/// and the hello, because each takes a round trip.
pub(super) async fn connect(
    address: &str,
    expected: &Expected,
    connect_timeout: Duration,
) -> Result<Handshaken, ConnectError> {
    let mut direct = pin!(reach(address, expected, connect_timeout));
    let mut link = match expected.relay.as_ref().zip(expected.node.as_ref()) {
        None => direct.await?,
        Some(route) => {
            // A relayed connection is logged in already.
            let mut relayed = Box::pin(connect_through(route, expected, connect_timeout));
            tokio::select! {
                result = direct.as_mut() => match result {
                    Ok(link) if !link.path.is_full => link,
                    Ok(link) => match relayed.await {
                        Ok(relayed) if !relayed.path.is_full => return Ok(relayed),
                        _ => link,
                    },
                    Err(error) => return relayed.await.map_err(|other| error.or_of_relay(other)),
                },
                result = sleep_before(relayed.as_mut()) => match result {
                    Ok(link) => return Ok(link),
                    Err(other) => direct.await.map_err(|error| error.or_of_relay(other))?,
                },
            }
        }
    };
    if let Some(account) = &expected.security.account {
        let limit = expected.login_timeout;
        let logged_in = timeout(limit, link.log_in(account, limit)).await;
        logged_in.map_err(|_| ConnectError::TimedOut(limit))??;
    }
    Ok(link)
}

async fn sleep_before<T>(relayed: impl Future<Output = T>) -> T {
    sleep(RELAY_AFTER).await;
    relayed.await
}

/// Completes the handshake at `address`, or at the port for clients that the server names there.
pub(super) async fn reach(
    address: &str,
    expected: &Expected,
    limit: Duration,
) -> Result<Handshaken, ConnectError> {
    let mut directions = Directions::default();
    let first = shake_hands(address, expected, (0, limit), &mut directions).await;
    let (mut refused, port) = match (first, directions.client_port) {
        (Err(ConnectError::Refused(refused)), Some(port)) => (refused, port),
        (first, _) => return first,
    };
    let address = with_port(address, port);
    let same = Expected { fingerprint: Some(directions.fingerprint), ..expected.clone() };
    // The result is a refusal even if a firewall closes that port, because the server is running.
    match Box::pin(shake_hands(&address, &same, (0, limit / 2), &mut directions)).await {
        Err(ConnectError::Io(_) | ConnectError::TimedOut(_)) => {
            refused.reason = RefusedReason::Other(0);
            Err(ConnectError::Refused(refused))
        }
        result => result,
    }
}

/// Connects to the member `to` through the server at `relay`, which also checks the login.
async fn connect_through(
    (relay, to): (&String, &String),
    expected: &Expected,
    connect_timeout: Duration,
) -> Result<Handshaken, ConnectError> {
    let Security { account, allows_plaintext_password, .. } = &expected.security;
    let login = account.as_ref().map(|account| account.login(expected.login_timeout));
    let limit =
        2 * connect_timeout + login.as_ref().map_or(Duration::ZERO, |_| expected.login_timeout);
    let (any_member, hello) =
        (Expected { node: None, ..expected.clone() }, (RELAY_HELLO, connect_timeout));
    let mut link = shake_hands(relay, &any_member, hello, &mut Directions::default()).await?;
    let relayed = async {
        let frame = link.exchange(&Relay { to: to.clone(), login }, RELAY_FRAME_BYTES_MAX).await?;
        if frame.kind == Kind::AUTH_FAILURE {
            let failure = AuthFailure::decode_body(&frame.body).map_err(|it| not_ours(&it))?;
            return Err(ConnectError::Login(failure.error));
        }
        // The members may use plaintext among themselves.
        let may_carry_passwords = *allows_plaintext_password;
        let path = Path { relays_at: None, is_relayed: true, may_carry_passwords, ..link.path };
        Ok(Handshaken { welcome: expected.read_welcome(&frame)?, path, ..link })
    };
    timeout(limit, relayed).await.unwrap_or(Err(ConnectError::TimedOut(limit)))
}

/// `flags` are those of the hello. The response sets `directions`, even if it is a refusal.
async fn shake_hands(
    address: &str,
    expected: &Expected,
    (flags, limit): (u64, Duration),
    directions: &mut Directions,
) -> Result<Handshaken, ConnectError> {
    let stream = match Socket::open(address, &expected.security, limit).await {
        Ok(stream) => stream,
        Err(error) if error.kind() == io::ErrorKind::TimedOut => {
            return Err(ConnectError::TimedOut(limit));
        }
        Err(error) => return Err(io_error(&error)),
    };
    let welcomed = timeout(limit, send_hello((stream, address), expected, flags, directions));
    welcomed.await.unwrap_or(Err(ConnectError::TimedOut(limit)))
}

async fn send_hello(
    (mut stream, address): (Socket, &str),
    expected: &Expected,
    flags: u64,
    directions: &mut Directions,
) -> Result<Handshaken, ConnectError> {
    let security = &expected.security;
    let claim = expected.cluster.clone().map_or(ClusterClaim::Any, ClusterClaim::Name);
    let hello = Hello { versions: VersionRange::OURS, role: Role::Client(claim) };
    let mut out = BytesMut::new();
    frame::encode(&mut out, flags, &hello, HANDSHAKE_FRAME_BYTES_MAX)
        .map_err(|error| ConnectError::Wrong(format!("cannot encode the handshake: {error}")))?;
    // If the server has already rejected this client, the write fails and the read has the cause.
    if stream.write_all(&out).await.is_ok() {
        let _ = stream.flush().await;
    }

    let mut input = BytesMut::new();
    let first = loop {
        if input.starts_with(b"HTTP") {
            let text = "is an HTTP address; use the server's `addr` (port 10000 by default). With \
                        etcd's flags, a client URL works after a takeover has finished, and \
                        needs --cacert if it is https; releases before 0.2.0 need the peer URL";
            return Err(ConnectError::Wrong(text.to_owned()));
        }
        // The header of a TLS alert.
        if let [0x15, 3, 1..=4, 0, 2, ..] = input[..] {
            return Err(ConnectError::Tls(TlsProblem::Required, "the server requires TLS".into()));
        }
        let decoded = frame::decode(&mut input, HANDSHAKE_FRAME_BYTES_MAX);
        if let Some(frame) = decoded.map_err(|error| not_ours(&error))? {
            break frame;
        }
        match stream.read_buf(&mut input).await {
            Ok(0) => {
                return Err(ConnectError::Io(Cause::other(
                    "connection closed during the handshake",
                )));
            }
            Ok(_) => {}
            Err(error) => return Err(io_error(&error)),
        }
    };
    *directions = Directions::from(first.request_id);
    let welcome = expected.read_welcome(&first)?;
    let may_carry_passwords = security.allows_plaintext_password || stream.is_private(address);
    if security.account.is_some() && !may_carry_passwords {
        return Err(ConnectError::PlaintextPassword);
    }
    let (relays_at, is_full) = (directions.relays.then(|| address.to_owned()), directions.is_full);
    let path = Path { relays_at, is_relayed: false, is_full, may_carry_passwords };
    Ok(Handshaken { stream, welcome, input, path, directions: *directions })
}

impl Expected {
    fn read_welcome(&self, frame: &Frame) -> Result<Welcome, ConnectError> {
        match Answer::decode(frame.kind, &frame.body).map_err(|error| not_ours(&error))? {
            Answer::Refused(refused) => Err(ConnectError::Refused(refused)),
            Answer::Welcome(welcome) => self.check(&welcome).map(|()| welcome),
        }
    }

    fn check(&self, welcome: &Welcome) -> Result<(), ConnectError> {
        if self.fingerprint.is_some_and(|expected| expected != fingerprint(welcome)) {
            let refused = Refused::new(RefusedReason::Identity, OTHER_SERVER_AT_CLIENT_PORT);
            return Err(ConnectError::Refused(refused));
        }
        if self.cluster_id.zip(welcome.cluster_id).is_some_and(|(known, found)| known != found) {
            return Err(ConnectError::OtherCluster);
        }
        if let Some(node) = self.node.as_ref().filter(|node| **node != welcome.node) {
            let (found, expected) = (welcome.node.clone(), node.clone());
            return Err(ConnectError::OtherServer { found, expected });
        }
        if self.cluster.as_ref().is_some_and(|name| *name != welcome.cluster) {
            let text = format!("belongs to another cluster, \"{}\"", welcome.cluster);
            return Err(ConnectError::Wrong(text));
        }
        Ok(())
    }
}

fn io_error(error: &io::Error) -> ConnectError {
    #[cfg(feature = "tls")]
    if let Some(error) = error.get_ref().and_then(|it| it.downcast_ref()) {
        let text = crate::tls::explain_tls(error, crate::tls::Remote::Server);
        return ConnectError::Tls(TlsProblem::of(error), text);
    }
    let text = error.to_string();
    ConnectError::Io(match error.kind() {
        io::ErrorKind::UnexpectedEof => {
            Cause::other("connection closed during the TLS handshake; the server may not use TLS")
        }
        io::ErrorKind::ConnectionRefused => Cause::ConnectionRefused,
        io::ErrorKind::ConnectionReset => Cause::other("connection reset"),
        _ if error.get_ref().is_some_and(|it| it.is::<LookupError>()) => Cause::NameLookup(text),
        _ => Cause::Other(text),
    })
}

fn not_ours(error: &dyn std::error::Error) -> ConnectError {
    ConnectError::Wrong(format!("is not a kvctl server: {error}"))
}
