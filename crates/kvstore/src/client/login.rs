//! The login of a connection, and the errors with which a server denies a request.

use crate::store::auth::{AuthError, Privilege};
use crate::store::codec::DecodeError;
use crate::wire::auth::{AuthFailure, Login, Secret};
use crate::wire::frame::{Frame, Kind, Message};
use crate::wire::response::ErrorReply;
use crate::wire::{ErrorCode, Response};
use std::time::Duration;

/// How long a login may take, given the timeout of calls. A login may wait for other password
/// checks, so it gets the whole timeout. It is shared by all calls, so it has bounds.
pub(super) fn login_timeout(call_timeout: Duration) -> Duration {
    call_timeout.clamp(Duration::from_secs(3), Duration::from_secs(30))
}

/// A user name and a password.
#[derive(Debug)]
pub(super) struct Account {
    pub(super) user: String,
    pub(super) password: Secret,
}

impl Account {
    /// The request that logs in.
    pub(super) fn login(&self, timeout: Duration) -> Login {
        let (user, password) = (self.user.clone(), self.password.clone());
        Login { timeout_ms: timeout.as_millis() as u32, user, password }
    }
}

/// Decodes a response. The released response and error types are exhaustive, so an [`AuthFailure`]
/// becomes an error with its text, from which [`access_error`] restores it.
pub(super) fn decode_response(frame: &Frame) -> Result<Response, DecodeError> {
    if frame.kind != Kind::AUTH_FAILURE {
        return Response::decode(frame);
    }
    let AuthFailure { error, outcome } = AuthFailure::decode_body(&frame.body)?;
    let reply = ErrorReply::nothing_happened(ErrorCode::Invalid, error.to_string());
    Ok(Response::Error(ErrorReply { outcome, ..reply }))
}

/// The failed authentication or the denial that has this text.
pub(crate) fn access_error(text: &str) -> Option<AuthError> {
    use AuthError::{InvalidLogin, LoginRequired, UnknownCertificateUser, WrongPassword};
    use Privilege::{Read, ReadLeaseKeys, Root, Server, Write, WriteLeaseKeys};
    let denials = [Read, Write, ReadLeaseKeys, WriteLeaseKeys, Root, Server];
    let others = [LoginRequired, InvalidLogin, WrongPassword, UnknownCertificateUser];
    let mut errors = others.into_iter().chain(denials.map(AuthError::PermissionDenied));
    errors.find(|error| error.to_string() == text)
}
