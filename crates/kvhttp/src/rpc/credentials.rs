//! Finds the caller in the headers of a call. The service decides whether it is a user.

use http::HeaderValue;
use kvstore::service::Caller;
use tonic::Status;

use super::worker::Worker;
use crate::etcd::errors;

/// The caller that presents the value of `token` or `authorization`. An invalid token is a caller
/// too, so it never falls back to a certificate.
pub(crate) async fn presented_caller(
    worker: &Worker,
    token: &HeaderValue,
) -> Result<Caller, Status> {
    let token = token.as_bytes();
    let _waiting = worker.shared.requests.reserve(token.len()).map_err(errors::resumable)?;
    let caller = worker.handle.token_caller(token.strip_prefix(b"Bearer ").unwrap_or(token)).await;
    caller.map_err(|error| errors::resumable(errors::service(error)))
}
