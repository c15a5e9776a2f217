//! The listener that serves only health checks and metrics.

use std::rc::Rc;

use tokio::task::JoinSet;

use super::bind::Bound;
use super::connection_limits::ConnectionLimits;
use super::http_listener::Acceptor;
use super::process_limits::ClientLimit;
use crate::frontend::WorkerPool;
use crate::server::error::ServeError;
use crate::server::events::{Level, Record};
use crate::server::options::{Exposure, MetricsLaunch};
use crate::server::state::Server;

/// The address, before the server listens on it.
pub(crate) struct BoundMetrics {
    bound: Bound,
    pub(crate) launch: MetricsLaunch,
}

impl BoundMetrics {
    /// Any address is allowed, because the listener serves no data.
    pub(crate) async fn take(launch: MetricsLaunch) -> Result<BoundMetrics, ServeError> {
        Ok(BoundMetrics { bound: Bound::take(&launch.listen, Exposure::Insecure).await?, launch })
    }

    /// Starts to accept connections. Dropping the returned tasks stops that.
    pub(in crate::server) fn accept(
        self,
        server: &Server,
        workers: &Rc<WorkerPool>,
    ) -> Result<JoinSet<()>, ServeError> {
        let address = self.launch.listen;
        let url = format!("http://{address}");
        let listeners =
            self.bound.listen().map_err(|source| ServeError::Listen { address, source })?;
        let limits = Rc::new(ConnectionLimits::new(ClientLimit::of_metrics()));
        let acceptor = Rc::new(Acceptor::for_metrics(server, workers));
        let mut tasks = JoinSet::new();
        for listener in listeners {
            tasks.spawn_local(Rc::clone(&acceptor).run(listener, Rc::clone(&limits)));
        }
        let message = format!("serving health checks and metrics at {url}");
        server.log(Record::new(Level::Info, "metrics", message).field("url", url));
        Ok(tasks)
    }
}
