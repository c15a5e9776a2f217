//! Finds the caller in the headers of a call. The service decides whether it is a user.

use http::HeaderValue;
use kvstore::frontend::token_caller;
use kvstore::service::Caller;

/// The caller that presents the value of `token` or `authorization`, if there is one. An invalid
/// token is a caller too, so it never falls back to a certificate.
pub(crate) fn presented_caller(token: Option<&HeaderValue>) -> Option<Caller> {
    let token = token?.as_bytes();
    Some(token_caller(token.strip_prefix(b"Bearer ").unwrap_or(token)))
}
