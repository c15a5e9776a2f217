//! An error response of an object store, or of a service that issues credentials.

use std::fmt;
use std::time::{Duration, SystemTime};

use hyper::header::CONTENT_TYPE;
use hyper::http::response::Parts;
use hyper::{Method, StatusCode};
use serde::Deserialize;

use kvstore::escape::visible;

use crate::storage::StorageErrorKind;

/// S3 and Azure refuse a signature if the clocks differ by this much.
const CLOCK_SKEW_MAX: Duration = Duration::from_mins(15);

#[derive(Debug)]
pub(super) struct ErrorResponse {
    pub(super) status: StatusCode,
    method: Method,
    host: String,
    is_plain_http: bool,
    code: String,
    message: String,
    /// The region of the bucket, if the request was signed for another one.
    right_region: Option<String>,
    /// The difference between the date of the response and this machine's clock.
    clock_skew: Option<Duration>,
}

/// What is kept of a request, to explain its response.
pub(super) struct Sent {
    pub(super) method: Method,
    pub(super) host: String,
    pub(super) is_plain_http: bool,
    pub(super) region: Option<String>,
}

/// The object stores use these fields in XML. The aliases are those of OAuth's JSON.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Body {
    #[serde(alias = "error", alias = "code")]
    code: String,
    #[serde(alias = "error_description", alias = "message")]
    message: String,
    /// AWS's token service nests the fields.
    error: Option<Box<Body>>,
}

/// The first line of a text from a server, shortened and safe to print.
fn printable(text: &str) -> String {
    let line = text.trim().lines().next().unwrap_or_default().trim_end_matches('.');
    visible(String::from_iter(line.chars().take(300)).as_bytes())
}

/// An object store sends no web page, but a gateway in front of it may, even with status 200.
pub(super) fn is_web_page(head: &Parts) -> bool {
    head.headers.get(CONTENT_TYPE).is_some_and(|it| it.as_bytes().starts_with(b"text/html"))
}

impl ErrorResponse {
    pub(super) fn parse(sent: Sent, head: &Parts, content: &[u8]) -> ErrorResponse {
        // The limit also bounds the depth of the recursion.
        let text = String::from_utf8_lossy(content.get(..4096).unwrap_or(content));
        let text = text.trim_start_matches('\u{feff}');
        let body = serde_json::from_str(text).ok().or_else(|| quick_xml::de::from_str(text).ok());
        let mut body: Body = body.unwrap_or_default();
        let Body { code, message, .. } = body.error.take().map_or(body, |inner| *inner);
        let header = |name| head.headers.get(name).and_then(|it| it.to_str().ok());
        let region = header("x-amz-bucket-region").filter(|it| Some(*it) != sent.region.as_deref());
        let date = header("date").and_then(|it| httpdate::parse_http_date(it).ok());
        let now = SystemTime::UNIX_EPOCH + kvstore::clock::unix_time();
        ErrorResponse {
            status: head.status,
            method: sent.method,
            host: sent.host,
            is_plain_http: sent.is_plain_http,
            code: printable(header("x-ms-error-code").unwrap_or(&code)),
            message: printable(&message),
            right_region: region.map(printable),
            clock_skew: date
                .map(|date| date.duration_since(now).unwrap_or_else(|it| it.duration())),
        }
    }

    /// Whether it only says that an object is missing, or already exists. A 409 of S3 means
    /// neither: it reports a concurrent request, which may still fail.
    pub(super) fn is_about_the_object(&self) -> bool {
        match self.status.as_u16() {
            404 => matches!(self.code.as_str(), "NoSuchKey" | "BlobNotFound"),
            409 => self.code == "BlobAlreadyExists",
            status => matches!(status, 304 | 412),
        }
    }

    /// Whether it may come from a gateway that has no route to the storage. The response of the
    /// storage itself names a cause, except that to `HEAD`.
    pub(super) fn is_unexplained_404(&self) -> bool {
        self.status == StatusCode::NOT_FOUND
            && !self.code.starts_with("NoSuch")
            && !matches!(self.code.as_str(), "BlobNotFound" | "ContainerNotFound")
    }

    pub(super) fn kind(&self) -> StorageErrorKind {
        match self.code.as_str() {
            "InvalidObjectState" | "BlobArchived" | "BlobBeingRehydrated" => {
                StorageErrorKind::Archived
            }
            _ if self.is_transient() && !self.is_locked() => StorageErrorKind::Transient,
            _ => StorageErrorKind::Refused,
        }
    }

    /// Whether a retention policy or a legal hold of Azure or Google protects the object.
    fn is_locked(&self) -> bool {
        self.code.starts_with("BlobImmutable") || self.code == "RetentionPolicyNotMet"
    }

    fn is_transient(&self) -> bool {
        self.status.is_server_error() && self.status != StatusCode::NOT_IMPLEMENTED
            || matches!(self.status.as_u16(), 408 | 409 | 429)
            || matches!(self.code.as_str(), "RequestTimeout" | "IDPCommunicationError")
            || self.is_expiry()
            || self.is_unexplained_404()
    }

