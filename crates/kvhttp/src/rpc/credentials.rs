//! Finds the caller in the headers of a call. The service decides whether it is a user.

use std::rc::Rc;

use http::HeaderValue;
use kvstore::service::Caller;
use tonic::Status;

use super::worker::Worker;
use crate::errors;

/// Who makes a call.
#[derive(Clone, Debug, Default)]
pub(crate) struct Credentials {
    pub(super) caller: Caller,
    /// The store cannot notice when a JWT ends, so a stream must be able to check it again.
    pub(super) jwt: Option<Rc<[u8]>>,
}

impl From<Caller> for Credentials {
    fn from(caller: Caller) -> Credentials {
        Credentials { caller, jwt: None }
    }
}

impl Credentials {
    /// The token in the value of `token` or `authorization`.
    pub(crate) fn token_of(header: &HeaderValue) -> &[u8] {
        header.as_bytes().strip_prefix(b"Bearer ").unwrap_or(header.as_bytes())
    }

    /// Checks the value of `token` or `authorization`. An invalid token is a caller too, so it
    /// never falls back to a certificate.
    pub(crate) async fn presented(worker: &Worker, token: &HeaderValue) -> Result<Self, Status> {
        let token = Credentials::token_of(token);
        let _waiting = worker.shared.requests.reserve(token.len()).map_err(errors::resumable)?;
        let caller = worker.handle.token_caller(token).await;
        let caller = caller.map_err(|error| errors::resumable(errors::service(error)))?;
        let jwt = matches!(caller, Caller::Certificate(_)).then(|| token.into());
        Ok(Credentials { caller, jwt })
    }
}
