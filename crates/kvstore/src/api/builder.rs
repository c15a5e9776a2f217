//! How a client is set up.

use super::client::Client;
use super::credentials::{
    CA_VARIABLE, CERT_VARIABLE, Dial, KEY_VARIABLE, PLAINTEXT_PASSWORD_VARIABLE, config_for,
    login_from_env, sources_of,
};
use super::error::Error;
use super::holder::{FENCE_VARIABLE, parse_fences};
use crate::client::{Endpoint, PemSource, Redirect, RetryLimit, Settings, TlsSources, Transport};
use crate::config::{
    Config, ConfigError, SYSTEM_CA, Scheme, Source, parse_duration, parse_endpoint, socket_path,
};
use crate::wire::auth::Secret;
use std::ffi::OsString;
use std::path::PathBuf;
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
    /// TLS is configured by `KVCTL_CACERT`, `KVCTL_CERT` and `KVCTL_CERT_KEY`, and otherwise by the
    /// `[tls]` table of the configuration file, which also applies with `KVCTL_ENDPOINTS`.
    /// `KVCTL_USER` (`NAME` or `NAME:PASSWORD`) and `KVCTL_PASSWORD` or `KVCTL_PASSWORD_FILE` set
    /// the login.
    /// `KVCTL_PLAINTEXT_PASSWORD=true` is [`ClientBuilder::plaintext_password`].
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
    tls: TlsSources,
    /// The certificates of the configuration file, for those that `tls` does not set.
    configured_tls: Option<(TlsSources, Dial)>,
    /// Whether the client uses plaintext, if it does, because a configuration file says so.
    file_chooses_plaintext: bool,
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
                let addresses = Vec::from_iter(addresses.map(|text| text.trim().to_owned()));
                addresses.iter().try_for_each(|it| address(ENDPOINTS_VARIABLE, it).map(drop))?;
                let config = config_for(None, &addresses)?;
                let builder = ClientBuilder::default().endpoints(addresses);
                config.iter().fold(builder, ClientBuilder::tls_of_config)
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
        if let Some(path) = variable(CA_VARIABLE) {
            builder = builder.ca_file(path);
        }
        match (variable(CERT_VARIABLE), variable(KEY_VARIABLE)) {
            (Some(cert), Some(key)) => builder = builder.identity_files(cert, key),
            (None, None) => {}
            _ => return Err(Error::usage(format!("set both {CERT_VARIABLE} and {KEY_VARIABLE}"))),
        }
        if let Some((user, password)) = login_from_env()? {
            builder = builder.login(user, password);
        }
        if variable(PLAINTEXT_PASSWORD_VARIABLE).is_some_and(|value| value == "true") {
            builder = builder.plaintext_password();
        }
        builder.inherited_fences = variable(FENCE_VARIABLE).unwrap_or_default();
        Ok(builder)
    }

    /// Uses the servers, the cluster name and the `[tls]` table of a configuration.
    pub fn from_config(config: &Config) -> ClientBuilder {
        ClientBuilder { options: Settings::from(config), ..ClientBuilder::default() }
            .tls_of_config(config)
    }

    /// Sets the initial servers. Each item is a `host:port` address or a comma-separated list of
    /// them. One reachable server is enough, because the client discovers the others. The default
    /// is `127.0.0.1:10000`.
    ///
    /// An address can also be a URL. `http://` on every TCP address implies
    /// [`plaintext_password`](Self::plaintext_password), and `https://` implies TLS, by default
    /// with the CAs of the system. `unix://` and `unixs://` precede the path of a Unix socket.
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

    /// Enables TLS, and trusts the CA certificates in this PEM file. The client then never connects
    /// in plaintext. TLS needs the cargo feature `tls`; without it, [`build`](Self::build) fails.
    ///
    /// Certificate files are read again for each new connection, so they can be replaced while the
    /// program runs. While they are invalid, the previous ones stay in use.
    pub fn ca_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.tls.ca = Some(PemSource::file(path.into()));
        self
    }

    /// Like [`ca_file`](Self::ca_file), with the PEM data in memory.
    pub fn ca_pem(mut self, pem: impl Into<Vec<u8>>) -> Self {
        self.tls.ca = Some(PemSource::Bytes(pem.into()));
        self
    }

    /// Rejects servers whose certificates are revoked by the CRLs in this file.
    pub fn crl_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.tls.crl = Some(PemSource::file(path.into()));
        self
    }

    /// Presents a client certificate, which intermediate certificates may follow. Without a login,
    /// its common name is the user. The key is in PKCS#1, SEC1 or PKCS#8 format. A CA is required.
    pub fn identity_files(mut self, cert: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        self.tls.identity = Some((PemSource::file(cert.into()), PemSource::file(key.into())));
        self
    }

    /// Like [`identity_files`](Self::identity_files), with the PEM data in memory.
    pub fn identity_pem(mut self, cert: impl Into<Vec<u8>>, key: impl Into<Vec<u8>>) -> Self {
        self.tls.identity = Some((PemSource::Bytes(cert.into()), PemSource::Bytes(key.into())));
        self
    }

    /// Logs in as this user on every connection. The login takes precedence over a client
    /// certificate, and is ignored while auth is disabled. Without TLS, the password is sent only
    /// to servers on this machine, unless [`plaintext_password`](Self::plaintext_password) is set.
    pub fn login(mut self, user: impl Into<String>, password: impl Into<String>) -> Self {
        self.options.security.set_login(user.into(), Secret(password.into()));
        self
    }

    /// Allows passwords to cross the network without TLS. That is the default for a client that has
    /// its servers from a configuration file, because the file says whether they use TLS.
    pub fn plaintext_password(mut self) -> Self {
        self.options.security.allows_plaintext_password = true;
        self
    }

    /// Uses the `[tls]` table of a configuration for the certificates that are not set otherwise.
    #[doc(hidden)]
    pub fn tls_of_config(mut self, config: &Config) -> Self {
        self.file_chooses_plaintext = config.source != Source::Default;
        self.configured_tls = sources_of(config);
        self
    }

    /// Uses the certificates and the login of another client, without loading them again.
    #[doc(hidden)]
    pub fn credentials_of(mut self, other: &Client) -> Self {
        self.options.security = other.transport.security().clone();
        self
    }

    /// Lets the client use the first of two clusters with the same name, to report on them.
    #[doc(hidden)]
    pub fn only_inspect(mut self) -> Self {
        self.options.only_inspects = true;
        self
    }

    /// Creates the client. The first call opens the connection.
    ///
    /// # Errors
    /// An address is not of the form `host:port`, there are no addresses, the timeout is zero, a
    /// certificate or key is invalid, or [`from_env`](Self::from_env) read an invalid
    /// `KVCTL_FENCE`.
    pub fn build(self) -> Result<Client, Error> {
        let ClientBuilder { mut options, mut tls, configured_tls, inherited_fences, .. } = self;
        let (mut schemes, mut has_bare_address) = (Vec::new(), false);
        for endpoint in &mut options.endpoints {
            let scheme;
            (endpoint.address, scheme) = address("the address", &endpoint.address)?;
            schemes.extend(scheme);
            has_bare_address |= scheme.is_none() && socket_path(&endpoint.address).is_none();
        }
        let [has_http, has_https] = [Scheme::Http, Scheme::Https].map(|it| schemes.contains(&it));
        if let Some((configured, dial)) = configured_tls
            && (dial == Dial::Tls || has_https || !tls.is_empty())
        {
            tls = tls.or(configured);
        }
        let security = &mut options.security;
        if has_https && !security.has_tls() {
            tls.ca.get_or_insert_with(|| PemSource::file(SYSTEM_CA.into()));
        }
        security.load_tls(tls)?;
        if has_http && security.has_tls() {
            return Err(Error::usage(
                "an address has http://, but the client has TLS settings; use https://, or remove \
                 the certificates and the other https:// addresses",
            ));
        }
        // The permission extends to discovered servers, so every listed address must give it.
        security.allows_plaintext_password |=
            has_http && !has_bare_address || self.file_chooses_plaintext && !security.has_tls();
        let fences = parse_fences(&inherited_fences).map_err(Error::usage)?;
        let client = Client { transport: Transport::new(options)?, fences: Vec::new() };
        Ok(fences.into_iter().fold(client, |client, fence| client.fenced(fence)))
    }
}

/// Checks an address; the error says where the text comes from.
fn address(origin: &str, text: &str) -> Result<(String, Option<Scheme>), Error> {
    parse_endpoint(text)
        .map_err(|why| Error::usage(format!("{origin} \"{text}\" is invalid: {why}")))
}

impl From<ConfigError> for Error {
    fn from(error: ConfigError) -> Error {
        Error::usage(error.to_string())
    }
}
