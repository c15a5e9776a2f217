//! The HTTP addresses: binds them, and passes their connections to the workers.

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;

use bytes::BytesMut;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinSet, yield_now};
use tokio::time::{sleep, timeout};

use super::access::{self, Link};
use super::bind::Bound;
use super::connection_limits::ConnectionLimits;
use super::endpoint::{Accepts, Endpoint, advertised_url, endpoints, with_port};
use super::listener::{ACCEPT_PAUSE, ACCEPTS_PER_TURN, Reception};
use super::plaintext_http;
use super::stream_listener::StreamListener;
use crate::config::is_loopback;
use crate::frontend::{ConnectionSlot, DetachedHttpStream, HttpConnection, Layer, WorkerPool};
use crate::peer_identity::read_hello;
use crate::server::error::ServeError;
use crate::server::events::{Record, process};
use crate::server::options::{Exposure, HttpLaunch};
use crate::server::settings::Settings;
use crate::server::state::Server;
use crate::server::tls::{
    HANDSHAKE_TIMEOUT, Port, Rejections, ServerTls, close_gently, starts_with_tls,
};
use crate::server::warnings::insecure;
use crate::service::Caller;
use crate::wire::Role;
use crate::wire::frame::{self, HANDSHAKE_FRAME_BYTES_MAX};

/// The HTTP addresses of a server that does not listen yet.
pub(crate) struct BoundHttp {
    endpoints: Vec<BoundEndpoint>,
    pub(crate) launch: HttpLaunch,
}

struct BoundEndpoint {
    listeners: Sockets,
    listens_on: Vec<SocketAddr>,
    accepts: Accepts,
}

pub(super) enum Sockets {
    /// Connections are refused until the server has opened its data.
    Later(Bound),
    /// An optional address listens at once, because another program could still take a port that
    /// is only bound, and that must not stop the server.
    Listening(Vec<TcpListener>),
    /// The path of a Unix socket, which is created when the server has opened its data.
    Unix(String),
}

impl Sockets {
    pub(super) fn listen(self) -> Result<Vec<StreamListener>, ServeError> {
        let listeners = match self {
            Sockets::Later(bound) => bound.listen()?,
            Sockets::Listening(listeners) => listeners,
            Sockets::Unix(path) => return Ok(vec![StreamListener::unix(&path)?]),
        };
        Ok(listeners.into_iter().map(StreamListener::Tcp).collect())
    }
}

impl BoundHttp {
    /// Binds the addresses, and records their URLs and warnings in `settings`. Returns `None` if
    /// the address is optional and cannot be used.
    pub(in crate::server) async fn take(
        launch: HttpLaunch,
        settings: &mut Settings,
    ) -> Result<Option<BoundHttp>, ServeError> {
        let mut bound = Vec::new();
        let accepts = Accepts::by_default(settings.config.tls.as_ref());
        for endpoint in endpoints(launch.address.listeners(), accepts) {
            match BoundEndpoint::take(&endpoint, &launch, settings).await {
                Ok(endpoint) => bound.push(endpoint),
                Err(ServeError::Listen { address, source }) if launch.is_optional => {
                    let text = format!(
                        "etcd's API is not served: cannot listen on {address}: {source}; choose \
                         another address with --http"
                    );
                    // Warning `http-unavailable`: The server runs without the default HTTP address,
                    // which it cannot use.
                    settings.add_warning("http-unavailable", text);
                    return Ok(None);
                }
                Err(error) => return Err(error),
            }
        }
        let chosen = bound.iter().find_map(|endpoint| endpoint.listens_on.first());
        let advertised = launch.address.advertised.iter().map(|url| with_port(url, chosen));
        let tls = settings.config.tls.as_ref();
        settings.client_urls = advertised.map(|url| advertised_url(&url, tls)).collect();
        Ok(Some(BoundHttp { endpoints: bound, launch }))
    }

    /// The TCP addresses on which the server is going to listen.
    pub(super) fn listeners(&self) -> impl Iterator<Item = (SocketAddr, Accepts)> {
        self.endpoints.iter().flat_map(|it| it.listens_on.iter().map(|at| (*at, it.accepts)))
    }

