//! The login of a connection.

use crate::wire::auth::{Login, Secret};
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
