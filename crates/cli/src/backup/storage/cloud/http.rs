//! Sends the requests of `object_store` with hyper.

use std::fmt;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::Uri;
use hyper::body::Incoming;
use hyper::header::{HeaderValue, PROXY_AUTHORIZATION, USER_AGENT};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody,
    HttpResponse, HttpService,
};

use super::connector::Connector;
use super::listing::{is_list_request, is_page};
use super::response::{ErrorResponse, Sent};
use crate::backup::envelope::FILE_BYTES_MAX;
use crate::failure::Failure;

const REQUEST_TIMEOUT: Duration = Duration::from_mins(10);
const IDLE_CONNECTIONS_MAX: usize = 10;

/// Clones share the connections.
#[derive(Clone)]
pub(super) struct Http {
    client: Client<Connector, HttpRequestBody>,
    connector: Connector,
    /// The region for which requests to S3 are signed.
    region: Option<String>,
}

/// Parses a URL that a setting has. `name` is that setting.
pub(super) fn parse_endpoint(url: &str, name: &str) -> Result<Uri, Failure> {
    let is_valid = |uri: &Uri| {
        matches!(uri.scheme_str(), Some("http" | "https"))
            && uri.query().is_none()
            && uri.authority().is_some_and(|it| !it.as_str().contains('@'))
    };
    url.trim_end_matches('/').parse().ok().filter(is_valid).ok_or_else(|| {
        Failure::usage("the URL of the endpoint is invalid")
            .hint(format!("write {name} like https://storage.example.com:9000"))
    })
}

impl Http {
    /// `ca_variable` names the file of trusted CAs, which must be usable if `endpoint` has TLS.
    pub(super) fn new(
        endpoint: &Uri,
        ca_variable: &'static str,
        region: Option<&str>,
    ) -> Result<Http, Failure> {
        let connector = Connector::new(endpoint, ca_variable)?;
        let client = Client::builder(TokioExecutor::new())
            .pool_max_idle_per_host(IDLE_CONNECTIONS_MAX)
            .build(connector.clone());
        Ok(Http { client, connector, region: region.map(str::to_owned) })
    }

    async fn send(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let uri = request.uri().clone();
        let sent = Sent {
            method: request.method().clone(),
            host: uri.authority().map(ToString::to_string).unwrap_or_default(),
            is_plain_http: uri.scheme_str() == Some("http"),
            region: self.region.clone(),
        };
        let is_list = is_list_request(request.method(), &uri);
        let agent = HeaderValue::from_static(concat!("kvctl/", env!("CARGO_PKG_VERSION")));
        request.headers_mut().insert(USER_AGENT, agent);
        if let Some(login) = self.connector.proxy_login(&uri) {
            request.headers_mut().insert(PROXY_AUTHORIZATION, login);
        }
        let response = self.client.request(request).await.map_err(|it| self.failed(&uri, &it))?;
        let (head, body) = response.into_parts();
        let content = read_limited(body).await.map_err(|it| self.failed(&uri, &it))?;
        // `object_store` would drop the headers of an error, and take every 409 for an existing
        // object.
        if !head.status.is_success() {
            let error = ErrorResponse::parse(sent, &head, &content);
            if !error.is_about_the_object() {
                return Err(HttpError::new(HttpErrorKind::Unknown, error));
            }
        } else if is_list && !is_page(&content) {
            let error = std::io::Error::other("the response is not a complete list of objects");
            return Err(self.failed(&uri, &error));
        }
        Ok(HttpResponse::from_parts(head, content.into()))
    }

    fn failed(&self, uri: &Uri, error: &(dyn std::error::Error + 'static)) -> HttpError {
        HttpError::new(HttpErrorKind::Unknown, self.connector.explain(uri, error))
    }
}

/// Reads a body, and stops when it is larger than any valid file.
async fn read_limited(mut body: Incoming) -> Result<Bytes, hyper::Error> {
    let mut content = Vec::new();
    while content.len() as u64 <= FILE_BYTES_MAX
        && let Some(frame) = body.frame().await
    {
        content.extend_from_slice(&frame?.into_data().unwrap_or_default());
    }
    Ok(content.into())
}

#[async_trait]
impl HttpService for Http {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let uri = request.uri().clone();
        let sent = tokio::time::timeout(REQUEST_TIMEOUT, self.send(request)).await;
        sent.map_err(|elapsed| self.failed(&uri, &elapsed))?
    }
}

impl HttpConnector for Http {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

impl fmt::Debug for Http {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Http").finish_non_exhaustive()
    }
}
