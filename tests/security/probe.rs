//! One connection to a server, in any of its protocols and with any certificate.

use std::io;
use std::net::TcpStream;
use std::sync::Arc;

use bytes::BytesMut;
use kvstore::tls::{Identity, PemFile, Remote, Trust, explain, provider, server_name};
use kvstore::wire::frame::{self, HANDSHAKE_FRAME_BYTES_MAX};
use kvstore::wire::handshake::{PeerHello, VersionRange, Welcome};
use kvstore::wire::{Answer, ClusterClaim, Hello, Role};
use rustls::{ClientConfig, ClientConnection, StreamOwned, SupportedProtocolVersion};
use serde_json::Value;

use crate::site::{ADMIN, LIMIT, Site};
use verify::http::{Request, Stream};
use verify::pki::Pair;

/// A kind of connection that a server accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Listener {
    Client,
    Peer,
    Snapshots,
    Grpc,
    Http1,
}

impl Listener {
    pub(crate) const FOR_CLIENTS: [Listener; 3] = [Self::Client, Self::Grpc, Self::Http1];
    pub(crate) const FOR_PEERS: [Listener; 2] = [Self::Peer, Self::Snapshots];
    pub(crate) const ALL: [Listener; 5] =
        [Self::Client, Self::Peer, Self::Snapshots, Self::Grpc, Self::Http1];

    fn port_and_protocol(self) -> (u16, &'static str) {
        match self {
            Self::Client => (10000, "kvctl"),
            Self::Peer | Self::Snapshots => (10000, "kvctl-peer"),
            Self::Grpc => (2379, "h2"),
            Self::Http1 => (2379, "http/1.1"),
        }
    }
}

/// The TLS settings of a probe.
#[derive(Clone)]
pub(crate) struct Tls {
    pub(crate) ca: String,
    pub(crate) crl: Option<String>,
    pub(crate) identity: Option<Pair>,
    pub(crate) version: &'static SupportedProtocolVersion,
}

impl Tls {
    pub(crate) fn new(ca: &str, identity: &Pair) -> Tls {
        let (ca, identity) = (ca.to_owned(), Some(identity.clone()));
        Tls { ca, crl: None, identity, version: &rustls::version::TLS13 }
    }

    /// The current files of the workstation, with the certificate `certs/NAME.crt`.
    pub(crate) fn of(site: &Site, name: &str) -> Tls {
        let read = |file: &str| site.read(ADMIN, &format!("certs/{file}"));
        let pair = Pair { cert: read(&format!("{name}.crt")), key: read(&format!("{name}.key")) };
        Tls::new(&read("ca.crt"), &pair)
    }

    fn config(&self, protocol: &str) -> ClientConfig {
        let file = |text: &String| PemFile::from_bytes("a test file", text.clone().into_bytes());
        let trust = Trust::new(&file(&self.ca), self.crl.as_ref().map(file).as_ref()).unwrap();
        let builder = ClientConfig::builder_with_provider(provider());
        let builder = builder.with_protocol_versions(&[self.version]).unwrap();
        let builder = builder.dangerous().with_custom_certificate_verifier(trust.servers);
        let mut config = match &self.identity {
            Some(Pair { cert, key }) => {
                let identity = Identity::new(&file(cert), &file(key)).unwrap();
                builder.with_client_cert_resolver(identity.resolver())
            }
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = vec![protocol.into()];
        config
    }
}

/// An open connection. Its methods return the cause of a failure, as the client sees it.
pub(crate) struct Probe {
    socket: TcpStream,
    tls: Option<ClientConnection>,
    listener: Listener,
    host: u8,
}

impl Probe {
    pub(crate) fn open(site: &Site, host: u8, listener: Listener, tls: Option<&Tls>) -> Probe {
        let (port, protocol) = listener.port_and_protocol();
        let address = format!("{}:{port}", site.host(host));
        let socket = TcpStream::connect(&address).unwrap();
        socket.set_read_timeout(Some(LIMIT)).unwrap();
        socket.set_nodelay(true).unwrap();
        let tls = tls.map(|tls| {
            let config = Arc::new(tls.config(protocol));
            ClientConnection::new(config, server_name(&address).unwrap()).unwrap()
        });
        Probe { socket, tls, listener, host }
    }

