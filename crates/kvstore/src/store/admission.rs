//! Authorizes a command as it is applied, and keeps each session to one owner.
//!
//! A session returns cached replies, and its sequence numbers decide which writes are applied. If
//! another user could use it, that user could read replies, or make a write appear to be applied.
//!
//! A session stores a denial like any other result. Otherwise a delayed attempt could be applied
//! after the client was told that its write had failed.

use super::auth::{AuthError, Caller, Need, Principal};
use super::session::Owner;
use super::{LogCommand, Refusal, SessionTag, Store, WriteError, WriteOutcome};

/// What happens to a command.
#[derive(Debug, Default)]
pub(super) struct Admission {
    /// The command is not executed. Its session keeps this error as the result of all attempts.
    pub(super) denial: Option<AuthError>,
    /// The session has no owner yet, and gets this one.
    pub(super) new_owner: Option<Owner>,
}

impl Store {
    /// Decides on a command.
    ///
    /// # Errors
    /// The command ends with this error, and must not touch its session.
    #[inline]
    pub(super) fn admit(&self, command: &LogCommand<'_>) -> Result<Admission, WriteError> {
        match self.auth.is_enabled() || command.is_forwarded() {
            true => self.admit_checked(command),
            false => Ok(Admission::default()),
        }
    }

    fn admit_checked(&self, command: &LogCommand<'_>) -> Result<Admission, WriteError> {
        let (caller, reads) = match command.envelope.as_deref() {
            Some(envelope) => (&envelope.caller, envelope.reads.as_slice()),
            None => (&Caller::Anonymous, [].as_slice()),
        };
        let allowed = self.authorize(caller, Need::Command(&command.mutation, reads));
        let denial = allowed.err();
        let Some(tag) = &command.session else { return Ok(Admission { denial, new_owner: None }) };
        let owner = match allowed.or_else(|_| self.authorize(caller, Need::AnyUser)) {
            _ if command.is_forwarded() => Owner::Member,
            Ok(Principal::Unchecked) => Owner::Member,
            Ok(Principal::User(id)) => Owner::User(id),
            Err(_) if self.sessions.has_reply(tag) => return Err(AuthError::RetryDenied.into()),
            Err(error) => return Err(error.into()),
        };
        let current = self.sessions.owner(tag.session);
        if self.auth.is_enabled() && current.is_some_and(|current| current != owner) {
            return Err(self.foreign_session(tag));
        }
        // The results of a transaction are read for the command of the retry. The digest that ties
        // that command to the first attempt is not cryptographic, so a client could forge it.
        if denial.is_some()
            && owner != Owner::Member
            && matches!(self.sessions.reply(tag), Some(Ok(WriteOutcome::Txn(_))))
        {
            return Err(AuthError::RetryDenied.into());
        }
        Ok(Admission { denial, new_owner: current.is_none().then_some(owner) })
    }

    /// To the caller, the session is like one that has expired: it learns nothing about earlier
    /// attempts, and must start a new session.
    fn foreign_session(&self, tag: &SessionTag) -> WriteError {
        let refusal = Refusal::SessionExpired { evicted_start_max: tag.session.start };
        WriteError::Refused(self.revision(), refusal)
    }
}
