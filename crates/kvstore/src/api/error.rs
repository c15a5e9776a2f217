//! How a call fails, for programs and for people.

use crate::client::{ClientError, RequestId, ScanError, ServerCondition, ServerReport, TlsProblem};
use crate::store::auth::AuthError;
use crate::store::command::Invalid;
use crate::store::{Refusal, Rejection, Revision};
use crate::wire::ErrorCode;
use std::fmt;

const CLUSTER_REPLACED: &str =
    "the cluster was replaced, for example by a restore; restart this program to use the new one";

/// The error of a call.
///
/// It displays as one line. [`details`](Error::details) adds the state of each server. Use
/// [`kind`](Error::kind) to handle specific errors:
///
/// ```no_run
/// # use kvstore::{Client, ErrorKind};
/// # async fn example(kv: Client) -> Result<(), kvstore::Error> {
/// match kv.set("owner", "ana").if_absent().await {
///     Ok(_) => println!("created"),
///     Err(error) if error.kind() == ErrorKind::ConditionFailed => println!("exists"),
///     Err(error) => return Err(error),
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Error {
    // One word, since every answer has room for it.
    data: Box<ErrorData>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct ErrorData {
    kind: ErrorKind,
    text: String,
    details: Vec<String>,
    retryable: Retryable,
    http_status: u16,
    request: Option<RequestId>,
    found_revision: Option<Revision>,
    oldest_revision: Option<Revision>,
    auth_error: Option<AuthError>,
    /// The error is about the results of a transaction that was carried out.
    is_after_txn: bool,
    is_cluster_replaced: bool,
    /// The state of each server, if no server could serve the call.
    servers: Vec<ServerReport>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Retryable {
    Yes,
    No,
}

/// The category of an [`Error`]. The [names](ErrorKind::name) match those of `kvctl`'s exit codes.
///
/// | Kind | Cause | Applied | HTTP status |
/// |---|---|---|---|
/// | `Usage` | invalid arguments or client options | no | 500 |
/// | `ConditionFailed` | the condition of a write is false | no | 412 |
/// | `Compacted` | the revision has been compacted | no | 410 |
/// | `LeaseLost` | a lease has ended, or a fence does not hold | no | 409 |
/// | `Unauthenticated` | a login is required, or has failed | no | 500 |
/// | `PermissionDenied` | the user's roles do not allow the request | no | 403 |
/// | `Refused` | a server refused the request | no | 503, or see below |
/// | `Unreachable` | no server could be reached | no | 503 |
/// | `NoLeader` | servers responded, but there is no leader | no | 503 |
/// | `TimedOut` | a read timed out | no | 504 |
/// | `Unknown` | a write was sent, but no response arrived | possibly, now or later | 504 |
/// | `Unexpected` | any other failure | no | 500 |
///
/// For `Refused`, [`Error::http_status`] returns 429 if the server is overloaded, 413 if the value
/// is too large, 409 if a request ID was reused for a different write, and 400 if the key is empty
/// or the revision is in the future.
///
/// The table does not apply to an error from [`TxnResponse::results`](crate::TxnResponse::results),
/// which belongs to a committed transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// A failure that fits no other kind, such as a thread that could not be started.
    Unexpected,
    /// The arguments of the call or the options of the client are invalid.
    Usage,
    /// No server could be reached. Nothing was sent.
    Unreachable,
    /// The condition of a write is false. Nothing was written.
    ConditionFailed,
    /// A server refused the request. It had no effect.
    Refused,
    /// Servers responded, but there is no leader.
    NoLeader,
    /// A write was sent, but no response arrived. It may have been applied, or may be applied
    /// later.
    Unknown,
    /// A read timed out.
    TimedOut,
    /// The requested revision has been compacted.
    Compacted,
    /// A lease has ended or could not be renewed, or a fence does not hold. Nothing was written.
    LeaseLost,
    /// The cluster requires a login, or the user name or the password is wrong.
    Unauthenticated,
    /// The roles of the user do not allow the request. It had no effect.
    PermissionDenied,
}

impl ErrorKind {
    /// Returns the name that `kvctl -o json` prints.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            ErrorKind::Unexpected => "unexpected",
            ErrorKind::Usage => "usage",
            ErrorKind::Unreachable => "unreachable",
            ErrorKind::ConditionFailed => "condition_failed",
            ErrorKind::Refused => "refused",
            ErrorKind::NoLeader => "no_leader",
            ErrorKind::Unknown => "unknown",
            ErrorKind::TimedOut => "timed_out",
            ErrorKind::Compacted => "compacted",
            ErrorKind::LeaseLost => "lease_lost",
            ErrorKind::Unauthenticated => "unauthenticated",
            ErrorKind::PermissionDenied => "permission_denied",
        }
    }

    fn http_status(self) -> u16 {
        match self {
            // The credentials are those of the program, not those of its own caller.
            ErrorKind::Unexpected | ErrorKind::Usage | ErrorKind::Unauthenticated => 500,
            ErrorKind::PermissionDenied => 403,
            ErrorKind::ConditionFailed => 412,
            ErrorKind::Compacted => 410,
            ErrorKind::LeaseLost => 409,
            ErrorKind::Refused | ErrorKind::Unreachable | ErrorKind::NoLeader => 503,
            ErrorKind::Unknown | ErrorKind::TimedOut => 504,
        }
    }
}