    /// The address under which the server logs this connection, in quotes.
    pub(crate) fn remote(&self) -> String {
        format!("\"{}\"", self.socket.local_addr().unwrap())
    }

    /// The certificate that the server has presented, in DER.
    pub(crate) fn server_certificate(&self) -> Vec<u8> {
        self.tls.as_ref().unwrap().peer_certificates().unwrap()[0].to_vec()
    }

    /// Makes the simplest request of the protocol. A peer introduces itself as `member`.
    pub(crate) fn greet(&mut self, member: Option<&Welcome>) -> Result<(), String> {
        let as_peer = || peer_hello(member.unwrap(), self.host);
        match self.listener {
            Listener::Client => self.hello(Role::Client(ClusterClaim::Any)).map(drop),
            Listener::Peer => self.hello(Role::Peer(as_peer())).map(drop),
            Listener::Snapshots => self.hello(Role::Snapshots(as_peer())).map(drop),
            Listener::Grpc => self.grpc("KV/Range", None, &["ready"]).map(drop),
            Listener::Http1 => self.http("GET /version", None, "").map(drop),
        }
    }

    /// Performs the handshake of the binary protocol.
    pub(crate) fn hello(&mut self, role: Role) -> Result<Welcome, String> {
        let (hello, mut bytes) = (Hello { versions: VersionRange::OURS, role }, BytesMut::new());
        frame::encode(&mut bytes, 0, &hello, HANDSHAKE_FRAME_BYTES_MAX).unwrap();
        self.exchange(&bytes, |input| {
            let frame = frame::decode(&mut input.into(), HANDSHAKE_FRAME_BYTES_MAX).unwrap()?;
            Some(match Answer::decode(frame.kind, &frame.body).unwrap() {
                Answer::Welcome(welcome) => Ok(welcome),
                Answer::Refused(refused) => Err(refused.text),
            })
        })
    }

    /// Makes one HTTP/1.1 request, and returns its JSON response.
    pub(crate) fn http(
        &mut self,
        method_and_path: &str,
        token: Option<&str>,
        body: &str,
    ) -> Result<Value, String> {
        let token = token.map(|token| format!("authorization: {token}\r\n")).unwrap_or_default();
        let request = Request { line: method_and_path, host: "localhost", headers: &token, body };
        match self.with_stream(|stream| request.fetch(stream))? {
            (200, body) => Ok(serde_json::from_str(&body).unwrap()),
            (_, body) => Err(body),
        }
    }

