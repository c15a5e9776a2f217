//! The TLS handshakes of a server. The event loop moves the bytes. The cryptography of accepted
//! connections runs in [lanes](super::lanes); that of dials, which this server paces, runs inline.

use std::cell::Cell;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use rustls::server::{Accepted, AcceptedAlert, Acceptor};
use rustls::{ClientConfig, ClientConnection, Connection};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout, timeout_at};

use super::credentials::{Credentials, HTTP1_PROTOCOLS, Purpose};
use super::peer_names::{PeerCertificate, PeerNames, PeerVerifier};
use super::port::Port;
use super::state::ServerTls;
use crate::config::AllowedNames;
use crate::server::net::stream_listener::UNIX_REMOTE;
use crate::service::Caller;
use crate::tls::{
    CLIENT_PROTOCOL, CertificateInfo, PEER_PROTOCOL, Remote, explain, provider, server_name,
};
use crate::transport::tls_session::{NonBlocking, TlsSession, tls_error};

/// How long an accepted connection may wait for the server's hello, including the time in the
/// queue, and then again how long it may take for the rest of its handshake.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a rejected connection is kept, so that the other side can read the reason.
const LINGER: Duration = Duration::from_secs(1);

/// The first byte of a TLS handshake.
const HANDSHAKE_RECORD: u8 = 0x16;

/// The fatal alert `protocol_version`, which clients and peers report as a plaintext address.
const NO_TLS_ALERT: [u8; 7] = [0x15, 3, 3, 0, 2, 2, 70];

/// A connection whose handshake has succeeded.
pub(crate) struct Established {
    pub(crate) session: Box<TlsSession>,
    /// The plaintext that arrived with the end of the handshake.
    pub(crate) input: BytesMut,
    pub(crate) purpose: Purpose,
    /// Whether the ALPN protocol is that of kvctl's clients.
    pub(crate) is_binary: bool,
    /// The common name of a client's certificate, if that was verified and identifies a user.
    pub(crate) caller: Caller,
    /// The certificate of the other side, if the peer CA has verified it.
    pub(crate) peer: Option<PeerCertificate>,
}

/// Waits for the first bytes of a connection, and tells whether they begin a TLS handshake.
pub(crate) async fn starts_with_tls(socket: &TcpStream) -> io::Result<bool> {
    let mut first = [0; 2];
    match (socket.peek(&mut first).await?, first) {
        (0, _) => Err(io::ErrorKind::UnexpectedEof.into()),
        // The second byte of a plaintext hello is 0, because the frame is short.
        (1, [HANDSHAKE_RECORD, _]) | (_, [HANDSHAKE_RECORD, 3]) => Ok(true),
        _ => Ok(false),
    }
}

/// Closes a connection after its last message. Closing it with unread input would reset it, and the
/// other side might not see that message.
pub(crate) async fn close_gently(mut socket: TcpStream) {
    const UNREAD_BYTES_MAX: u64 = 1 << 20;
    if rustix::net::shutdown(&socket, rustix::net::Shutdown::Write).is_ok() {
        let (mut unread, mut sink) = ((&mut socket).take(UNREAD_BYTES_MAX), tokio::io::sink());
        let _ = timeout(LINGER, tokio::io::copy(&mut unread, &mut sink)).await;
    }
}

impl ServerTls {
    /// Completes the handshake of an accepted connection, or returns why it failed.
    pub(in crate::server) async fn accept(
        &self,
        socket: &TcpStream,
        port: Port,
        remote: SocketAddr,
    ) -> Result<Established, String> {
        self.accept_offering(socket, (port, remote), |_| true).await
    }

