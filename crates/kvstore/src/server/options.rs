//! What a server is started with. `settings.rs` checks it.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use raft::driver::{Driver, Input};
use raft::replica::{Fatal, Transport};
use tokio::sync::Notify;

use super::events::Logger;
use super::layout::Layout;
use crate::config::{Config, HttpAddress, HttpUrl};
use crate::frontend::{Handle, HttpFrontEnd};
use crate::metrics::RenderMetrics;
use crate::service::Machine;
use crate::store::FeatureLevel;
use crate::value_files::ValueOptions;

/// The configuration of a server, and what its caller adds to it. A setting of the file needs no
/// field here.
pub struct Launch {
    /// Which server of the configuration this is.
    pub id: String,
    /// The configuration.
    pub config: Config,
    /// Replaces the data directory in the configuration.
    pub data: Option<PathBuf>,
    /// Replaces `addr` in the configuration.
    pub address: Option<String>,
    /// Replaces `name` in the configuration.
    pub name: Option<String>,
    /// Replaces `listen` in the configuration, unless it is empty.
    pub listen: Vec<String>,
    /// Where the server requests to join. With any list, even an empty one, it never bootstraps.
    pub join: Option<Vec<String>>,
    /// Who may reach the server.
    pub exposure: Exposure,
    /// The data directory is removed afterwards, so there is no warning that the cluster is new.
    pub is_temporary: bool,
    /// The layout of a new data directory.
    pub layout: Layout,
    /// A server that waits to join stops with [`TakenId`](super::TakenId) if it needs another ID.
    pub stops_if_id_is_taken: bool,
    /// Other programs may listen on the same ports, with `SO_REUSEPORT`.
    pub shares_ports: bool,
    /// The feature level of the cluster does not rise above this one while the server is a member.
    pub level_hold: Option<FeatureLevel>,
    /// The Git commit from which the program was built.
    pub build_commit: Option<&'static str>,
    /// Receives the server's handle before the server listens.
    pub on_start: Option<Box<dyn FnOnce(Handle) + Send>>,
    /// The HTTP address, if the server has one.
    pub http: Option<HttpLaunch>,
    /// The listener for health checks and metrics, if the server has one.
    pub metrics: Option<MetricsLaunch>,
    /// Without it, a support bundle has no metrics of this server.
    pub render_metrics: Option<RenderMetrics>,
    /// The log. Without it, the server reports only through its `Event`s.
    pub logger: Option<Logger>,
    /// Notify it to make the server reload the files of `[tls]` at once.
    pub reload: Arc<Notify>,
    /// Only the servers of `kvctl demo` have one.
    pub turn_runner: Option<Box<dyn TurnRunner>>,
    /// Replaces the settings of the value files that follow from `config`.
    pub values: Option<ValueOptions>,
    /// Replaces the disk of the data directory, which must be the same directory.
    pub disk: Option<Arc<dyn wal::Disk>>,
}

/// Runs each turn of the replica in place of the event loop, so that it can observe the replica and
/// control its clock.
pub trait TurnRunner: Send {
    /// Calls [`Driver::turn`] once, at the time `now`, and returns when the next turn is due.
    ///
    /// # Errors
    /// The error of the driver.
    fn turn(
        &mut self,
        driver: &mut Driver<Machine>,
        inputs: Vec<Input>,
        transport: &mut dyn Transport,
        now: Duration,
    ) -> Result<Duration, Fatal>;
}

/// How a server serves its HTTP address.
pub struct HttpLaunch {
    /// The address.
    pub address: HttpAddress,
    /// If the address cannot be used, the server warns and runs without it.
    pub is_optional: bool,
    /// Serves the connections.
    pub front_end: Arc<dyn HttpFrontEnd>,
}

/// How a server serves its listener for health checks and metrics.
pub struct MetricsLaunch {
    /// The addresses to bind.
    pub listen: Vec<HttpUrl>,
    /// Serves the connections. If the server has an HTTP address, it is the front end of that.
    pub front_end: Arc<dyn HttpFrontEnd>,
}

impl Launch {
    /// The default options for the server with this ID, without an HTTP address.
    #[must_use]
    pub fn new(id: String, config: Config) -> Launch {
        Launch {
            id,
            config,
            data: None,
            address: None,
            listen: Vec::new(),
            join: None,
            exposure: Exposure::LoopbackOnly,
            is_temporary: false,
            layout: Layout::Flat,
            stops_if_id_is_taken: false,
            shares_ports: false,
            level_hold: None,
            build_commit: None,
            on_start: None,
            http: None,
            metrics: None,
            render_metrics: None,
            logger: None,
            reload: Arc::default(),
            turn_runner: None,
            values: None,
            disk: None,
            name: None,
        }
    }
}

/// Who may reach a server that accepts plaintext. One that requires TLS may listen on any address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exposure {
    /// Only this machine: any other address is refused.
    LoopbackOnly,
    /// Every machine that reaches the address; the operator has been warned.
    Insecure,
}
