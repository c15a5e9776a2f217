//! How a client is set up.

use super::client::Client;
use super::error::Error;
use super::holder::{FENCE_VARIABLE, parse_fences};
use crate::client::{Endpoint, Redirect, RetryLimit, Settings, Transport};
use crate::config::{Config, ConfigError, Source, parse_address, parse_duration};
use std::ffi::OsString;
use std::time::Duration;

/// The variable that lists servers.
const ENDPOINTS_VARIABLE: &str = "KVCTL_ENDPOINTS";
/// The variable that says how long a call may take.
const TIMEOUT_VARIABLE: &str = "KVCTL_TIMEOUT";

/// Connecting.
impl Client {
    /// Creates a client from a comma-separated list of `host:port` addresses. One reachable server
    /// is enough, because the client discovers the others. The first call opens the connection.
    ///
    /// This client ignores `KVCTL_FENCE`. Under `kvctl lock`, use [`from_env`](Self::from_env).
    ///
    /// # Errors
    /// An address is not of the form `host:port`.
    pub fn connect(endpoints: impl AsRef<str>) -> Result<Client, Error> {
        Client::builder().endpoints([endpoints.as_ref()]).build()
    }

    /// Creates a client that finds its cluster as `kvctl` does. It uses the first of:
    /// `KVCTL_ENDPOINTS`, the configuration file named by `KVCTL_CONFIG`, `./kv.toml`, and
    /// `127.0.0.1:10000`. `KVCTL_TIMEOUT` sets the default timeout.
    ///
    /// The client is [fenced](Self::fenced) by every fence in `KVCTL_FENCE`, which `kvctl lock` and
    /// `kvctl elect` set for their command. To opt out, use [`ClientBuilder::no_fence`].
    ///
    /// # Errors
    /// An environment variable or the configuration file is invalid.
    pub fn from_env() -> Result<Client, Error> {
        ClientBuilder::from_env()?.build()
    }

    /// Returns a builder for a client with custom options.
    pub fn builder() -> ClientBuilder {
        ClientBuilder::default()
    }
}

/// Configures a [`Client`]. Every option has a default.
///
/// ```no_run
/// # use std::time::Duration;
/// # fn example() -> Result<(), kvstore::Error> {
/// let kv = kvstore::Client::builder()
///     .endpoints(["kv1.internal:10000", "kv2.internal:10000"])
///     .timeout(Duration::from_secs(2))
///     .build()?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct ClientBuilder {
    options: Settings,
    /// The value of `KVCTL_FENCE`. It is parsed in `build`, so that `no_fence` also ignores an
    /// invalid value, as `--no-fence` does.
    inherited_fences: OsString,
}

impl ClientBuilder {
    /// Reads the options from the environment and the configuration file, as [`Client::from_env`]
    /// does.
    ///
    /// # Errors
    /// An environment variable or the configuration file is invalid. An invalid `KVCTL_FENCE` is
    /// reported by [`build`](Self::build).
    pub fn from_env() -> Result<ClientBuilder, Error> {
        let variable = |name| std::env::var_os(name).filter(|value: &OsString| !value.is_empty());
        let mut builder = match variable(ENDPOINTS_VARIABLE) {
            Some(listed) => {
                let listed = listed.to_string_lossy();
                let addresses = listed.split(',').filter(|text| !text.trim().is_empty());
                let checked: Result<Vec<Endpoint>, Error> = addresses
                    .map(|text| {
                        Ok(Endpoint { id: None, address: address(ENDPOINTS_VARIABLE, text)? })
                    })
                    .collect();
                ClientBuilder::default().endpoints(checked?)
            }
            None => match Config::discover(None)? {
                // The address is a guess then, and so is the cluster behind it.
                Config { source: Source::Default, .. } => ClientBuilder::default(),
                config => ClientBuilder::from_config(&config),
            },
        };
        if let Some(timeout) = variable(TIMEOUT_VARIABLE) {
            let text = timeout.to_string_lossy();
            let timeout = parse_duration(&text).map_err(|problem| {
                Error::usage(format!("{TIMEOUT_VARIABLE} is \"{text}\": {problem}"))
            })?;
            builder = builder.timeout(timeout);
        }
        builder.inherited_fences = variable(FENCE_VARIABLE).unwrap_or_default();
        Ok(builder)
    }

    /// Uses the servers and the cluster name of a configuration.
    pub fn from_config(config: &Config) -> ClientBuilder {
        ClientBuilder { options: Settings::from(config), ..ClientBuilder::default() }
    }

    /// Sets the initial servers. Each item is a `host:port` address or a comma-separated list of
    /// them. One reachable server is enough, because the client discovers the others. The default
    /// is `127.0.0.1:10000`.
    pub fn endpoints<E: Into<Endpoint>>(mut self, endpoints: impl IntoIterator<Item = E>) -> Self {
        let one_by_one = |Endpoint { id, address }: Endpoint| {
            let addresses = address.split(',').map(str::to_owned);
            let endpoints = addresses.map(|address| Endpoint { id: id.clone(), address });
            endpoints.collect::<Vec<_>>()
        };
        self.options.endpoints =
            endpoints.into_iter().map(Into::into).flat_map(one_by_one).collect();
        self
    }

    /// Sets the expected cluster name. The client rejects servers of other clusters.
    pub fn cluster(mut self, name: impl Into<String>) -> Self {
        self.options.cluster = Some(name.into());
        self
    }

    /// Sets the default timeout of a call, including its retries. The default is 5 seconds.
    /// [`Duration::MAX`] disables the timeout.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.options.timeout = timeout;
        self
    }

    /// Makes a call fail after one connection attempt per server, instead of retrying until the
    /// timeout. If servers are reachable but have no leader, the call still waits until the
    /// timeout.
    pub fn fail_fast(mut self) -> Self {
        self.options.retry_limit = RetryLimit::OneAttempt;
        self
    }

    /// Sends all requests to the first server only. Requests fail if that server is not the leader.
    pub fn no_redirect(mut self) -> Self {
        self.options.redirect = Redirect::Never;
        self
    }

    /// Ignores `KVCTL_FENCE`, like `kvctl --no-fence`. Use it after [`from_env`](Self::from_env)
    /// for writes to a different cluster, or for writes that must succeed after the lock is lost.
    pub fn no_fence(mut self) -> Self {
        self.inherited_fences.clear();
        self
    }

    /// Creates the client. The first call opens the connection.
    ///
    /// # Errors
    /// An address is not of the form `host:port`, there are no addresses, the timeout is zero, or
    /// [`from_env`](Self::from_env) read an invalid `KVCTL_FENCE`.
    pub fn build(self) -> Result<Client, Error> {
        let ClientBuilder { mut options, inherited_fences } = self;
        let fences = parse_fences(&inherited_fences).map_err(Error::usage)?;
        for endpoint in &mut options.endpoints {
            endpoint.address = address("the address", &endpoint.address)?;
        }
        let client = Client { transport: Transport::new(options)?, fences: Vec::new() };
        Ok(fences.into_iter().fold(client, |client, fence| client.fenced(fence)))
    }
}

/// Checks an address; the error says where the text comes from.
fn address(origin: &str, text: &str) -> Result<String, Error> {
    parse_address(text)
        .map_err(|why| Error::usage(format!("{origin} \"{text}\" is invalid: {why}")))
}

impl From<ConfigError> for Error {
    fn from(error: ConfigError) -> Error {
        Error::usage(error.to_string())
    }
}