impl fmt::Display for ErrorKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(self.name())
    }
}

impl Error {
    pub(super) fn new(kind: ErrorKind, text: impl Into<String>) -> Error {
        let retryable = match kind {
            ErrorKind::Unreachable | ErrorKind::NoLeader | ErrorKind::TimedOut => Retryable::Yes,
            _ => Retryable::No,
        };
        let data = ErrorData {
            kind,
            text: text.into(),
            details: Vec::new(),
            retryable,
            http_status: kind.http_status(),
            request: None,
            found_revision: None,
            oldest_revision: None,
            auth_error: None,
            is_after_txn: false,
            is_cluster_replaced: false,
            servers: Vec::new(),
        };
        Error { data: Box::new(data) }
    }

    /// Something that has no kind of its own.
    pub(crate) fn unexpected(text: impl Into<String>) -> Error {
        Error::new(ErrorKind::Unexpected, text)
    }

    /// The call makes no sense.
    pub(crate) fn usage(text: impl Into<String>) -> Error {
        Error::new(ErrorKind::Usage, text)
    }

    /// The condition of a write does not hold: the key was last changed at this revision.
    pub(super) fn condition_failed(found: Option<Revision>) -> Error {
        let now = match found {
            Some(revision) => format!("the key was last changed at revision {revision}"),
            None => "the key does not exist".to_owned(),
        };
        let text = format!("the condition does not hold: {now}");
        let mut error = Error::new(ErrorKind::ConditionFailed, text);
        error.data.found_revision = found;
        error
    }

    /// No server would take the request, so it is refused as a server would, and not sent.
    pub(super) fn invalid(invalid: Invalid) -> Error {
        let mut error = Error::new(ErrorKind::Refused, invalid.to_string());
        error.data.http_status =
            if matches!(invalid, Invalid::TooLarge { .. }) { 413 } else { 400 };
        error
    }

    /// Whether another cluster has replaced the client's cluster.
    #[doc(hidden)]
    #[must_use]
    pub fn is_cluster_replaced(&self) -> bool {
        self.data.is_cluster_replaced
    }

    /// The state of each server, if no server could serve the call.
    #[doc(hidden)]
    #[must_use]
    pub fn servers(&self) -> &[ServerReport] {
        &self.data.servers
    }

    /// Reports this error as the cause of a lost lease.
    pub(super) fn into_lease_lost(self) -> Error {
        let mut lost = Error::new(ErrorKind::LeaseLost, self.data.text);
        lost.data.auth_error = self.data.auth_error;
        lost.data.is_cluster_replaced = self.data.is_cluster_replaced;
        lost
    }

    /// Whether the client lacks a login or a permission.
    pub(super) fn is_access_failure(&self) -> bool {
        matches!(self.kind(), ErrorKind::Unauthenticated | ErrorKind::PermissionDenied)
    }

    /// The error of a request about users and roles.
    pub(super) fn of_auth_call(error: ClientError) -> Error {
        let ClientError::InDoubt { why, .. } = error else { return error.into() };
        let text = format!("outcome unknown: {why}; check the users and roles before retrying");
        Error::new(ErrorKind::Unknown, text)
    }

    /// The same, where the cause will not pass.
    pub(super) fn lasting(mut self) -> Error {
        self.data.retryable = Retryable::No;
        self
    }

    /// The same for a contender of a lock. Whatever it may have written goes with its lease.
    pub(super) fn lock_not_taken(self) -> Error {
        match self.nothing_happened() {
            true => self,
            false => Error::new(ErrorKind::TimedOut, format!("the lock was not acquired: {self}")),
        }
    }

