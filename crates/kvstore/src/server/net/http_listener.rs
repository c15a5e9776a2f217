//! The HTTP address: binds it, and passes its connections to the workers.

use std::io::{self, Write};
use std::net::SocketAddr;
use std::rc::Rc;

use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinSet, yield_now};
use tokio::time::{sleep, timeout};

use super::bind::Bound;
use super::connection_limits::{ConnectionKind, ConnectionLimits};
use super::listener::{ACCEPT_PAUSE, ACCEPTS_PER_TURN, notice_vanished};
use super::plaintext_http;
use crate::frontend::{ConnectionSlot, DetachedHttpStream, HttpConnection, Layer, WorkerPool};
use crate::server::error::ServeError;
use crate::server::events::{Record, process};
use crate::server::options::{Exposure, HttpLaunch, Settings};
use crate::server::state::Server;
use crate::server::tls::{
    HANDSHAKE_TIMEOUT, Port, Rejections, ServerTls, close_gently, starts_with_tls,
};
use crate::service::Caller;

/// The HTTP address of a server that does not listen yet.
pub(crate) struct BoundHttp {
    listeners: Listeners,
    listens_on: Vec<SocketAddr>,
    pub(crate) launch: HttpLaunch,
}

enum Listeners {
    /// Connections are refused until the server has opened its data.
    Later(Bound),
    /// An optional address listens at once, because another program could still take a port that
    /// is only bound, and that must not stop the server.
    Listening(Vec<TcpListener>),
}

impl BoundHttp {
    /// Binds the address, and records its URL or a warning in `settings`. Returns `None` if the
    /// address is optional and cannot be used.
    pub(in crate::server) async fn take(
        launch: HttpLaunch,
        exposure: Exposure,
        tls: Option<&ServerTls>,
        settings: &mut Settings,
    ) -> Result<Option<BoundHttp>, ServeError> {
        let (listen, advertised) = (launch.listen_address(), &launch.address.advertised);
        let taken = Bound::take(listen, exposure).await.and_then(|bound| {
            let warnings = bound.http_warnings(listen, advertised, exposure);
            let listens_on = bound.addresses().to_vec();
            let listeners = match launch.is_optional {
                true => Listeners::Listening(start_listening(bound, &launch)?),
                false => Listeners::Later(bound),
            };
            Ok((listeners, listens_on, warnings))
        });
        let (listeners, listens_on, warnings) = match taken {
            Ok(taken) => taken,
            Err(ServeError::Listen { source, .. }) if launch.is_optional => {
                let text = format!(
                    "etcd's API is not served: cannot listen on {listen}: {source}; choose another \
                     address with --http"
                );
                settings.warnings.push(("http-unavailable", text));
                return Ok(None);
            }
            Err(error) => return Err(error),
        };
        settings.warnings.extend(warnings.into_iter().map(|text| ("listen-address", text)));
        settings.client_url = Some(launch.url(tls));
        Ok(Some(BoundHttp { listeners, listens_on, launch }))
    }

    /// Starts to accept connections, and returns the record that announces it.
    pub(in crate::server) fn accept(
        self,
        server: &Server,
        tasks: &mut JoinSet<()>,
        workers: &Rc<WorkerPool>,
        limits: &Rc<ConnectionLimits>,
    ) -> Result<Record, ServeError> {
        let BoundHttp { listeners, listens_on, launch } = self;
        let listeners = match listeners {
            Listeners::Later(bound) => start_listening(bound, &launch)?,
            Listeners::Listening(listeners) => listeners,
        };
        for (listener, address) in listeners.into_iter().zip(&listens_on) {
            let acceptor = Rc::new(Acceptor {
                is_loopback: address.ip().is_loopback(),
                is_metrics_only: false,
                tls: server.tls.clone(),
                rejections: server.rejections.clone(),
                workers: Rc::clone(workers),
            });
            tasks.spawn_local(acceptor.run(listener, Rc::clone(limits)));
        }
        Ok(process::http_listening(&launch.url(server.tls.as_deref()), &listens_on))
    }
}

fn start_listening(bound: Bound, launch: &HttpLaunch) -> Result<Vec<TcpListener>, ServeError> {
    let address = launch.listen_address().to_owned();
    bound.listen().map_err(|source| ServeError::Listen { address, source })
}

/// Passes the connections of one listener to the workers.
pub(super) struct Acceptor {
    is_loopback: bool,
    is_metrics_only: bool,
    tls: Option<Rc<ServerTls>>,
    rejections: Rejections,
    workers: Rc<WorkerPool>,
}

impl Acceptor {
    /// The acceptor of the listener for health checks and metrics, which never uses TLS.
    pub(super) fn for_metrics(server: &Server, workers: &Rc<WorkerPool>) -> Acceptor {
        Acceptor {
            is_loopback: false,
            is_metrics_only: true,
            tls: None,
            rejections: server.rejections.clone(),
            workers: Rc::clone(workers),
        }
    }

    pub(super) async fn run(self: Rc<Self>, listener: TcpListener, limits: Rc<ConnectionLimits>) {
        // Dropping them with this task ends the handshakes when the server stops.
        let mut handshakes = JoinSet::new();
        for count in 1_u64.. {
            if count.is_multiple_of(ACCEPTS_PER_TURN) {
                yield_now().await;
            }
            let Ok((socket, remote)) = listener.accept().await else {
                sleep(ACCEPT_PAUSE).await;
                continue;
            };
            // A socket that cannot be set up has been closed by its client.
            if socket.set_nodelay(true).and_then(|()| notice_vanished(&socket)).is_err() {
                continue;
            }
            limits.make_room_for_client().await;
            match (limits.admit_http(), self.tls.clone()) {
                (Some(slot), None) => {
                    let rejections = self.rejections.clone();
                    let on_tls = move || rejections.report_unexpected_tls(Port::Http, remote);
                    // The report would advise to configure TLS.
                    let layer = match self.is_metrics_only {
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
            if tls.accepts_plaintext() {
                return Some((socket, Layer::Plaintext(None), Caller::Anonymous));
            }
            self.rejections.report_plaintext(Port::Http, remote);
            plaintext_http::refuse(socket).await;
            return None;
        }
        match tls.accept(&socket, Port::Http, remote).await {
            Ok(tls) => Some((socket, Layer::Tls(tls.session, tls.input), tls.caller)),
            Err(reason) => {
                self.rejections.report(Port::Http, remote, reason);
                close_gently(socket).await;
                None
            }
        }
    }

    fn serve(&self, (socket, layer, caller): (TcpStream, Layer, Caller), slot: ConnectionSlot) {
        if let Ok(socket) = socket.into_std() {
            let (stream, is_loopback) = (DetachedHttpStream { socket, layer }, self.is_loopback);
            let is_metrics_only = self.is_metrics_only;
            self.workers.serve_http(HttpConnection {
                stream,
                caller,
                is_loopback,
                is_metrics_only,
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