    fn is_expiry(&self) -> bool {
        self.code.starts_with("ExpiredToken") || self.code == "TokenRefreshRequired"
    }

    fn rejects_the_condition(&self) -> bool {
        let message = self.message.to_ascii_lowercase();
        let names_it = message.contains("if-none-match") || message.contains("conditional");
        self.method == Method::PUT
            && match self.status.as_u16() {
                // MinIO also responds like this if it has no keys for server-side encryption.
                501 => !message.contains("encryption"),
                status => status == 400 && names_it,
            }
    }

    fn advice(&self) -> Option<String> {
        let skew = self.clock_skew.filter(|skew| *skew >= CLOCK_SKEW_MAX);
        let advice = match self.status.as_u16() {
            400 | 401 | 403 if let Some(skew) = skew => {
                let minutes = skew.as_secs() / 60;
                return Some(format!(
                    "the clocks of this machine and the server differ by {minutes} minutes; \
                     synchronize them"
                ));
            }
            _ if self.code == "RequestTimeTooSkewed" => "synchronize the clock of this machine",
            _ if self.is_locked() => return None,
            _ if self.is_expiry() => "renew the credentials",
            _ if self.rejects_the_condition() => {
                "the storage does not support conditional writes (If-None-Match), without which \
                 two backups could corrupt the archive; upgrade it, or back up to a directory"
            }
            400 if self.is_plain_http && self.code.is_empty() => {
                "if the endpoint uses TLS, write https://"
            }
            404 if matches!(self.code.as_str(), "NoSuchBucket" | "ContainerNotFound") => {
                "check its name, or create it"
            }
            _ if self.is_unexplained_404() => {
                "this is not a response of an object store; check the endpoint and its gateway"
            }
            301..=308 if self.right_region.is_none() => {
                "redirects are not followed; use the final URL as the endpoint"
            }
            403 if self.method == Method::DELETE => return None,
            401 | 403 if self.right_region.is_none() => {
                "check the credentials and their permissions"
            }
            407 => "add the user and the password to the URL of the proxy",
            _ => return self.right_region.as_ref().map(|it| format!("set AWS_REGION={it}")),
        };
        Some(advice.to_owned())
    }
}

impl fmt::Display for ErrorResponse {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.code.as_str() {
            "" => write!(formatter, "{}: HTTP status {}", self.host, self.status)?,
            code => write!(formatter, "{}: {code}", self.host)?,
        }
        if !self.message.is_empty() {
            write!(formatter, ": {}", self.message)?;
        }
        self.advice().map_or(Ok(()), |advice| write!(formatter, "; {advice}"))
    }
}

impl std::error::Error for ErrorResponse {}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn parse(status: u16, body: &[u8]) -> ErrorResponse {
        let sent =
            Sent { method: Method::PUT, host: "h".into(), is_plain_http: false, region: None };
        let response = hyper::Response::builder().status(status).body(()).unwrap();
        ErrorResponse::parse(sent, &response.into_parts().0, body)
    }

    #[test]
    fn each_service_has_its_cause_named() {
        for (status, body, expected) in [
            (400, "<Error><Code>ExpiredToken</Code></Error>", "h: ExpiredToken; renew the"),
            (
                403,
                "<ErrorResponse><Error><Code>AccessDenied</Code><Message>No.</Message></Error>\
                 </ErrorResponse>",
                "h: AccessDenied: No; check",
            ),
            (401, r#"{"error":"invalid_client","error_description":"a\nb"}"#, "invalid_client: a"),
            (403, "\u{feff}<?xml version=\"1.0\"?><Error><Code>A&#x9b;</Code></Error>", "h: A\\"),
            (501, "<Error><Code>NotImplemented</Code></Error>", "support conditional writes"),
            (403, "<Error><Code>RequestTimeTooSkewed</Code></Error>", "synchronize the clock"),
            (404, "404 page not found", "check the endpoint and its gateway"),
            (404, r#"{"code":"NotFound"}"#, "check the endpoint and its gateway"),
            (503, "<html>Busy", "h: HTTP status 503"),
        ] {
            let text = parse(status, body.as_bytes()).to_string();
            assert!(text.contains(expected), "{text}");
        }
    }

    #[test]
    fn a_concurrent_write_is_retried() {
        let error = parse(409, b"<Error><Code>ConditionalRequestConflict</Code></Error>");
        assert!(error.is_transient() && !error.is_about_the_object());
    }

    #[test]
    fn deep_nesting_does_not_overflow_the_stack() {
        assert_eq!(parse(500, "<Error>".repeat(1 << 20).as_bytes()).code, "");
    }

    proptest! {
        #[test]
        fn any_body_is_printable(body in "(<Error>|</?Code>|</?Message>|(?s:.)){0,30}") {
            prop_assert!(!parse(400, body.as_bytes()).to_string().contains(char::is_control));
        }
    }
}
