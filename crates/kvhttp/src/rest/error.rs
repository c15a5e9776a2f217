//! The errors of the REST API. Their kinds are the names of the exit codes of `kvctl`.

use http::header::{RETRY_AFTER, WWW_AUTHENTICATE};
use http::{HeaderName, HeaderValue, Response, StatusCode};
use kvstore::Revision;
use kvstore::service::{Effect, ErrorKind, ServiceError};
use kvstore::store::auth::AuthError;
use kvstore::store::command::Invalid;
use kvstore::store::{Refusal, Rejection};
use serde_json::{Map, Value, json};

use super::response;
use crate::body::ResponseBody;

/// How much of a client's text an error repeats.
const QUOTED_BYTES_MAX: usize = 100;

/// A request has failed. Only status 504 means that a write may have been applied.
#[derive(Debug)]
pub(super) struct Error {
    status: StatusCode,
    kind: &'static str,
    message: String,
    oldest_revision: Option<Revision>,
    headers: Vec<(HeaderName, HeaderValue)>,
}

/// A client's text as an error shows it.
pub(super) fn quoted(text: impl AsRef<[u8]>) -> String {
    let text = text.as_ref();
    match text.get(..QUOTED_BYTES_MAX).filter(|shown| shown.len() < text.len()) {
        Some(shown) => format!("`{}...`", String::from_utf8_lossy(shown)),
        None => format!("`{}`", String::from_utf8_lossy(text)),
    }
}

impl Error {
    pub(super) fn new(status: StatusCode, kind: &'static str, message: impl ToString) -> Error {
        let message = message.to_string();
        Error { status, kind, message, oldest_revision: None, headers: Vec::new() }
    }

    pub(super) fn usage(message: impl ToString) -> Error {
        Error::new(StatusCode::BAD_REQUEST, "usage", message)
    }

    pub(super) fn not_found(key: &[u8]) -> Error {
        Error::new(StatusCode::NOT_FOUND, "not_found", format!("there is no key {}", quoted(key)))
    }

    /// The request was not applied, and may succeed later or on another server.
    pub(super) fn unavailable(message: impl ToString) -> Error {
        Error::new(StatusCode::SERVICE_UNAVAILABLE, "refused", message)
    }

    pub(super) fn stopping() -> Error {
        Error::unavailable("this server is shutting down; use another server")
    }

    /// A memory budget of the HTTP address is exhausted.
    pub(super) fn out_of_memory() -> Error {
        Error::overloaded("the server is overloaded: requests use too much memory; retry later")
    }

    fn overloaded(message: impl ToString) -> Error {
        Error::new(StatusCode::TOO_MANY_REQUESTS, "refused", message)
            .with_header(RETRY_AFTER, HeaderValue::from_static("1"))
    }

    pub(super) fn unknown_outcome(cause: impl std::fmt::Display) -> Error {
        let message = format!("the write may have been applied; read the key to check ({cause})");
        Error::new(StatusCode::GATEWAY_TIMEOUT, "unknown", message)
    }

    pub(super) fn unexpected(message: impl ToString) -> Error {
        Error::new(StatusCode::INTERNAL_SERVER_ERROR, "unexpected", message)
    }

    /// The `Host` or the `Origin` of a request is foreign.
    pub(super) fn foreign(status: StatusCode, reason: &str) -> Error {
        Error::new(status, "refused", reason.trim_end().replace("\nhint:", ";"))
    }

    pub(super) fn is_overload(&self) -> bool {
        self.status == StatusCode::TOO_MANY_REQUESTS
    }

    pub(super) fn with_status(self, status: StatusCode) -> Error {
        Error { status, ..self }
    }

    pub(super) fn with_header(mut self, name: HeaderName, value: HeaderValue) -> Error {
        self.headers.push((name, value));
        self
    }

    pub(super) fn to_json(&self) -> Value {
        let mut error = Map::new();
        error.insert("kind".to_owned(), json!(self.kind));
        error.insert("message".to_owned(), json!(self.message));
        error.extend(self.oldest_revision.map(|it| ("oldest_revision".to_owned(), json!(it.0))));
        json!({ "error": error })
    }

    pub(super) fn into_response(self) -> Response<ResponseBody> {
        let mut response = response::json(self.status, &self.to_json());
        response.headers_mut().extend(self.headers);
        response
    }
}

impl From<ServiceError> for Error {
    fn from(error: ServiceError) -> Error {
        if error.effect == Effect::Unknown {
            return Error::unknown_outcome(error);
        }
        let (status, kind) = match error.kind {
            ErrorKind::Auth(cause) if cause.is_unauthenticated() => {
                // `Basic` makes a browser prompt for a password, which does not renew a token.
                let challenge = match cause {
                    AuthError::InvalidLogin => r#"Bearer realm="kvctl", error="invalid_token""#,
                    _ => r#"Basic realm="kvctl", charset="UTF-8""#,
                };
                return Error::new(StatusCode::UNAUTHORIZED, "unauthenticated", error)
                    .with_header(WWW_AUTHENTICATE, HeaderValue::from_static(challenge));
            }
            ErrorKind::Auth(_) => (StatusCode::FORBIDDEN, "permission_denied"),
            ErrorKind::PrefixQuota => (StatusCode::INSUFFICIENT_STORAGE, "refused"),
            ErrorKind::Overloaded => return Error::overloaded(error),
            ErrorKind::Invalid => (StatusCode::BAD_REQUEST, "usage"),
            ErrorKind::TooLarge => (StatusCode::PAYLOAD_TOO_LARGE, "refused"),
            ErrorKind::NoLeader | ErrorKind::NotLeader => {
                (StatusCode::SERVICE_UNAVAILABLE, "no_leader")
            }
            ErrorKind::Timeout => (StatusCode::SERVICE_UNAVAILABLE, "timed_out"),
            ErrorKind::Internal => return Error::unexpected(error),
            _ => return Error::unavailable(error),
        };
        Error::new(status, kind, error)
    }
}

impl From<Invalid> for Error {
    fn from(invalid: Invalid) -> Error {
        ServiceError::from(invalid).into()
    }
}

impl From<Rejection> for Error {
    fn from(rejection: Rejection) -> Error {
        match rejection {
            Rejection::Compacted { oldest, .. } => Error {
                oldest_revision: Some(oldest),
                ..Error::new(StatusCode::GONE, "compacted", rejection)
            },
            Rejection::Future { .. } => Error::new(StatusCode::BAD_REQUEST, "refused", rejection),
            Rejection::FenceFailed(_) => Error::new(StatusCode::CONFLICT, "lease_lost", rejection),
            _ => Error::unavailable(rejection),
        }
    }
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Error {
        match refusal {
            Refusal::Full { .. } => Error::unavailable(refusal),
            // The session that forwarded the write cannot tell what became of an earlier attempt.
            _ => Error::unknown_outcome(refusal),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_is_504_exactly_if_the_outcome_is_unknown() {
        use ErrorKind::{Auth, Internal, NoLeader, NoSpace, Overloaded, ShuttingDown, Timeout};
        let denied = Auth(AuthError::InvalidLogin);
        for kind in [NoLeader, Overloaded, Timeout, ShuttingDown, NoSpace, Internal, denied] {
            assert_eq!(Error::from(ServiceError::unknown(kind, "")).status, 504);
            assert_ne!(Error::from(ServiceError::not_applied(kind, "")).status, 504);
        }
    }
}
