//! The HTTP addresses: binds them, and passes their connections to the workers.

use std::io::{self, Write};
use std::net::SocketAddr;
use std::rc::Rc;

use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinSet, yield_now};
use tokio::time::{sleep, timeout};

use super::bind::Bound;
use super::connection_limits::{ConnectionKind, ConnectionLimits};
use super::endpoint::{Accepts, Endpoint, advertised_url, endpoints, with_port};
use super::listener::{ACCEPT_PAUSE, ACCEPTS_PER_TURN};
use super::plaintext_http;
use super::stream_listener::StreamListener;
use crate::config::is_loopback;
use crate::frontend::{ConnectionSlot, DetachedHttpStream, HttpConnection, Layer, WorkerPool};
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

    /// Starts to accept connections, and returns the record that announces it.
    pub(in crate::server) fn accept(
        self,
        server: &Server,
        tasks: &mut JoinSet<()>,
        workers: &Rc<WorkerPool>,
        limits: &Rc<ConnectionLimits>,
    ) -> Result<Record, ServeError> {
        let mut all = Vec::new();
        for BoundEndpoint { listeners, listens_on, accepts } in self.endpoints {
            all.extend(listens_on);
            for listener in listeners.listen()? {
                let is_loopback = listener.is_loopback();
                let acceptor =
                    Acceptor { is_loopback, ..Acceptor::new(server, workers, Port::Http, accepts) };
                tasks.spawn_local(Rc::new(acceptor).run(listener, Rc::clone(limits)));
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
    rejections: Rejections,
    workers: Rc<WorkerPool>,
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
        Acceptor { port, accepts, is_loopback: false, tls, rejections, workers }
    }

    pub(super) async fn run(
        self: Rc<Self>,
        listener: StreamListener,
        limits: Rc<ConnectionLimits>,
    ) {
        // Dropping them with this task ends the handshakes when the server stops.
        let mut handshakes = JoinSet::new();
        for count in 1_u64.. {
            if count.is_multiple_of(ACCEPTS_PER_TURN) {
                yield_now().await;
            }
            let Ok(accepted) = listener.accept().await else {
                sleep(ACCEPT_PAUSE).await;
                continue;
            };
            let Some((socket, remote)) = accepted else { continue };
            limits.make_room_for_client().await;
            match (limits.admit_http(), self.tls.clone()) {
                (Some(slot), None) => {
                    let rejections = self.rejections.clone();
                    let on_tls = move || rejections.report_unexpected_tls(Port::Http, remote);
                    // The report would advise to configure TLS.
                    let layer = match self.port == Port::Metrics {
                        true => Layer::Plaintext(None),
                        false => Layer::Plaintext(Some(Box::new(on_tls))),
                    };
                    self.serve((socket, layer, Caller::Anonymous), slot);
                }
                (Some(slot), Some(tls)) => {
                    while handshakes.try_join_next().is_some() {}
                    handshakes.spawn_local(Rc::clone(&self).secure(tls, socket, remote, slot));
                }
                (None, _) => {
                    let _ = self.refuse(socket, &limits);
                    // The search for an idle connection has looked at all of them.
                    yield_now().await;
                }
            }
        }
    }

    /// A connection counts as idle during its handshake, so it is closed if its slot is needed.
    async fn secure(
        self: Rc<Self>,
        tls: Rc<ServerTls>,
        socket: TcpStream,
        remote: SocketAddr,
        slot: ConnectionSlot,
    ) {
        let opened = tokio::select! {
            biased;
            () = slot.evicted() => None,
            opened = self.shake_hands(&tls, socket, remote) => opened,
        };
        if let Some(opened) = opened {
            self.serve(opened, slot);
        }
    }

    async fn shake_hands(
        &self,
        tls: &ServerTls,
        socket: TcpStream,
        remote: SocketAddr,
    ) -> Option<(TcpStream, Layer, Caller)> {
        if !timeout(HANDSHAKE_TIMEOUT, starts_with_tls(&socket)).await.ok()?.ok()? {
            if self.accepts == Accepts::Both {
                return Some((socket, Layer::Plaintext(None), Caller::Anonymous));
            }
            self.rejections.report_plaintext(self.port, remote);
            plaintext_http::refuse(socket).await;
            return None;
        }
        match tls.accept(&socket, self.port, remote).await {
            Ok(tls) => Some((socket, Layer::Tls(tls.session, tls.input), tls.caller)),
            Err(reason) => {
                self.rejections.report(self.port, remote, reason);
                close_gently(socket).await;
                None
            }
        }
    }

    fn serve(&self, (socket, layer, caller): (TcpStream, Layer, Caller), slot: ConnectionSlot) {
        if let Ok(socket) = socket.into_std() {
            let address = socket.peer_addr().ok();
            let (stream, is_loopback) = (DetachedHttpStream { socket, layer }, self.is_loopback);
            let is_metrics_only = self.port == Port::Metrics;
            self.workers.serve_http(HttpConnection {
                stream,
                caller,
                address,
                is_loopback,
                is_metrics_only,
                peer_port_input: None,
                slot,
            });
        }
    }

    /// Closes a connection above the limit. Only a plaintext HTTP/1 client can be told why.
    fn refuse(&self, socket: TcpStream, limits: &ConnectionLimits) -> io::Result<()> {
        if self.tls.is_some() {
            return Ok(());
        }
        let text = limits.refusal(ConnectionKind::Client);
        let response = plaintext_http::http1_response("503 Service Unavailable", &text);
        socket.into_std()?.write_all(response.as_bytes())
    }
}