    /// Starts to accept connections, and returns the record that announces it.
    pub(super) fn accept(
        self,
        server: &Server,
        tasks: &mut JoinSet<()>,
        reception: &Rc<Reception>,
    ) -> Result<Record, ServeError> {
        let all = Vec::from_iter(self.listeners().map(|(address, _)| address));
        let binary = (!server.settings.config.node.clients_at_addr).then_some(reception);
        let port = binary.map_or(Port::Http, |_| Port::Clients);
        for BoundEndpoint { listeners, accepts, .. } in self.endpoints {
            for listener in listeners.listen()? {
                let acceptor = Acceptor {
                    is_loopback: listener.is_loopback(),
                    binary: binary.cloned(),
                    ..Acceptor::new(server, &reception.workers, port, accepts)
                };
                tasks.spawn_local(Rc::new(acceptor).run(listener, Rc::clone(&reception.limits)));
            }
        }
        Ok(process::http_listening(&server.settings.client_urls.join(","), &all))
    }
}

impl BoundEndpoint {
    async fn take(
        endpoint: &Endpoint,
        launch: &HttpLaunch,
        settings: &mut Settings,
    ) -> Result<BoundEndpoint, ServeError> {
        let Endpoint { address, is_unix, accepts, is_explicitly_plaintext } = endpoint;
        if *is_unix {
            let listeners = Sockets::Unix(address.clone());
            return Ok(BoundEndpoint { listeners, listens_on: Vec::new(), accepts: *accepts });
        }
        let allowed = if *is_explicitly_plaintext { Exposure::Insecure } else { settings.exposure };
        let bound = Bound::take(address, allowed).await?;
        // One address that other machines can use is enough.
        let advertised = launch.address.advertised.iter().map(|url| &url.address);
        let advertised = advertised.min_by_key(|it| is_loopback(it)).unwrap_or(address);
        let warnings = bound.http_warnings(advertised, allowed);
        let listens_on = bound.addresses().to_vec();
        let listeners = match launch.is_optional {
            true => Sockets::Listening(bound.listen()?),
            false => Sockets::Later(bound),
        };
        warnings.into_iter().for_each(|text| settings.add_warning("listen-address", text));
        if *is_explicitly_plaintext {
            settings.add_warning("insecure", insecure::plaintext_url(address));
        }
        Ok(BoundEndpoint { listeners, listens_on, accepts: *accepts })
    }
}

/// Passes the connections of one listener to the workers.
pub(super) struct Acceptor {
    port: Port,
    accepts: Accepts,
    is_loopback: bool,
    /// `None` if the listener accepts only plaintext.
    tls: Option<Rc<ServerTls>>,
    /// Takes the clients of the binary protocol, if the listener serves them.
    binary: Option<Rc<Reception>>,
    settings: Rc<Settings>,
    rejections: Rejections,
    workers: Rc<WorkerPool>,
}

/// A connection after any TLS handshake.
struct Opened {
    socket: TcpStream,
    layer: Layer,
    caller: Caller,
    is_binary: bool,
}

impl Acceptor {
    pub(super) fn new(
        server: &Server,
        workers: &Rc<WorkerPool>,
        port: Port,
        accepts: Accepts,
    ) -> Acceptor {
        let tls = server.tls.clone().filter(|_| accepts != Accepts::Plaintext);
        assert!(tls.is_some() || accepts == Accepts::Plaintext, "an https listener has [tls]");
        let (rejections, workers) = (server.rejections.clone(), Rc::clone(workers));
        let (binary, settings) = (None, Rc::clone(&server.settings));
        Acceptor { port, accepts, is_loopback: false, tls, binary, settings, rejections, workers }
    }

    pub(super) async fn run(
        self: Rc<Self>,
        listener: StreamListener,
        limits: Rc<ConnectionLimits>,
    ) {
        // Dropping them with this task ends the handshakes when the server stops.
        let mut handshakes = JoinSet::new();
        for count in 1..=u64::MAX {
            if count.is_multiple_of(ACCEPTS_PER_TURN) {
                yield_now().await;
            }
            let Ok(accepted) = listener.accept().await else {
                sleep(ACCEPT_PAUSE).await;
                continue;
            };
            let Some((socket, remote)) = accepted else { continue };
            let slot = limits.admit_http().await;
            let is_full = slot.refusal().is_some();
            if self.tls.is_none() && self.binary.is_none() {
                self.serve(self.plaintext(socket, remote), remote, slot);
            } else {
                while handshakes.try_join_next().is_some() {}
                handshakes.spawn_local(Rc::clone(&self).open(socket, remote, slot));
            }
            if is_full {
                // The search for an idle connection has looked at all of them.
                yield_now().await;
            }
        }
    }

