//! Configures reqwest with kvctl's TLS and proxy settings, and explains its failures.

use std::error::Error;
use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use hyper::Uri;
use kvstore::tls::{self, PemFile, Remote, Trust};
use reqwest::redirect::Policy;
use rustls::CertificateError::{BadSignature, UnknownIssuer};
use rustls::{ClientConfig, RootCertStore};

use super::proxy::{Proxy, host_of};
use super::{causes, root_cause, variable};
use crate::settings::{SettingsError, read_small_file};

/// The variable that names the trusted CAs for a service that has none of its own.
pub(super) const SYSTEM_CA_VARIABLE: &str = "SSL_CERT_FILE";

/// This includes the handshakes with a proxy and of TLS.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Object stores close a connection that has been idle for about 20 seconds.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
const IDLE_CONNECTIONS_MAX: usize = 10;

/// A request that got no complete response.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct ConnectionError(String);

/// Clones share the connections.
#[derive(Clone)]
pub(super) struct Client {
    pub(super) inner: reqwest::Client,
    pub(super) proxy: Arc<Proxy>,
    ca_variable: &'static str,
}

/// As in other clients, one damaged certificate of a bundle does not stop the backups.
fn read_bundle(path: &Path) -> Result<PemFile, String> {
    let pem = |text: &str| PemFile::from_bytes(path.display().to_string(), text);
    let text = read_small_file(path)?;
    let sections = text.split("-----BEGIN ").skip(1).map(|it| format!("-----BEGIN {it}"));
    let (intact, skipped): (Vec<_>, Vec<_>) =
        sections.zip(1..).partition(|(section, _)| pem(section).certificates().is_ok());
    if intact.is_empty() {
        return Ok(pem(&text));
    }
    for (_, number) in skipped {
        let warning = format!("PEM section number {number} is not a valid certificate");
        let _ = writeln!(io::stderr(), "warning: {}: {warning}, and is skipped", path.display());
    }
    Ok(pem(&String::from_iter(intact.into_iter().map(|(section, _)| section))))
}

/// Uses kvctl's own verifier, which also accepts a server whose certificate is itself trusted.
fn load_tls(ca_variable: &str) -> Result<ClientConfig, String> {
    let bundle = match variable(ca_variable).filter(|_| ca_variable != SYSTEM_CA_VARIABLE) {
        Some(path) => read_bundle(path.as_ref())?,
        None => PemFile::system_cas().map_err(|error| error.to_string())?,
    };
    let trust = Trust::new(&bundle, None).map_err(|error| error.to_string())?;
    tls::client_config(&trust, None).map_err(|error| error.to_string())
}

fn trusting_nothing() -> Result<ClientConfig, String> {
    let builder = ClientConfig::builder_with_provider(tls::provider());
    let builder = builder.with_safe_default_protocol_versions().map_err(|it| it.to_string())?;
    Ok(builder.with_root_certificates(RootCertStore::empty()).with_no_client_auth())
}

impl Client {
    /// `ca_variable` names the file of trusted CAs. Only an endpoint with TLS needs any.
    pub(super) fn new(endpoint: &Uri, ca_variable: &'static str) -> Result<Client, SettingsError> {
        let tls = match load_tls(ca_variable) {
            Err(_) if endpoint.scheme_str() == Some("http") => trusting_nothing(),
            tls => tls,
        };
        let mut tls = tls.map_err(|problem| {
            SettingsError::new(problem)
                .hint(format!("name a file of trusted CA certificates with {ca_variable}"))
        })?;
        tls.alpn_protocols = vec![b"http/1.1".to_vec()];
        let proxy = Arc::new(Proxy::from_environment(endpoint)?);
        let rules = Arc::clone(&proxy);
        let builder = reqwest::Client::builder()
            .tls_backend_preconfigured(tls)
            .proxy(reqwest::Proxy::custom(move |url| rules.url_for(&url.as_str().parse().ok()?)))
            // A redirect would pass credentials and data to a host that the user has not named.
            .redirect(Policy::none())
            .user_agent(concat!("kvctl/", env!("CARGO_PKG_VERSION")))
            .connect_timeout(CONNECT_TIMEOUT)
            .pool_idle_timeout(IDLE_TIMEOUT)
            .pool_max_idle_per_host(IDLE_CONNECTIONS_MAX);
        let inner = builder.build().map_err(|error| SettingsError::new(root_cause(&error)))?;
        Ok(Client { inner, proxy, ca_variable })
    }

    /// Describes the failure of a request.
    pub(super) fn explain(&self, uri: &Uri, error: &(dyn Error + 'static)) -> ConnectionError {
        let tls = causes(error).find_map(tls_error);
        let cause =
            tls.map_or_else(|| root_cause(error), |it| tls::explain_tls(it, Remote::Server));
        let advice = match (tls, self.proxy.select(uri)) {
            (Some(rustls::Error::InvalidCertificate(UnknownIssuer | BadSignature)), _) => {
                format!("; name its CA with {}", self.ca_variable)
            }
            (Some(rustls::Error::InvalidMessage(_)), _) => "; write http://".to_owned(),
            (_, Some(proxy)) => {
                format!("; unless NO_PROXY lists it, the proxy {} is used", host_of(proxy.uri()))
            }
            (_, None) => String::new(),
        };
        let host = uri.authority().map_or("", |it| it.as_str());
        ConnectionError(format!("{host}: {cause}{advice}"))
    }
}

/// An `io::Error` omits its inner error from the chain of causes, and may wrap another one.
fn tls_error<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a rustls::Error> {
    error.downcast_ref().or_else(|| tls_error(error.downcast_ref::<io::Error>()?.get_ref()?))
}