    pub(super) fn wrong_answer() -> Error {
        Error::unexpected("the response does not match the request")
    }

    pub(super) fn wrong_answer_to_write() -> Error {
        Error::new(ErrorKind::Unknown, "the response does not match the write")
    }

    /// The same cause has kept the results of a transaction from being read.
    pub(super) fn after_txn(mut self, revision: Revision) -> Error {
        let data = &mut self.data;
        let results = match data.kind {
            ErrorKind::Compacted => "its results were compacted".to_owned(),
            _ => format!("its results could not be fetched: {}", data.text),
        };
        data.text = format!("the transaction committed at revision {revision}; {results}");
        (data.is_after_txn, data.retryable) = (true, Retryable::No);
        self
    }

    /// Returns the category of the error.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        self.data.kind
    }

    /// Returns a suitable HTTP status code for a web service. See the table in [`ErrorKind`].
    #[must_use]
    pub fn http_status(&self) -> u16 {
        self.data.http_status
    }

    /// Returns `true` if the call certainly had no effect and will have none.
    #[must_use]
    pub fn nothing_happened(&self) -> bool {
        self.kind() != ErrorKind::Unknown && !self.data.is_after_txn
    }

    /// Returns `true` if the call had no effect and the cause may be temporary, so that it can be
    /// retried unchanged. To retry a write with an unknown outcome, use its
    /// [request ID](Error::request_id).
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        self.data.retryable == Retryable::Yes
    }

    /// Returns the ID of a write whose outcome is unknown. Pass it to
    /// [`Set::request_id`](crate::Set::request_id) to retry the write; it is applied at most once.
    #[must_use]
    pub fn request_id(&self) -> Option<RequestId> {
        self.data.request
    }

    /// Returns the key's current `mod_revision` if the condition of a write failed. Returns `None`
    /// if the key does not exist, and for other kinds of errors.
    #[must_use]
    pub fn found_revision(&self) -> Option<Revision> {
        self.data.found_revision
    }

    /// Returns the oldest revision that the call could use, if the kind is
    /// [`Compacted`](ErrorKind::Compacted).
    #[must_use]
    pub fn oldest_revision(&self) -> Option<Revision> {
        self.data.oldest_revision
    }

    /// Returns the cause if authentication failed, permission was denied, or a change of users and
    /// roles was refused.
    #[must_use]
    pub fn auth_error(&self) -> Option<AuthError> {
        self.data.auth_error
    }

    /// Returns additional lines, such as the state of each server.
    #[must_use]
    pub fn details(&self) -> &[String] {
        &self.data.details
    }
}

impl From<Rejection> for Error {
    fn from(rejection: Rejection) -> Error {
        if let Rejection::FenceFailed(_) | Rejection::NoSuchLease(_) | Rejection::NoLeaseToKeep =
            rejection
        {
            return Error::new(ErrorKind::LeaseLost, rejection.to_string());
        }
        let Rejection::Compacted { oldest, .. } = rejection else {
            let mut error = Error::new(ErrorKind::Refused, rejection.to_string());
            error.data.http_status = 400;
            return error;
        };
        let mut error = Error::new(ErrorKind::Compacted, rejection.to_string());
        error.data.oldest_revision = Some(oldest);
        error
    }
}

impl From<AuthError> for Error {
    fn from(cause: AuthError) -> Error {
        let kind = match cause {
            AuthError::RetryDenied => ErrorKind::Unknown,
            _ if cause.is_unauthenticated() => ErrorKind::Unauthenticated,
            _ if cause.is_denied() => ErrorKind::PermissionDenied,
            _ => ErrorKind::Refused,
        };
        let mut error = Error::new(kind, cause.to_string());
        error.data.auth_error = Some(cause);
        if kind == ErrorKind::Refused {
            error.data.http_status = 400;
        }
        error
    }
}

impl From<ScanError> for Error {
    fn from(error: ScanError) -> Error {
        match error {
            ScanError::Client(error) => error.into(),
            ScanError::Rejected(rejection) => rejection.into(),
        }
    }
}

