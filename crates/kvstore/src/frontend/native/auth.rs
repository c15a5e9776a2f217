//! Logins and the management of users in the binary protocol. Each request has a task, because it
//! may wait for bcrypt.

use std::rc::Rc;

use super::connection::ClientConnection;
use super::errors::undecodable;
use super::state::{Native, wait_for};
use crate::frontend::handle::Handle;
use crate::service::{Caller, ErrorKind, ServiceError};
use crate::wire::auth::{AuthCall, AuthResponse, Login};
use crate::wire::frame::{Frame, Kind, Message};

/// The longest request: a permission with its two keys.
const BODY_BYTES_MAX: usize = 16 << 10;

enum AuthFrame {
    Login(Login),
    Call(AuthCall),
}

impl Native {
    /// Starts the request in a frame of kind `LOGIN` or `AUTH`.
    #[cold]
    pub(super) fn begin_auth(
        &self,
        client: &Rc<ClientConnection>,
        frame: &Frame,
    ) -> Result<(), ServiceError> {
        if frame.kind == Kind::LOGIN {
            client.set_caller(Caller::INVALID);
        }
        let request = decode(frame)?;
        let (handle, caller) = (client.handle(), client.caller().clone());
        let connection = Rc::downgrade(client);
        self.serve_in_task(client, frame, async move {
            let (response, caller) = serve(&handle, caller, request).await?;
            if let (Some(caller), Some(client)) = (caller, connection.upgrade()) {
                client.set_caller(caller);
            }
            Ok(response)
        })
    }
}

fn decode(frame: &Frame) -> Result<AuthFrame, ServiceError> {
    let bytes = frame.body.len();
    if bytes > BODY_BYTES_MAX {
        let message = format!("the request is too large: {bytes} bytes, limit {BODY_BYTES_MAX}");
        return Err(ServiceError::not_applied(ErrorKind::TooLarge, message));
    }
    let request = match frame.kind {
        Kind::LOGIN => Login::decode_body(&frame.body).map(AuthFrame::Login),
        _ => AuthCall::decode_body(&frame.body).map(AuthFrame::Call),
    };
    request.map_err(|error| undecodable(&error))
}

/// Returns the response, and the new caller of the connection.
async fn serve(
    handle: &Handle,
    caller: Caller,
    request: AuthFrame,
) -> Result<(AuthResponse, Option<Caller>), ServiceError> {
    match request {
        AuthFrame::Login(Login { timeout_ms, user, password }) => {
            Ok(match handle.log_in((&user, password), wait_for(timeout_ms)).await? {
                Some(caller) => (AuthResponse::Done, Some(caller)),
                None => (AuthResponse::NotEnabled, None),
            })
        }
        AuthFrame::Call(AuthCall { timeout_ms, request }) => {
            Ok((handle.manage_auth(caller, request, wait_for(timeout_ms)).await?.0, None))
        }
    }
}
