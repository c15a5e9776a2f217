//! The settings of a transport, and the options of a single write.

use super::endpoint::Endpoint;
use super::error::ClientError;
use super::security::Security;
use super::session::RequestId;
use crate::config::Config;
use std::time::Duration;

/// The settings of a transport.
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
    pub(crate) security: Security,
    /// Whether the client only inspects servers, and so may use either of two clusters.
    pub(crate) only_inspects: bool,
}

/// What the client does when it reaches a server that is not the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Redirect {
    /// Retry the request on the leader.
    Follow,
    /// Fail. The client uses only the first endpoint, and reads also require it to be the leader.
    Never,
}

/// When to give up on servers that cannot be reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RetryLimit {
    /// Not before the caller does.
    Unlimited,
    /// After one attempt, or at once if one has just failed.
    OneAttempt,
}

/// A timeout that a call can have.
pub(super) fn check_timeout(timeout: Duration) -> Result<Duration, ClientError> {
    match timeout.is_zero() {
        true => Err(ClientError::Invalid("the timeout must be greater than zero".to_owned())),
        false => Ok(timeout),
    }
}

/// The options of a single write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WriteOptions {
    /// The ID of an earlier attempt at the same write, whose outcome is unknown.
    pub request: Option<RequestId>,
    /// The timeout of this write, if it differs from the client's.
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
            security: Security::default(),
            only_inspects: false,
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