    /// Like [`accept`](Self::accept), with only some of the port's ALPN protocols.
    pub(in crate::server) async fn accept_offering(
        &self,
        socket: &TcpStream,
        (port, remote): (Port, SocketAddr),
        is_offered: impl Fn(&[u8]) -> bool,
    ) -> Result<Established, String> {
        let mut other = Remote::Client;
        let deadline = Cell::new(Instant::now() + HANDSHAKE_TIMEOUT);
        let handshake = async {
            let hello = read_hello(socket).await?;
            let purpose = purpose_of(&hello, port, &self.credentials());
            if matches!(purpose, Purpose::Peer | Purpose::PeerHttp) {
                other = Remote::Peer;
            }
            let (credentials, lane) = (self.credentials(), self.lanes.of(purpose));
            let Some(profile) = credentials.profile(purpose) else {
                let _ = NonBlocking(socket).write_all(&NO_TLS_ALERT);
                return Ok(None);
            };
            let mut config = Arc::clone(&profile.config);
            if port == Port::Clients {
                Arc::make_mut(&mut config).alpn_protocols.push(CLIENT_PROTOCOL.to_vec());
            }
            if !config.alpn_protocols.iter().all(|it| is_offered(it)) {
                Arc::make_mut(&mut config).alpn_protocols.retain(|it| is_offered(it));
            }
            let started =
                lane.begin(remote.ip(), move || hello.into_connection(config).map_err(Box::new));
            let connection = started.await?.map_err(|failed| send_alert(socket, *failed))?;
            // In a long queue, a turn comes just before the deadline, and its work would be lost.
            deadline.set(Instant::now() + HANDSHAKE_TIMEOUT);
            let step = async |connection| lane.run(remote.ip(), || process(connection)).await;
            let connection = complete(socket, connection.into(), step).await?;
            io::Result::Ok(Some(self.establish(connection, credentials, purpose, remote)))
        };
        match until(&deadline, handshake).await {
            Some(Ok(Some(established))) => Ok(established),
            Some(Ok(None)) => Err(format!(
                "the other side uses TLS, but mode is \"off\" in {}",
                if other == Remote::Peer { "[tls.peer]" } else { "[tls]" }
            )),
            Some(Err(error)) => Err(explain(&error, other).unwrap_or_else(|| {
                format!(
                    "the connection ended during the TLS handshake ({error}); the other side may \
                     not trust this server's certificate"
                )
            })),
            None => Err(format!("the TLS handshake took more than {HANDSHAKE_TIMEOUT:?}")),
        }
    }

    /// Completes the handshake with the peer that was dialed at `address`.
    pub(in crate::server) async fn connect(
        &self,
        socket: &TcpStream,
        address: &str,
    ) -> io::Result<Established> {
        let (credentials, remote) = (self.credentials(), socket.peer_addr().unwrap_or(UNIX_REMOTE));
        let dialer = credentials.dialer.as_ref().ok_or(io::ErrorKind::Unsupported)?;
        let connection = dial(socket, Arc::clone(&dialer.config), address).await?;
        Ok(self.establish(connection, credentials, Purpose::Dial, remote))
    }

    fn establish(
        &self,
        connection: Connection,
        credentials: Arc<Credentials>,
        purpose: Purpose,
        remote: SocketAddr,
    ) -> Established {
        let chain = connection.peer_certificates().unwrap_or_default();
        let (caller, peer) = match (chain.first(), purpose) {
            (Some(leaf), Purpose::Peer | Purpose::Dial) if self.config.verifies_peers() => {
                (Caller::Anonymous, PeerCertificate::new(leaf, &self.names))
            }
            (Some(leaf), _) if self.identifies_user(purpose) => {
                let name = CertificateInfo::parse(leaf).and_then(|info| info.common_name);
                (name.map_or(Caller::Anonymous, |name| Caller::certificate(&name)), None)
            }
            _ => (Caller::Anonymous, None),
        };
        let revocation = self.sessions.add(chain, &credentials, purpose, remote);
        let is_binary = connection.alpn_protocol() == Some(CLIENT_PROTOCOL);
        let mut input = BytesMut::new();
        let session = TlsSession::new(connection, revocation, &mut input);
        Established { session, input, purpose, is_binary, caller, peer }
    }

    /// A server requests a certificate only if it verifies it, so one that is present is valid.
    /// Only `client_ca` vouches for users.
    fn identifies_user(&self, purpose: Purpose) -> bool {
        match purpose {
            Purpose::Client => self.config.cn_is_user && !self.config.treats_clients_as_peers(),
            Purpose::Http => self.config.cn_is_user,
            Purpose::Peer | Purpose::Dial | Purpose::Metrics | Purpose::PeerHttp => false,
        }
    }
}