impl From<ClientError> for Error {
    fn from(error: ClientError) -> Error {
        if let Some(cause) = access_error_of(&error) {
            return cause.into();
        }
        let kind = match &error {
            ClientError::Refused { code: ErrorCode::NoLeader, .. } => ErrorKind::NoLeader,
            ClientError::Refused { .. }
            | ClientError::StoreRefused(_)
            | ClientError::Unwelcome { .. }
            | ClientError::TooLarge { .. } => ErrorKind::Refused,
            ClientError::NoLeader { .. } => ErrorKind::NoLeader,
            ClientError::Unreachable { .. } => ErrorKind::Unreachable,
            ClientError::ReadTimeout { .. } => ErrorKind::TimedOut,
            ClientError::Invalid(_) => ErrorKind::Usage,
            ClientError::Unknown { .. } | ClientError::InDoubt { .. } => ErrorKind::Unknown,
        };
        let text = match &error {
            ClientError::Unknown { sent_to, why, .. } if sent_to.is_empty() => {
                format!("outcome unknown: an earlier attempt may have been applied; {why}")
            }
            ClientError::Unknown { sent_to, why, .. } => {
                format!("outcome unknown: sent to {}, {why}", sent_to.join(", "))
            }
            ClientError::StoreRefused(Refusal::SequenceReused { .. }) => {
                "the request ID was already used for a different write, or with other fences; that \
                 write may have been applied"
                    .to_owned()
            }
            other => other.to_string(),
        };
        let mut lines = text.lines();
        let mut converted = Error::new(kind, lines.next().unwrap_or_default());
        let data = &mut converted.data;
        data.details = lines.map(|line| line.trim().to_owned()).collect();
        (data.servers, data.is_cluster_replaced) =
            (error.servers().to_vec(), error.is_cluster_replaced());
        if data.is_cluster_replaced {
            (data.kind, data.retryable) = (ErrorKind::Unreachable, Retryable::No);
            CLUSTER_REPLACED.clone_into(&mut data.text);
        }
        if let Some(failure) = error.servers().iter().find_map(|it| it.condition.tls_failure()) {
            data.explain_tls_failure(&error, failure);
        }
        if is_passing_refusal(&error) {
            data.retryable = Retryable::Yes;
        }
        match &error {
            ClientError::TooLarge { .. }
            | ClientError::Refused { code: ErrorCode::TooLarge, .. } => data.http_status = 413,
            ClientError::Refused { code: ErrorCode::Invalid | ErrorCode::Auth(_), .. } => {
                data.http_status = 400
            }
            ClientError::Refused { code: ErrorCode::Overloaded | ErrorCode::Busy, .. } => {
                data.http_status = 429;
            }
            ClientError::StoreRefused(Refusal::SequenceReused { .. }) => data.http_status = 409,
            _ => {}
        }
        if let ClientError::Unknown { request, .. } = error {
            data.request = Some(request);
        }
        converted
    }
}

impl ErrorData {
    /// Adds a hint, and names the cause in the first line if no server could be used.
    fn explain_tls_failure(&mut self, error: &ClientError, (problem, cause): (TlsProblem, &str)) {
        self.details.extend(problem.hint().map(|hint| format!("hint: {hint}")));
        let ClientError::Unwelcome { servers } = error else { return };
        let is_refused = |it: &&ServerReport| matches!(it.condition, ServerCondition::Refused(_));
        if servers.iter().filter(is_refused).count() > servers.len() / 2 {
            self.text = format!("cannot connect: {cause}");
        } else {
            // The other servers are only unreachable, and may accept this client when they return.
            (self.kind, self.retryable) = (ErrorKind::Unreachable, Retryable::Yes);
            "cannot reach any server".clone_into(&mut self.text);
        }
    }
}

/// The cause, if the call has failed for lack of a login or a permission.
fn access_error_of(error: &ClientError) -> Option<AuthError> {
    match error {
        ClientError::Refused { code, .. } => code.access_error(),
        ClientError::Unwelcome { servers } => {
            servers.iter().find_map(|server| server.condition.access_error())
        }
        _ => None,
    }
}

/// Whether a server refused for a reason that passes by itself.
fn is_passing_refusal(error: &ClientError) -> bool {
    match error {
        ClientError::Refused { code, .. } => matches!(
            code,
            ErrorCode::Overloaded
                | ErrorCode::Busy
                | ErrorCode::ShuttingDown
                | ErrorCode::NotReady
                | ErrorCode::NotLeader
                | ErrorCode::NoLeader
                | ErrorCode::NotAnnounced
        ),
        _ => false,
    }
}

impl fmt::Display for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.data.text)
    }
}

impl fmt::Debug for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.data.text)?;
        self.details().iter().try_for_each(|detail| write!(formatter, "\n  {detail}"))
    }
}

impl std::error::Error for Error {}
