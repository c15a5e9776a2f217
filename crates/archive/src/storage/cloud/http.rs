//! Sends the requests of `object_store`, with time limits, and checks their responses.

use std::error::Error;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fmt, io};

use async_trait::async_trait;
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::Uri;
use hyper::http::response::Parts;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use reqwest::Body;

use super::client::Client;
use super::listing::{is_list_request, is_page};
use super::proxy::is_same_server;
use super::response::{ErrorResponse, Sent, is_web_page};
use super::upload_rate::UploadRate;
use crate::envelope::FILE_BYTES_MAX;
use crate::settings::SettingsError;

/// A server may be silent for this long, before its response and within it.
const SILENCE_MAX: Duration = Duration::from_secs(15);

/// A response that never ends fails after this time.
const REQUEST_TIMEOUT: Duration = Duration::from_mins(30);

type AnyError = Box<dyn Error + Send + Sync>;

/// Clones share the connections.
#[derive(Clone)]
pub(super) struct Http {
    client: Client,
    endpoint: Uri,
    upload_rate: Arc<UploadRate>,
    /// The region for which requests to S3 are signed.
    region: Option<String>,
}

/// Parses a URL that a setting has. `name` is that setting.
pub(super) fn parse_endpoint(url: &str, name: &str) -> Result<Uri, SettingsError> {
    let is_valid = |uri: &Uri| {
        matches!(uri.scheme_str(), Some("http" | "https"))
            && uri.query().is_none()
            && uri.authority().is_some_and(|it| !it.as_str().contains('@'))
    };
    url.trim_end_matches('/').parse().ok().filter(is_valid).ok_or_else(|| {
        SettingsError::new("the URL of the endpoint is invalid")
            .hint(format!("write {name} like https://storage.example.com:9000"))
    })
}

impl Http {
    /// `ca_variable` names the file of trusted CAs, which must be usable if `endpoint` has TLS.
    pub(super) fn new(
        endpoint: &Uri,
        ca_variable: &'static str,
        region: Option<&str>,
    ) -> Result<Http, SettingsError> {
        Ok(Http {
            client: Client::new(endpoint, ca_variable)?,
            endpoint: endpoint.clone(),
            upload_rate: Arc::new(UploadRate::new()),
            region: region.map(str::to_owned),
        })
    }

    /// Stops reading the response when it is larger than any valid file.
    async fn exchange(&self, request: HttpRequest) -> Result<(Parts, Bytes), AnyError> {
        let (start, bytes) = (Instant::now(), request.body().content_length() as u64);
        self.client.proxy.check(request.uri())?;
        let sending = self.client.inner.execute(request.map(Body::wrap).try_into()?);
        let sent = within(SILENCE_MAX + self.upload_rate.time_for(bytes), sending).await;
        // A refusal may come before the body has been sent.
        if sent.as_ref().map_or(true, |it| it.as_ref().is_ok_and(|it| it.status().is_success())) {
            self.upload_rate.record(bytes, start.elapsed());
        }
        let (head, mut body) = hyper::Response::from(sent??).into_parts();
        let mut content = Vec::new();
        while content.len() as u64 <= FILE_BYTES_MAX
            && let Some(frame) = within(SILENCE_MAX, body.frame()).await?
        {
            content.extend_from_slice(&frame?.into_data().unwrap_or_default());
        }
        Ok((head, content.into()))
    }

    fn failed(&self, uri: &Uri, error: &(dyn Error + 'static)) -> HttpError {
        HttpError::new(HttpErrorKind::Unknown, self.client.explain(uri, error))
    }
}

async fn within<T>(limit: Duration, future: impl Future<Output = T>) -> Result<T, AnyError> {
    let result = tokio::time::timeout(limit, future).await;
    result.map_err(|_| format!("no response for {} seconds", limit.as_secs()).into())
}

#[async_trait]
impl HttpService for Http {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let uri = request.uri().clone();
        let sent = Sent {
            method: request.method().clone(),
            host: uri.authority().map(ToString::to_string).unwrap_or_default(),
            is_plain_http: uri.scheme_str() == Some("http"),
            region: self.region.clone(),
        };
        let is_list = is_list_request(request.method(), &uri);
        let exchanged = within(REQUEST_TIMEOUT, self.exchange(request)).await.flatten();
        let (head, content) = exchanged.map_err(|error| self.failed(&uri, &*error))?;
        // `object_store` would drop the headers of an error, and take every 409 for an existing
        // object.
        if !head.status.is_success() {
            let error = ErrorResponse::parse(sent, &head, &content);
            if !error.is_about_the_object() {
                return Err(HttpError::new(HttpErrorKind::Unknown, error));
            }
        } else if is_list && !is_page(&content) {
            let error = io::Error::other("the response is not a complete list of objects");
            return Err(self.failed(&uri, &error));
        } else if is_web_page(&head) && is_same_server(&uri, &self.endpoint) {
            let error =
                io::Error::other("the response is a web page; check the endpoint and its gateway");
            return Err(self.failed(&uri, &error));
        }
        Ok(HttpResponse::from_parts(head, content.into()))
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
