//! Opens a connection to a server: TCP, TLS if it is configured, the handshake and the login.

use super::connection::ANSWER_BYTES_MAX;
use super::error::TLS_FAILURE;
use super::login::Account;
use super::security::Security;
use super::socket::Socket;
use crate::store::auth::AuthError;
use crate::wire::auth::{AuthFailure, AuthResponse};
use crate::wire::frame::{self, HANDSHAKE_FRAME_BYTES_MAX, Kind, Message};
use crate::wire::handshake::VersionRange;
use crate::wire::response::ErrorReply;
use crate::wire::{Answer, ClusterClaim, ErrorCode, Hello, Refused, RefusedReason, Role, Welcome};
use bytes::BytesMut;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

/// The first protocol version with a login.
const LOGIN_VERSION: u16 = 5;

/// Why there is no connection to a server.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum ConnectError {
    /// The operating system could not reach the server.
    #[error("{0}")]
    Io(String),
    /// The server did not respond.
    #[error("timed out after {} ms", .0.as_millis())]
    TimedOut(Duration),
    /// The server refused the connection.
    #[error("refused: {0}")]
    Refused(Refused),
    /// One side rejected the other's certificate, or only one side uses TLS.
    #[error("{TLS_FAILURE}{0}")]
    Tls(String),
    /// The server did not accept the user name or the password.
    #[error("{0}")]
    Login(AuthError),
    /// The server's version has no logins.
    #[error("does not support logins; upgrade the server, or connect without a user")]
    LoginUnsupported,
    /// The server is not the expected one.
    #[error("{0}")]
    Wrong(String),
    /// Its cluster ID differs from the one that this client saw first.
    #[error(
        "belongs to another cluster, which may lack acknowledged writes; restart this program to \
         use the new one"
    )]
    OtherCluster,
}

impl ConnectError {
    /// Whether trying again cannot help until an operator changes something.
    pub(super) fn is_permanent(&self) -> bool {
        match self {
            ConnectError::Io(_) | ConnectError::TimedOut(_) => false,
            ConnectError::Login(_) | ConnectError::LoginUnsupported => true,
            ConnectError::Tls(_) | ConnectError::Wrong(_) | ConnectError::OtherCluster => true,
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
    pub(super) security: Security,
    pub(super) login_timeout: Duration,
}

/// A connection after the handshake, with what was read beyond it.
#[derive(Debug)]
pub(super) struct Handshaken {
    pub(super) stream: Socket,
    pub(super) welcome: Welcome,
    pub(super) input: BytesMut,
}

impl Handshaken {
    /// Writes and flushes `bytes`.
    pub(super) async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes).await?;
        self.stream.flush().await
    }

    /// Logs in. While auth is disabled, a server accepts any login and ignores it.
    async fn log_in(&mut self, account: &Account, limit: Duration) -> Result<(), ConnectError> {
        if self.welcome.version < LOGIN_VERSION {
            return Err(ConnectError::LoginUnsupported);
        }
        let request =
            account.encode(limit).map_err(|_| ConnectError::Login(AuthError::WrongPassword))?;
        self.send(&request).await.map_err(|error| io_error(&error))?;
        let frame = loop {
            let decoded = frame::decode(&mut self.input, ANSWER_BYTES_MAX);
            if let Some(frame) = decoded.map_err(|error| not_ours(&error))? {
                break frame;
            }
            if self.stream.read_buf(&mut self.input).await.map_err(|it| io_error(&it))? == 0 {
                return Err(ConnectError::Io("connection closed during the login".to_owned()));
            }
        };
        let failure = match frame.kind {
            Kind::AUTH_RESPONSE => AuthResponse::decode_body(&frame.body).map(|_| None),
            Kind::AUTH_FAILURE => {
                AuthFailure::decode_body(&frame.body).map(|it| Some(ConnectError::Login(it.error)))
            }
            _ => ErrorReply::decode_body(&frame.body).map(|error| match error.code {
                ErrorCode::UnknownKind => Some(ConnectError::LoginUnsupported),
                _ => Some(ConnectError::Io(format!("cannot log in: {error}"))),
            }),
        };
        failure.map_err(|error| not_ours(&error))?.map_or(Ok(()), Err)
    }
}

