//! The settings of a transport, and the options of a single write.

use super::endpoint::Endpoint;
use super::error::ClientError;
use super::server_pool::RetryLimit;
use super::session::RequestId;
use crate::config::Config;
use std::time::Duration;

/// The settings of a transport. Unlike the released [`ClientOptions`](super::ClientOptions), this
/// type can gain fields.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    /// The initial servers. The others are discovered from them.
    pub(crate) endpoints: Vec<Endpoint>,
    /// The name of the cluster that servers must belong to.
    pub(crate) cluster: Option<String>,
    /// The default timeout of a call, including its retries.
    pub(crate) timeout: Duration,
    pub(crate) redirect: Redirect,
    /// When calls give up on unreachable servers.
    pub(crate) retry_limit: RetryLimit,
}

/// What to do when the server that was asked does not lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Redirect {
    /// Ask the one that does.
    Follow,
    /// Fail. Only the first endpoint is ever asked, and reads too are served only if it leads.
    Never,
}

/// A timeout that a call can have.
pub(super) fn check_timeout(timeout: Duration) -> Result<Duration, ClientError> {
    match timeout.is_zero() {
        true => Err(ClientError::Invalid("the timeout must be greater than zero".to_owned())),
        false => Ok(timeout),
    }
}

/// What can be chosen for a single write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WriteOptions {
    /// The name of an earlier attempt at the same write, whose outcome is unknown.
    pub request: Option<RequestId>,
    /// How long this write may take, if not as long as any.
    pub timeout: Option<Duration>,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            endpoints: vec![Endpoint::from("127.0.0.1:10000")],
            cluster: None,
            timeout: Duration::from_secs(5),
            redirect: Redirect::Follow,
            retry_limit: RetryLimit::Unlimited,
        }
    }
}

impl From<&Config> for Settings {
    fn from(config: &Config) -> Settings {
        let endpoints = config.servers.iter().map(|server| Endpoint {
            id: Some(server.id.clone()),
            address: server.address.clone(),
        });
        Settings {
            endpoints: endpoints.collect(),
            cluster: Some(config.cluster.clone()),
            ..Settings::default()
        }
    }
}