    /// A connection counts as idle during its handshake, so it is closed if its slot is needed.
    async fn open(self: Rc<Self>, socket: TcpStream, remote: SocketAddr, slot: ConnectionSlot) {
        let opened = tokio::select! {
            biased;
            () = slot.evicted() => None,
            opened = self.shake_hands(socket, remote, &slot) => opened,
        };
        if let Some(opened) = opened {
            self.serve(opened, remote, slot);
        }
    }

    async fn shake_hands(
        &self,
        socket: TcpStream,
        remote: SocketAddr,
        slot: &ConnectionSlot,
    ) -> Option<Opened> {
        if let Some(tls) = &self.tls {
            if timeout(HANDSHAKE_TIMEOUT, starts_with_tls(&socket)).await.ok()?.ok()? {
                return self.secure(tls, socket, remote, slot).await;
            }
            if self.accepts == Accepts::Tls {
                self.rejections.report_plaintext(self.port, remote);
                plaintext_http::refuse(socket).await;
                return None;
            }
        }
        let is_binary = self.binary.is_some() && starts_with_client_hello(&socket).await.ok()?;
        Some(Opened { is_binary, ..self.plaintext(socket, remote) })
    }

    async fn secure(
        &self,
        tls: &ServerTls,
        socket: TcpStream,
        remote: SocketAddr,
        slot: &ConnectionSlot,
    ) -> Option<Opened> {
        // The reserve serves no HTTP/2. A gRPC client is then refused before any cryptography.
        let is_offered = |protocol: &[u8]| slot.refusal().is_none() || protocol != b"h2";
        match tls.accept_offering(&socket, (self.port, remote), is_offered).await {
            Ok(tls) => {
                let layer = Layer::Tls(tls.session, tls.input);
                Some(Opened { socket, layer, caller: tls.caller, is_binary: tls.is_binary })
            }
            Err(reason) => {
                // The limit is logged already, and is the likely cause.
                if slot.refusal().is_none() {
                    self.rejections.report(self.port, remote, reason);
                }
                close_gently(socket).await;
                None
            }
        }
    }

    fn plaintext(&self, socket: TcpStream, remote: SocketAddr) -> Opened {
        let rejections = self.rejections.clone();
        let on_tls = move || rejections.report_unexpected_tls(Port::Http, remote);
        // The report would advise to configure TLS.
        let layer = match self.port == Port::Metrics {
            true => Layer::Plaintext(None),
            false => Layer::Plaintext(Some(Box::new(on_tls))),
        };
        Opened { socket, layer, caller: Caller::Anonymous, is_binary: false }
    }

    fn serve(&self, opened: Opened, remote: SocketAddr, slot: ConnectionSlot) {
        let Opened { socket, layer, caller, is_binary } = opened;
        if let Some(reception) = self.binary.as_ref().filter(|_| is_binary) {
            drop(slot);
            return reception.serve_client((socket, layer), (remote, caller));
        }
        let Ok(socket) = socket.into_std() else { return };
        let needs_auth = matches!(&layer, Layer::Tls(session, _) if {
            let ends = (socket.local_addr().ok(), remote);
            access::needs_auth(&self.settings, Link::of(Some(session.chain())), ends)
        });
        self.workers.serve_http(HttpConnection {
            address: socket.peer_addr().ok(),
            stream: DetachedHttpStream { socket, layer },
            caller,
            needs_auth,
            is_loopback: self.is_loopback,
            is_metrics_only: self.port == Port::Metrics,
            peer_port_input: None,
            slot,
        });
    }
}

/// Waits for the first bytes of a connection. The start of an HTTP request, read as the length of a
/// frame, is far above the limit. A peer gets the response of an HTTP server, which it explains.
async fn starts_with_client_hello(socket: &TcpStream) -> io::Result<bool> {
    let mut first = BytesMut::zeroed(HANDSHAKE_FRAME_BYTES_MAX as usize);
    let count = socket.peek(&mut first).await?;
    first.truncate(count);
    Ok(match frame::decode(&mut first, HANDSHAKE_FRAME_BYTES_MAX) {
        Ok(Some(hello)) => !matches!(read_hello(&hello), Ok((_, Role::Peer(_)))),
        // The hello has arrived in parts.
        Ok(None) => first.get(1) == Some(&0),
        Err(_) => false,
    })
}