/// Connects and completes the handshake within `connect_timeout`, and then logs in.
pub(super) async fn connect(
    address: &str,
    expected: &Expected,
    connect_timeout: Duration,
) -> Result<Handshaken, ConnectError> {
    let link = timeout(connect_timeout, shake_hands(address, expected)).await;
    let mut link = link.map_err(|_| ConnectError::TimedOut(connect_timeout))??;
    if let Some(account) = &expected.security.account {
        let limit = expected.login_timeout;
        let logged_in = timeout(limit, link.log_in(account, limit)).await;
        logged_in.map_err(|_| ConnectError::TimedOut(limit))??;
    }
    Ok(link)
}

async fn shake_hands(address: &str, expected: &Expected) -> Result<Handshaken, ConnectError> {
    let opened = Socket::open(address, &expected.security).await;
    let mut stream = opened.map_err(|error| io_error(&error))?;

    let claim = expected.cluster.clone().map_or(ClusterClaim::Any, ClusterClaim::Name);
    let hello = Hello { versions: VersionRange::OURS, role: Role::Client(claim) };
    let mut out = BytesMut::new();
    frame::encode(&mut out, 0, &hello, HANDSHAKE_FRAME_BYTES_MAX)
        .map_err(|error| ConnectError::Wrong(format!("cannot encode the handshake: {error}")))?;
    // If the server has already rejected this client, the write fails and the read has the cause.
    if stream.write_all(&out).await.is_ok() {
        let _ = stream.flush().await;
    }

    let mut input = BytesMut::new();
    let first = loop {
        if input.starts_with(b"HTTP") {
            let text = "is an HTTP address; use the server's `addr` (port 10000 by default), or \
                        its peer address if it has etcd's flags (port 2380); that one works only \
                        after a takeover has finished";
            return Err(ConnectError::Wrong(text.to_owned()));
        }
        // The header of a TLS alert.
        if let [0x15, 3, 1..=4, 0, 2, ..] = input[..] {
            return Err(ConnectError::Tls("the server requires TLS".to_owned()));
        }
        let decoded = frame::decode(&mut input, HANDSHAKE_FRAME_BYTES_MAX);
        if let Some(frame) = decoded.map_err(|error| not_ours(&error))? {
            break frame;
        }
        match stream.read_buf(&mut input).await {
            Ok(0) => return Err(ConnectError::Io("connection closed during the handshake".into())),
            Ok(_) => {}
            Err(error) => return Err(io_error(&error)),
        }
    };
    match Answer::decode(first.kind, &first.body).map_err(|error| not_ours(&error))? {
        Answer::Refused(refused) => Err(ConnectError::Refused(refused)),
        Answer::Welcome(welcome) => {
            expected.check(&welcome)?;
            Ok(Handshaken { stream, welcome, input })
        }
    }
}

impl Expected {
    fn check(&self, welcome: &Welcome) -> Result<(), ConnectError> {
        if self.cluster_id.zip(welcome.cluster_id).is_some_and(|(known, found)| known != found) {
            return Err(ConnectError::OtherCluster);
        }
        if let Some(node) = self.node.as_ref().filter(|node| **node != welcome.node) {
            let text = format!("is server {}, not {node}; check the addresses", welcome.node);
            return Err(ConnectError::Wrong(text));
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
    if let Some(cause) = crate::tls::explain(error, crate::tls::Remote::Server) {
        return ConnectError::Tls(cause);
    }
    ConnectError::Io(match error.kind() {
        io::ErrorKind::UnexpectedEof => {
            "connection closed during the TLS handshake; the server may not use TLS".to_owned()
        }
        io::ErrorKind::ConnectionRefused => "connection refused".to_owned(),
        io::ErrorKind::ConnectionReset => "connection reset".to_owned(),
        _ => error.to_string(),
    })
}

fn not_ours(error: &dyn std::error::Error) -> ConnectError {
    ConnectError::Wrong(format!("is not a kvctl server: {error}"))
}
