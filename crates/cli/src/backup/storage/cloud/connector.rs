//! Opens the connections to an object store, with TLS and through a proxy if they are needed.

use std::error::Error;
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use hyper::Uri;
use hyper::header::HeaderValue;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::connect::proxy::{SocksV4, SocksV5, Tunnel};
use hyper_util::client::legacy::connect::{self, Connected, Connection};
use hyper_util::client::proxy::matcher::Intercept;
use hyper_util::rt::TokioIo;
use kvstore::config::system_ca_file;
use kvstore::tls::{self, PemFile, Remote, Trust};
use rustls::CertificateError::{BadSignature, UnknownIssuer};
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tower_service::Service;

use super::proxy::{Proxy, host_of, port_of};
use super::stall::StallGuard;
use super::{causes, root_cause, variable};
use crate::failure::Failure;
use crate::text_lines::read_small_file;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

type AnyError = Box<dyn Error + Send + Sync>;

trait Transport: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Transport for T {}

/// A request that got no complete response.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct ConnectionError(String);

pub(super) struct Stream {
    transport: TokioIo<Box<dyn Transport>>,
    /// It ends at an HTTP proxy, which needs the full URL in each request.
    is_forwarded: bool,
}

/// Connects without a proxy.
#[derive(Clone)]
struct Direct {
    /// Without TLS, a machine needs no trusted CAs.
    tls: Result<TlsConnector, String>,
}

#[derive(Clone)]
pub(super) struct Connector {
    direct: Direct,
    proxy: Arc<Proxy>,
    ca_variable: &'static str,
}

fn is_https(uri: &Uri) -> bool {
    uri.scheme_str() == Some("https")
}

/// Whether the proxy gets the requests themselves, instead of opening a tunnel.
fn is_forwarded(uri: &Uri, proxy: &Intercept) -> bool {
    !is_https(uri) && matches!(proxy.uri().scheme_str(), Some("http" | "https"))
}

/// Uses kvctl's own verifier, which also accepts a server whose certificate is itself in the file.
fn load_tls(ca_variable: &str) -> Result<TlsConnector, String> {
    let path = variable(ca_variable).map_or_else(system_ca_file, PathBuf::from);
    let pem = |text: &str| PemFile::from_bytes(path.display().to_string(), text);
    let text = read_small_file(&path)?;
    // As in other clients, one damaged certificate of a system's bundle does not stop the backups.
    let sections = text.split("-----BEGIN ").skip(1).map(|it| format!("-----BEGIN {it}"));
    let (intact, skipped): (Vec<_>, Vec<_>) =
        sections.zip(1..).partition(|(section, _)| pem(section).certificates().is_ok());
    let intact = String::from_iter(intact.into_iter().map(|(section, _)| section));
    let file = pem(if intact.is_empty() { &text } else { &intact });
    let trust = Trust::new(&file, None).map_err(|error| error.to_string())?;
    for (_, number) in skipped {
        let warning = format!("PEM section number {number} is not a valid certificate");
        let _ = writeln!(io::stderr(), "warning: {}: {warning}, and is skipped", path.display());
    }
    let mut config = tls::client_config(&trust, None).map_err(|error| error.to_string())?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(Arc::new(config).into())
}

impl Direct {
    async fn connect(self, uri: Uri) -> Result<Stream, AnyError> {
        let mut tcp = connect::HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
        let address = format!("tcp://{}:{}", uri.host().unwrap_or_default(), port_of(&uri));
        let stream = tcp.call(address.parse()?).await?.into_inner();
        self.secure(Box::new(StallGuard::new(stream)), &uri).await
    }

    /// Adds TLS if the URL needs it.
    async fn secure(&self, mut stream: Box<dyn Transport>, uri: &Uri) -> Result<Stream, AnyError> {
        if is_https(uri) {
            let name = ServerName::try_from(host_of(uri).trim_end_matches('.').to_owned())?;
            stream = Box::new(self.tls.clone()?.connect(name, stream).await?);
        }
        Ok(Stream { transport: TokioIo::new(stream), is_forwarded: false })
    }
}

impl Connector {
    pub(super) fn new(endpoint: &Uri, ca_variable: &'static str) -> Result<Connector, Failure> {
        let tls = load_tls(ca_variable);
        if is_https(endpoint)
            && let Err(text) = tls
        {
            let hint = format!("name a file of trusted CA certificates with {ca_variable}");
            return Err(Failure::usage(text).hint(hint));
        }
        let proxy = Arc::new(Proxy::from_environment(endpoint)?);
        Ok(Connector { direct: Direct { tls }, proxy, ca_variable })
    }

    /// The header `Proxy-Authorization` of a request, if it needs one.
    pub(super) fn proxy_login(&self, uri: &Uri) -> Option<HeaderValue> {
        self.proxy.select(uri).filter(|proxy| is_forwarded(uri, proxy))?.basic_auth().cloned()
    }

    async fn connect(self, uri: Uri) -> Result<Stream, AnyError> {
        let Some(proxy) = self.proxy.select(&uri) else { return self.direct.connect(uri).await };
        let (address, direct) = (proxy.uri().clone(), self.direct.clone());
        if is_forwarded(&uri, &proxy) {
            return Ok(Stream { is_forwarded: true, ..direct.connect(address).await? });
        }
        let target = uri.clone();
        let tunnel = match proxy.uri().scheme_str().unwrap_or_default() {
            scheme @ ("socks4" | "socks4a") => {
                SocksV4::new(address, direct).local_dns(scheme == "socks4").call(target).await?
            }
            scheme @ ("socks5" | "socks5h") => {
                let mut socks = SocksV5::new(address, direct).local_dns(scheme == "socks5");
                if let Some((user, password)) = proxy.raw_auth() {
                    socks = socks.with_auth(user.to_owned(), password.to_owned());
                }
                socks.call(target).await?
            }
            _ => {
                let login = proxy.basic_auth().cloned().into_iter();
                login.fold(Tunnel::new(address, direct), Tunnel::with_auth).call(target).await?
            }
        };
        self.direct.secure(tunnel.transport.into_inner(), &uri).await
    }

    /// Describes the failure of a request.
    pub(super) fn explain(&self, uri: &Uri, error: &(dyn Error + 'static)) -> ConnectionError {
        // An `io::Error` omits its inner error from the chain of causes.
        let tls = causes(error).filter_map(|it| it.downcast_ref::<io::Error>()?.get_ref());
        let tls = tls.filter_map(|it| it.downcast_ref::<rustls::Error>()).last();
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

/// Implements the trait by which hyper calls the method `connect`.
macro_rules! connect_service {
    ($name:ty) => {
        impl Service<Uri> for $name {
            type Response = Stream;
            type Error = AnyError;
            type Future = BoxFuture<'static, Result<Stream, AnyError>>;

            fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), AnyError>> {
                Poll::Ready(Ok(()))
            }

            fn call(&mut self, uri: Uri) -> Self::Future {
                Box::pin(self.clone().connect(uri))
            }
        }
    };
}
connect_service!(Direct);
connect_service!(Connector);

impl Connection for Stream {
    fn connected(&self) -> Connected {
        Connected::new().proxy(self.is_forwarded)
    }
}

impl Read for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.transport).poll_read(cx, buffer)
    }
}

impl Write for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.transport).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.transport).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.transport).poll_shutdown(cx)
    }
}
