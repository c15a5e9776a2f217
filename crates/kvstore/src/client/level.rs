//! Keeps a request away from servers whose feature level is too low for it.

use super::attempts::{CallResult, Retry};
use super::call::{Call, CallKind, WriteBody};
use super::error::ClientError;
use super::server_pool::PooledConnection;
use crate::store::FeatureLevel;
use crate::wire::response::ErrorReply;

impl Call<'_> {
    /// Whether this server's program understands the call.
    pub(super) fn is_understood_by(&self, pooled: &PooledConnection) -> bool {
        pooled.connection.welcome.level >= self.level()
    }

    fn level(&self) -> FeatureLevel {
        match self.kind {
            CallKind::Write(WriteBody::Action(action), _) => action.level(),
            // Every supported protocol version has all other requests.
            _ => FeatureLevel::BASE,
        }
    }

    /// The call is not sent to a server that would not understand it. Its cluster may have gone on
    /// without that server, so the others are asked before the call is refused.
    pub(super) fn skip_outdated(&self, pooled: &PooledConnection) -> Retry {
        let server = pooled.server();
        let cause = format!("{server} runs an older kvctl");
        let ErrorReply { code, text, .. } = ErrorReply::level_too_low(self.level(), &cause);
        let mut attempts = self.attempts();
        attempts.outdated_met += 1;
        if attempts.outdated_met > pooled.others {
            let refused = ClientError::Refused { code, text, server, leader: None };
            return Retry::Stop(CallResult::Failed(refused));
        }
        self.inner.pool.forget_leader(pooled.index);
        self.inner.pool.note_late(pooled.index);
        Retry::OtherServer
    }
}
