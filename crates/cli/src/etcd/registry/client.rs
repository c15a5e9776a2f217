//! The three gRPC calls that discovery needs.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::Request;
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper_util::rt::{TokioExecutor, TokioIo};
use kvstore::config::Url;
use kvstore::tls::server_name;
use prost::Message;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;

use super::super::settings::Settings;
use super::{ENDPOINTS, tls};
use crate::failure::Failure;

const RESPONSE_BYTES_MAX: usize = 4 << 20;

/// A flag for compression, and the length.
const FRAME_HEADER_BYTES: usize = 5;

/// The request of each call: a key and the end of its range, a key and its value, or a user and a
/// password.
#[derive(Message)]
struct Arguments {
    #[prost(string, tag = "1")]
    first: String,
    #[prost(string, tag = "2")]
    second: String,
}

#[derive(Message)]
struct RangeResponse {
    #[prost(message, repeated, tag = "2")]
    kvs: Vec<KeyValue>,
}

#[derive(Message)]
struct KeyValue {
    #[prost(int64, tag = "2")]
    create_revision: i64,
    #[prost(bytes = "vec", tag = "5")]
    value: Vec<u8>,
}

#[derive(Message)]
struct AuthenticateResponse {
    #[prost(string, tag = "2")]
    token: String,
}

/// How to reach one endpoint of the registry.
pub(super) struct Connector {
    address: String,
    tls: Option<TlsConnector>,
    login: Option<(String, String)>,
}

impl Connector {
    /// Without a scheme, the TLS flags decide whether the endpoint has TLS.
    pub(super) fn new(settings: &Settings, endpoint: &str) -> Result<Connector, Failure> {
        let url = match (endpoint.contains("://"), tls::is_requested(settings)) {
            (true, _) => Url::parse(endpoint.trim_end_matches('/')),
            (false, true) => Url::parse(&format!("https://{endpoint}")),
            (false, false) => Url::parse(&format!("http://{endpoint}")),
        };
        let url = url.map_err(|problem| settings.error(ENDPOINTS, problem))?;
        let tls = url.has_tls.then(|| tls::connector(settings)).transpose()?;
        let text = |flag| settings.text(flag).map(str::to_owned);
        let login = text("discovery-user").zip(text("discovery-password"));
        Ok(Connector { address: url.address, tls, login })
    }

    pub(super) fn address(&self) -> &str {
        &self.address
    }

    pub(super) async fn connect(&self) -> io::Result<Client> {
        let socket = kvstore::tcp::connect(None, &self.address, Duration::MAX).await?;
        let (sender, scheme) = match &self.tls {
            None => (start_http2(socket).await?, "http"),
            Some(tls) => {
                let name = server_name(&self.address).ok_or(io::ErrorKind::InvalidInput)?;
                (start_http2(tls.connect(name, socket).await?).await?, "https")
            }
        };
        let mut client =
            Client { sender, url: format!("{scheme}://{}", self.address), token: None };
        if let Some((user, password)) = &self.login {
            match client.call::<AuthenticateResponse>("Auth/Authenticate", user, password).await {
                Ok(response) => client.token = Some(response.token),
                Err(error) if error.to_string().contains("authentication is not enabled") => {}
                Err(error) => return Err(error),
            }
        }
        Ok(client)
    }
}

async fn start_http2(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> io::Result<SendRequest<Full<Bytes>>> {
    let started = handshake(TokioExecutor::new(), TokioIo::new(stream)).await;
    let (sender, connection) = started.map_err(io::Error::other)?;
    tokio::spawn(connection);
    Ok(sender)
}

/// A connection to the registry.
pub(super) struct Client {
    sender: SendRequest<Full<Bytes>>,
    url: String,
    token: Option<String>,
}

impl Client {
    /// The values of a range, in the order in which their keys were created.
    pub(super) async fn values(&mut self, key: &str, end: &str) -> io::Result<Vec<String>> {
        let RangeResponse { mut kvs } = self.call("KV/Range", key, end).await?;
        kvs.sort_by_key(|it| it.create_revision);
        Ok(kvs.iter().map(|it| String::from_utf8_lossy(&it.value).trim().to_owned()).collect())
    }

    pub(super) async fn put(&mut self, key: &str, value: &str) -> io::Result<()> {
        self.call("KV/Put", key, value).await
    }

    async fn call<T: Message + Default>(
        &mut self,
        method: &str,
        first: &str,
        second: &str,
    ) -> io::Result<T> {
        let message = Arguments { first: first.into(), second: second.into() }.encode_to_vec();
        let length = u32::try_from(message.len()).map_err(io::Error::other)?;
        let body = [&[0][..], &length.to_be_bytes(), &message].concat();
        let mut request = Request::post(format!("{}/etcdserverpb.{method}", self.url))
            .header("content-type", "application/grpc")
            .header("te", "trailers");
        if let Some(token) = &self.token {
            request = request.header("token", token);
        }
        let request = request.body(Full::from(body)).map_err(io::Error::other)?;
        let response = self.sender.send_request(request).await.map_err(io::Error::other)?;
        let (head, body) = response.into_parts();
        let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await;
        let body = body.map_err(io::Error::other)?;
        // A call that fails at once has its status in the headers.
        let status = body.trailers().unwrap_or(&head.headers);
        if status.get("grpc-status").is_none_or(|code| code != "0") {
            let text = status.get("grpc-message").and_then(|text| text.to_str().ok());
            return Err(io::Error::other(text.unwrap_or("the response is not gRPC").to_owned()));
        }
        let body = body.to_bytes();
        let message = body.get(FRAME_HEADER_BYTES..).ok_or(io::ErrorKind::UnexpectedEof)?;
        T::decode(message).map_err(io::Error::other)
    }
}
