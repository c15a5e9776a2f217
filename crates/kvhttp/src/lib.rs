//! What a kvctl server offers on its HTTP address: etcd's v3 API, over gRPC and as JSON, a REST
//! API, and a web UI. **This crate is a part of kvctl, and not an API for other programs.** It can
//! change in any release.
//!
//! The server accepts connections and passes them to [`FrontEnd`] on its workers. Requests reach
//! the store only through `kvstore`'s `Handle`, so this crate decides nothing about consistency.
//!
//! # Guarantees
//!
//! - A call behaves alike over gRPC and over the gateway, because one handler serves both.
//! - A write whose outcome is unknown never fails with an error that means "not applied".
//! - Requests and unsent responses use bounded memory, and large ones do not delay heartbeats.
//!
//! # Reading order
//!
//! | module | contents |
//! |---|---|
//! | `rpc/` | routes, calls and replies, independent of the transport |
//! | `etcd/` | the handlers of etcd's services |
//! | `errors.rs`, `version.rs` | etcd's errors, and the versions that a server reports |
//! | `router.rs`, `browser.rs` | from an HTTP request to one of the modules below |
//! | `grpc.rs`, `gateway/` | messages as gRPC frames, and as JSON |
//! | `rest/`, `json.rs` | the REST API, and the JSON objects that it shares with `kvctl` |
//! | `search.rs` | the search by a part of a key's name, also for `kvctl show` |
//! | `probes.rs`, `metrics/` | `/livez`, `/readyz` and `/metrics` |
//! | `trace/` | the spans of gRPC calls, and their export |
//! | `ui.rs` | the web UI's files, embedded from `ui/` |
//! | `body.rs`, `sender.rs` | the bodies of requests and responses; how HTTP/2 sends one |
//! | `transport/` | HTTP/1.1, HTTP/2 and WebSocket connections |
//! | `pb.rs` | the messages, generated from `proto/` |
//!
//! The server completes the TLS handshake before it passes a connection on.

pub mod activity;
mod body;
mod browser;
mod errors;
mod etcd;
pub mod fuzzing;
mod gateway;
mod grpc;
pub mod json;
mod metrics;
mod pb;
mod probes;
mod rest;
mod router;
mod rpc;
mod search;
mod sender;
mod trace;
mod transport;
mod ui;
mod version;

use std::rc::Rc;
use std::sync::Arc;

use kvstore::config::{HttpAddress, HttpConfig, ServerConfig};
use kvstore::frontend::{Handle, HttpConnection, HttpFrontEnd};
use tokio::task::spawn_local;

use self::browser::BrowserRules;
pub use self::browser::check_loopback_request;
pub use self::etcd::replay;
pub use self::rest::RestRoute;
use self::router::Router;
pub use self::rpc::CallDescription;
use self::rpc::{Shared, Worker};
pub use self::search::KeySearch;
pub use self::ui::ui_file;
pub use self::version::VERSION as ETCD_VERSION;

/// Lists every call of etcd's API that a server serves, in no particular order.
#[must_use]
pub fn calls() -> Vec<CallDescription> {
    etcd::routes().describe()
}

/// Lists every route of the REST API.
#[must_use]
pub fn rest_routes() -> &'static [RestRoute] {
    &rest::ROUTES
}

/// The front end of one server's HTTP address.
#[derive(Debug)]
pub struct FrontEnd {
    shared: Arc<Shared>,
    browser: BrowserRules,
    takeover: bytes::Bytes,
}

impl FrontEnd {
    /// Creates the front end of the server that has the HTTP address `address`.
    #[must_use]
    pub fn new(settings: HttpConfig, address: &HttpAddress) -> FrontEnd {
        let browser = BrowserRules::new(&settings, address);
        FrontEnd { shared: Arc::new(Shared::new(settings)), browser, takeover: "null".into() }
    }

    /// Lets requests name the hosts of the cluster's servers, and that of this server's `addr`.
    #[must_use]
    pub fn with_servers(mut self, servers: &[ServerConfig], own: Option<&str>) -> FrontEnd {
        for server in servers {
            self.browser.add_hosts(server.http.iter().flat_map(HttpAddress::all));
            self.browser.add_hosts(server.peer_urls.iter().map(|url| url.address.as_str()));
        }
        self.browser.add_hosts(servers.iter().map(|it| it.address.as_str()).chain(own));
        self
    }

    /// Sets the JSON that tells members with etcd's data how their cluster has continued.
    #[must_use]
    pub fn with_takeover(self, json: Option<String>) -> FrontEnd {
        FrontEnd { takeover: json.map_or(self.takeover, Into::into), ..self }
    }
}

impl HttpFrontEnd for FrontEnd {
    fn start_worker(&self, handle: Handle) -> Box<dyn Fn(HttpConnection)> {
        let worker = Rc::new(Worker::new(handle, Arc::clone(&self.shared)));
        let browser = Rc::new(self.browser.clone());
        let routes = Rc::new(etcd::routes());
        self.shared.counts.register(routes.counts());
        let (takeover, stream_tasks) = (self.takeover.clone(), Rc::default());
        let router = Router { worker, routes, browser, takeover, needs_auth: false, refusal: None };
        Box::new(move |connection| {
            let handle = router.worker.handle.for_client(connection.address);
            let worker = Rc::new(Worker { handle, ..Worker::clone(&router.worker) });
            let (needs_auth, refusal) = (connection.needs_auth, connection.slot.refusal().cloned());
            let router = Router { worker, needs_auth, refusal, ..router.clone() };
            spawn_local(transport::serve(router, Rc::clone(&stream_tasks), connection));
        })
    }
}