    /// Makes one gRPC call whose message has these short strings as its first fields. It writes the
    /// frames itself, because h2 hides the errors of TLS and compresses the token.
    pub(crate) fn grpc(
        &mut self,
        method: &str,
        token: Option<&str>,
        fields: &[&str],
    ) -> Result<Vec<u8>, String> {
        const DATA: u8 = 0;
        const HEADERS: u8 = 1;
        const SETTINGS: u8 = 4;
        const GOAWAY: u8 = 7;
        const END_STREAM: u8 = 1;
        const END_HEADERS: u8 = 4;
        let counted = |text: &str| [&[u8::try_from(text.len()).unwrap()], text.as_bytes()].concat();
        let frame = |kind: u8, flags: u8, stream: u8, payload: &[u8]| {
            let [high, low] = u16::try_from(payload.len()).unwrap().to_be_bytes();
            [&[0, high, low, kind, flags, 0, 0, 0, stream], payload].concat()
        };
        let path = format!("/etcdserverpb.{method}");
        let headers = [(":method", "POST"), (":scheme", "https"), (":path", &*path)].into_iter();
        let headers = headers.chain([(":authority", "kv"), ("content-type", "application/grpc")]);
        let headers = headers.chain(token.map(|token| ("token", token)));
        let headers = headers.flat_map(|(name, value)| [vec![0], counted(name), counted(value)]);
        let fields = fields.iter().zip(1..).flat_map(|(it, n)| [vec![n << 3 | 2], counted(it)]);
        let message: Vec<u8> = fields.flatten().collect();
        let prefix = [0, 0, 0, 0, u8::try_from(message.len()).unwrap()];
        let request = [
            b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
            frame(SETTINGS, 0, 0, &[]),
            frame(HEADERS, END_HEADERS, 1, &headers.flatten().collect::<Vec<u8>>()),
            frame(DATA, END_STREAM, 1, &[&prefix, message.as_slice()].concat()),
        ];
        self.exchange(&request.concat(), |mut input| {
            if input.starts_with(b"HTTP/1.1 400") {
                return input.ends_with(b"\n").then(|| Err(String::from_utf8_lossy(input).into()));
            }
            loop {
                let (&[_, high, low, kind, flags, ..], rest) = input.split_first_chunk::<9>()?;
                let payload;
                (payload, input) = rest.split_at_checked(u16::from_be_bytes([high, low]).into())?;
                return Some(match kind {
                    DATA => Ok(payload.to_vec()),
                    HEADERS if flags & END_STREAM != 0 => Err("the call failed".to_owned()),
                    GOAWAY => Err(String::from_utf8_lossy(&payload[8..]).into_owned()),
                    _ => continue,
                });
            }
        })
    }

    /// Waits until the server closes the connection.
    pub(crate) fn expect_closed(mut self) {
        let error = self.exchange::<()>(&[], |_| None).unwrap_err();
        assert!(!error.contains("WouldBlock"), "the connection is still open");
    }

    /// Sends a request, and reads until `parse` finds a complete response.
    fn exchange<T>(
        &mut self,
        request: &[u8],
        parse: impl Fn(&[u8]) -> Option<Result<T, String>>,
    ) -> Result<T, String> {
        self.with_stream(|stream| exchange(stream, request, parse))?
    }

    fn with_stream<T>(
        &mut self,
        work: impl FnOnce(&mut dyn Stream) -> io::Result<T>,
    ) -> Result<T, String> {
        let result = match self.tls.take() {
            None => work(&mut self.socket),
            Some(tls) => {
                let mut stream = StreamOwned::new(tls, &self.socket);
                let result = work(&mut stream);
                self.tls = Some(stream.conn);
                result
            }
        };
        result.map_err(|it| explain(&it, Remote::Server).unwrap_or_else(|| format!("{it:?}")))
    }
}

fn exchange<T>(
    stream: &mut dyn Stream,
    request: &[u8],
    parse: impl Fn(&[u8]) -> Option<T>,
) -> io::Result<T> {
    stream.write_all(request)?;
    let (mut input, mut chunk) = (Vec::new(), [0; 4096]);
    loop {
        match stream.read(&mut chunk)? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            count => input.extend(&chunk[..count]),
        }
        if let Some(response) = parse(&input) {
            return Ok(response);
        }
    }
}

/// Logs in at the JSON gateway, and returns the token.
pub(crate) fn log_in(site: &Site, host: u8, tls: Option<&Tls>, login: (&str, &str)) -> String {
    let body = serde_json::json!({ "name": login.0, "password": login.1 }).to_string();
    let mut probe = Probe::open(site, host, Listener::Http1, tls);
    let response = probe.http("POST /v3/auth/authenticate", None, &body).unwrap();
    response["token"].as_str().unwrap().to_owned()
}

/// The hello with which `member` dials the server on a host.
pub(crate) fn peer_hello(member: &Welcome, host: u8) -> PeerHello {
    let Welcome { cluster, cluster_id, node, incarnation, epoch, timing, .. } = member.clone();
    let (to, to_incarnation) = (format!("s{host}"), None);
    PeerHello { cluster, cluster_id, node, incarnation, epoch, timing, to, to_incarnation }
}