/// Completes the handshake with an https peer for a server that has no TLS settings for peers. Such
/// a server accepts any host as a peer, so it does not verify this one either.
pub(in crate::server) async fn connect_unverified(
    socket: &TcpStream,
    address: &str,
) -> io::Result<Established> {
    let (names, allowed) = (PeerNames::new(&[]), AllowedNames::default());
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(tls_error)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(PeerVerifier { chains: None, names, allowed }))
        .with_no_client_auth();
    config.alpn_protocols = vec![PEER_PROTOCOL.to_vec()];
    let (connection, mut input) = (dial(socket, Arc::new(config), address).await?, BytesMut::new());
    let session = TlsSession::new(connection, Arc::default(), &mut input);
    Ok(Established {
        session,
        input,
        purpose: Purpose::Dial,
        is_binary: false,
        caller: Caller::Anonymous,
        peer: None,
    })
}

async fn dial(
    socket: &TcpStream,
    config: Arc<ClientConfig>,
    address: &str,
) -> io::Result<Connection> {
    let host = server_name(address).ok_or_else(|| {
        tls_error(rustls::Error::General("a certificate cannot name this host".to_owned()))
    })?;
    let connection = ClientConnection::new(config, host).map_err(tls_error)?.into();
    complete(socket, connection, async |connection| Ok(process(connection))).await
}

/// Peers and clients share a port, and may have different certificates and CAs.
fn purpose_of(hello: &Accepted, port: Port, credentials: &Credentials) -> Purpose {
    let hello = hello.client_hello();
    let offers = |wanted| hello.alpn().is_some_and(|mut offered| offered.any(|it| it == wanted));
    let has = |purpose| credentials.profile(purpose).is_some();
    // A client without ALPN may speak either protocol, and gets the clients' settings if it can.
    let is_http = match hello.alpn() {
        Some(_) => !offers(CLIENT_PROTOCOL) && HTTP1_PROTOCOLS.into_iter().any(offers),
        None => !has(Purpose::Client) && has(Purpose::PeerHttp),
    };
    match port {
        Port::Http | Port::Clients => Purpose::Http,
        Port::Metrics => Purpose::Metrics,
        Port::Native if offers(PEER_PROTOCOL) => Purpose::Peer,
        Port::Native if is_http => Purpose::PeerHttp,
        Port::Native => Purpose::Client,
    }
}

/// Runs `work` until a deadline that it may postpone.
async fn until<T>(deadline: &Cell<Instant>, work: impl Future<Output = T>) -> Option<T> {
    let mut work = pin!(work);
    while Instant::now() < deadline.get() {
        if let Ok(result) = timeout_at(deadline.get(), &mut work).await {
            return Some(result);
        }
    }
    None
}

async fn read_hello(socket: &TcpStream) -> io::Result<Accepted> {
    let mut acceptor = Acceptor::default();
    loop {
        read(socket, |reader| acceptor.read_tls(reader)).await?;
        if let Some(hello) = acceptor.accept().map_err(|failed| send_alert(socket, failed))? {
            return Ok(hello);
        }
    }
}

fn send_alert(socket: &TcpStream, (error, mut alert): (rustls::Error, AcceptedAlert)) -> io::Error {
    let _ = alert.write_all(&mut NonBlocking(socket));
    tls_error(error)
}

/// A connection, and whether it accepted the records that it had read.
type Processed = (Connection, Result<(), rustls::Error>);

fn process(mut connection: Connection) -> Processed {
    let result = connection.process_new_packets().map(|_| ());
    (connection, result)
}

/// Exchanges records until the handshake is over. `step` runs [`process`].
async fn complete(
    socket: &TcpStream,
    mut connection: Connection,
    step: impl AsyncFn(Connection) -> io::Result<Processed>,
) -> io::Result<Connection> {
    loop {
        write(socket, &mut connection).await?;
        if !connection.is_handshaking() {
            return Ok(connection);
        }
        read(socket, |reader| connection.read_tls(reader)).await?;
        let result;
        (connection, result) = step(connection).await?;
        if let Err(error) = result {
            // The alert tells the other side the cause, if it still listens.
            let _ = write(socket, &mut connection).await;
            return Err(tls_error(error));
        }
    }
}

async fn read(
    socket: &TcpStream,
    mut read_tls: impl FnMut(&mut NonBlocking<'_>) -> io::Result<usize>,
) -> io::Result<()> {
    loop {
        socket.readable().await?;
        match read_tls(&mut NonBlocking(socket)) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            result => return result.map(|_| ()),
        }
    }
}

async fn write(socket: &TcpStream, connection: &mut Connection) -> io::Result<()> {
    while connection.wants_write() {
        socket.writable().await?;
        match connection.write_tls(&mut NonBlocking(socket)) {
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
            _ => {}
        }
    }
    Ok(())
}
