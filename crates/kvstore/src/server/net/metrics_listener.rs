//! The listeners that serve only health checks and metrics.

use std::rc::Rc;

use tokio::task::JoinSet;

use super::bind::Bound;
use super::connection_limits::ConnectionLimits;
use super::endpoint::{Accepts, advertised_url, endpoints, with_port};
use super::http_listener::{Acceptor, Sockets};
use super::process_limits::ClientLimit;
use crate::frontend::WorkerPool;
use crate::server::error::ServeError;
use crate::server::events::{Level, Record};
use crate::server::options::{Exposure, MetricsLaunch};
use crate::server::state::Server;
use crate::server::tls::Port;

/// The addresses, before the server listens on them.
pub(crate) struct BoundMetrics {
    bound: Vec<(Sockets, Accepts)>,
    pub(crate) launch: MetricsLaunch,
}

impl BoundMetrics {
    /// Any address is allowed, because the listeners serve no data.
    pub(crate) async fn take(mut launch: MetricsLaunch) -> Result<BoundMetrics, ServeError> {
        let mut bound = Vec::new();
        for endpoint in endpoints(&launch.listen, Accepts::Plaintext) {
            if endpoint.is_unix {
                bound.push((Sockets::Unix(endpoint.address), endpoint.accepts));
                continue;
            }
            let taken = Bound::take(&endpoint.address, Exposure::Insecure).await?;
            for url in launch.listen.iter_mut().filter(|url| url.address == endpoint.address) {
                *url = with_port(url, taken.addresses().first());
            }
            bound.push((Sockets::Later(taken), endpoint.accepts));
        }
        Ok(BoundMetrics { bound, launch })
    }

    /// Starts to accept connections. Dropping the returned tasks stops that.
    pub(in crate::server) fn accept(
        self,
        server: &Server,
        workers: &Rc<WorkerPool>,
    ) -> Result<JoinSet<()>, ServeError> {
        let limits = Rc::new(ConnectionLimits::new(ClientLimit::of_metrics(), None));
        let mut tasks = JoinSet::new();
        for (bound, accepts) in self.bound {
            let acceptor = Rc::new(Acceptor::new(server, workers, Port::Metrics, accepts));
            for listener in bound.listen()? {
                tasks.spawn_local(Rc::clone(&acceptor).run(listener, Rc::clone(&limits)));
            }
        }
        for url in self.launch.listen.iter().map(|url| advertised_url(url, None)) {
            let message = format!("serving health checks and metrics at {url}");
            // Event `metrics`: The server accepts connections on `metrics_listen`.
            server.events.log(Record::new(Level::Info, "metrics", message).field("url", url));
        }
        Ok(tasks)
    }
}
