//! How a client is set up.

use super::client::Client;
use super::error::Error;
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
    /// A client of the cluster to which these servers belong: `host:port`, several with commas
    /// between them. One that can be reached is enough, since it names the others. Nothing is
    /// connected before the first call.
    ///
    /// # Errors
    /// An address is not `host:port`.
    pub fn connect(endpoints: impl AsRef<str>) -> Result<Client, Error> {
        Client::builder().endpoints([endpoints.as_ref()]).build()
    }

    /// A client that finds its cluster as `kvctl` does: by `KVCTL_ENDPOINTS`, else by the
    /// configuration file that `KVCTL_CONFIG` names, else by `./kv.toml`, else at
    /// `127.0.0.1:10000`. `KVCTL_TIMEOUT` says how long a call may take.
    ///
    /// # Errors
    /// A variable or the file is wrong.
    pub fn from_env() -> Result<Client, Error> {
        ClientBuilder::from_env()?.build()
    }

    /// A client with options.
    pub fn builder() -> ClientBuilder {
        ClientBuilder::default()
    }
}

/// The options of a [`Client`], each with a default.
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
}

impl ClientBuilder {
    /// The options that the environment and the configuration file of `kvctl` give, as
    /// [`Client::from_env`] takes them.
    ///
    /// # Errors
    /// A variable or the file is wrong.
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
        Ok(builder)
    }

    /// The servers of a configuration, and the name of their cluster.
    pub fn from_config(config: &Config) -> ClientBuilder {
        ClientBuilder { options: Settings::from(config) }
    }

    /// Servers to begin with, each as `host:port`, or several in one text with commas between them.
    /// One that can be reached is enough, since it names the others. The default is
    /// `127.0.0.1:10000`.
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

    /// The name of the cluster. Servers of another one are not talked to.
    pub fn cluster(mut self, name: impl Into<String>) -> Self {
        self.options.cluster = Some(name.into());
        self
    }

    /// How long a call may take, all attempts together, unless it says otherwise itself. The
    /// default is 5 seconds; [`Duration::MAX`] is no limit.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.options.timeout = timeout;
        self
    }

    /// Calls fail after one attempt to connect to each server, instead of trying again until their
    /// time is over. Where servers answer, and none of them leads, calls still take all their time.
    pub fn fail_fast(mut self) -> Self {
        self.options.retry_limit = RetryLimit::OneAttempt;
        self
    }

    /// Only the first server is ever asked, and answers only while it leads.
    pub fn no_redirect(mut self) -> Self {
        self.options.redirect = Redirect::Never;
        self
    }

    /// The client. Nothing is connected before its first call.
    ///
    /// # Errors
    /// An address is not `host:port`, there is none at all, or the timeout is zero.
    pub fn build(self) -> Result<Client, Error> {
        let ClientBuilder { mut options } = self;
        for endpoint in &mut options.endpoints {
            endpoint.address = address("the address", &endpoint.address)?;
        }
        Ok(Client { transport: Transport::new(options)?, fences: Vec::new() })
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
