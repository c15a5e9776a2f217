//! All addresses of a server: they are bound before it opens its data directory, and accept
//! connections once it has read its log.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::sleep;

use super::bind::Bound;
use super::connection_limits::ConnectionLimits;
use super::http_listener::BoundHttp;
use super::listener::{self, NativeListener, Reception};
use super::metrics_listener::BoundMetrics;
use super::process_limits::ClientLimit;
use crate::frontend::{HttpFrontEnd, WorkerPool};
use crate::server::error::ServeError;
use crate::server::events::Event;
use crate::server::options::HttpLaunch;
use crate::server::settings::Settings;
use crate::server::state::SharedServer;

/// The addresses of a server that does not listen yet.
pub(in crate::server) struct BoundAddresses {
    native: Vec<Bound>,
    http: Option<BoundHttp>,
    metrics: Option<BoundMetrics>,
}

/// The tasks that accept connections. Dropping this value ends those that it still holds.
pub(in crate::server) struct Listeners {
    native: JoinSet<()>,
    http: JoinSet<()>,
    _metrics: Option<JoinSet<()>>,
    limits: Rc<ConnectionLimits>,
}

impl BoundAddresses {
    /// Binds all addresses except those for metrics, and records the chosen ports in `settings`.
    pub(in crate::server) async fn take(
        settings: &mut Settings,
        http: Option<HttpLaunch>,
        metrics: Option<BoundMetrics>,
    ) -> Result<BoundAddresses, ServeError> {
        let mut bound = BoundAddresses { native: Vec::new(), http: None, metrics };
        for listen in &settings.listen {
            bound.native.push(Bound::take_for_peers(listen, settings.exposure).await?);
        }
        settings.name_port(&bound.listens_on());
        if let Some(http) = http {
            bound.http = BoundHttp::take(http, settings).await?;
        }
        Ok(bound)
    }

    /// Where the server is going to listen for the binary protocol.
    pub(in crate::server) fn listens_on(&self) -> Vec<SocketAddr> {
        self.native.iter().flat_map(Bound::addresses).copied().collect()
    }

    pub(in crate::server) fn http_addresses(&self) -> impl Iterator<Item = &str> {
        self.http.iter().flat_map(|http| http.launch.address.all())
    }

    /// Adds warnings if peers may be unable to reach `addr`.
    pub(in crate::server) fn add_warnings(&self, settings: &mut Settings) {
        for bound in &self.native {
            for text in bound.warnings(&settings.initial_address, settings.exposure) {
                // Warning `listen-address`: Other machines may be unable to reach the server's
                // address.
                settings.add_warning("listen-address", text);
            }
        }
    }

    /// The front end that the workers need for these addresses.
    pub(in crate::server) fn front_end(&self) -> Option<Arc<dyn HttpFrontEnd>> {
        let http = self.http.as_ref().map(|it| &it.launch.front_end);
        http.or(self.metrics.as_ref().map(|it| &it.launch.front_end)).cloned()
    }

    /// Starts to accept connections, and logs the addresses.
    pub(in crate::server) fn listen(
        self,
        server: &SharedServer,
        workers: &Rc<WorkerPool>,
        limit: ClientLimit,
    ) -> Result<Listeners, ServeError> {
        let listens_on = self.listens_on();
        let (settings, mut sockets) = (Rc::clone(&server.borrow().settings), Vec::new());
        for (bound, listen) in self.native.into_iter().zip(&settings.listen) {
            let tls = settings.config.tls.as_ref();
            let accepts_plaintext_peers = tls.is_none_or(|tls| tls.accepts_plaintext_peers(listen));
            let listener = |socket| NativeListener { socket, accepts_plaintext_peers };
            sockets.extend(bound.listen_for_peers()?.into_iter().map(listener));
        }
        let logger = server.borrow().events.logger().clone();
        let limits =
            Rc::new(ConnectionLimits::new(limit, Some((server.borrow().local.me.id, logger))));
        server.borrow_mut().meter.clients = Some(limits.clients());
        let for_clients = self.http.iter().filter(|_| !settings.config.node.clients_at_addr);
        let reception = Rc::new(Reception {
            server: Rc::clone(server),
            workers: Rc::clone(workers),
            limits: Rc::clone(&limits),
            client_listeners: for_clients.flat_map(BoundHttp::listeners).collect(),
        });
        let native = listener::accept_all(&reception, sockets);
        let (server, mut http) = (&*server.borrow(), JoinSet::new());
        let record = self.http.map(|it| it.accept(server, &mut http, &reception)).transpose()?;
        let (address, data) = (server.local.address.clone(), server.settings.data.display());
        server.events.emit(&Event::Listening { address, listens_on, data: data.to_string() });
        record.into_iter().for_each(|record| server.events.log(record));
        let metrics = self.metrics.map(|it| it.accept(server, workers)).transpose()?;
        Ok(Listeners { native, http, _metrics: metrics, limits })
    }
}

impl Listeners {
    /// The tasks of the HTTP addresses, which a removed server ends before the others.
    pub(in crate::server) fn take_http(&mut self) -> JoinSet<()> {
        std::mem::take(&mut self.http)
    }

    /// Stops accepting connections at `addr`.
    pub(in crate::server) fn close_native(&mut self) {
        self.native.abort_all();
    }

    /// Completes when no HTTP connection is open.
    pub(in crate::server) async fn http_closed(&self) {
        while self.limits.has_http_connections() {
            sleep(Duration::from_millis(2)).await;
        }
    }
}
