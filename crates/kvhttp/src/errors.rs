//! etcd's errors. Clients compare both the code and the text, so neither gets a hint.

use kvstore::frontend::ServerState;
use kvstore::service::{Effect, ErrorKind, MemberError, ServiceError};
use kvstore::store::auth::AuthError;
use kvstore::store::nested::NESTED_COMPARED_KEYS_MAX;
use kvstore::store::txn::COMPARED_KEYS_MAX;
use kvstore::store::{Refusal, Rejection};
use tonic::{Code, Status};

macro_rules! errors {
    ($($name:ident: $code:ident, $text:literal;)*) => {$(
        #[cold]
        pub(crate) fn $name() -> Status {
            Status::new(Code::$code, concat!("etcdserver: ", $text))
        }
    )*};
}

errors! {
    empty_key: InvalidArgument, "key is not provided";
    key_not_found: InvalidArgument, "key not found";
    value_provided: InvalidArgument, "value is provided";
    lease_provided: InvalidArgument, "lease is provided";
    too_many_ops: InvalidArgument, "too many operations in txn request";
    duplicate_key: InvalidArgument, "duplicate key given in txn request";
    invalid_sort_option: InvalidArgument, "invalid sort option";
    invalid_client_api_version: InvalidArgument, "invalid client api version";
    request_too_large: InvalidArgument, "request is too large";
    compacted: OutOfRange, "mvcc: required revision has been compacted";
    future_revision: OutOfRange, "mvcc: required revision is a future revision";
    no_space: ResourceExhausted, "mvcc: database space exceeded";
    corrupt: DataLoss, "corrupt cluster";
    too_many_requests: ResourceExhausted, "too many requests";

    lease_not_found: NotFound, "requested lease not found";
    lease_exists: FailedPrecondition, "lease already exists";
    lease_ttl_too_large: OutOfRange, "too large lease TTL";

    member_bad_urls: InvalidArgument, "given member URLs are invalid";
    member_not_found: NotFound, "member not found";
    peer_url_exists: FailedPrecondition, "Peer URLs already exists";
    member_not_learner: FailedPrecondition, "can only promote a learner member";
    learner_not_ready: FailedPrecondition,
        "can only promote a learner member which is in sync with leader";
    not_enough_started: FailedPrecondition,
        "re-configuration failed due to not enough started members";
    unhealthy: Unavailable, "unhealthy cluster";
    bad_leader_transferee: FailedPrecondition, "bad leader transferee";

    auth_not_enabled: FailedPrecondition, "authentication is not enabled";
    user_not_found: FailedPrecondition, "user name not found";
    permission_not_given: InvalidArgument, "permission not given";
    role_not_found: FailedPrecondition, "role name not found";
    user_name_empty: InvalidArgument, "user name is empty";
    user_exists: FailedPrecondition, "user name already exists";
    role_name_empty: InvalidArgument, "role name is empty";
    role_exists: FailedPrecondition, "role name already exists";
    role_not_granted: FailedPrecondition, "role is not granted to the user";
    permission_not_granted: FailedPrecondition, "permission is not granted to the role";
    root_user_missing: FailedPrecondition, "root user does not exist";
    root_role_missing: FailedPrecondition, "root user does not have root role";
    invalid_auth_management: InvalidArgument, "invalid auth management";
    auth_failed: InvalidArgument, "authentication failed, invalid user ID or password";
    invalid_token: Unauthenticated, "invalid auth token";
    permission_denied: PermissionDenied, "permission denied";

    no_leader: Unavailable, "no leader";
    not_leader: FailedPrecondition, "not leader";
    stopped: Unavailable, "server stopped";
    timed_out: Unavailable, "request timed out";
}

/// Maps an error of the service. Clients take most errors to mean that nothing was applied, so an
/// unknown outcome is always a timeout, whatever its cause.
#[cold]
pub(crate) fn service(error: ServiceError) -> Status {
    if error.effect == Effect::Unknown {
        return timed_out();
    }
    match error.kind {
        ErrorKind::NotLeader => not_leader(),
        ErrorKind::NoLeader => no_leader(),
        ErrorKind::Overloaded => too_many_requests(),
        ErrorKind::TooLarge => request_too_large(),
        ErrorKind::Timeout => timed_out(),
        ErrorKind::ShuttingDown => stopped(),
        ErrorKind::NoSpace => no_space(),
        ErrorKind::PrefixQuota => Status::resource_exhausted(error.message.replace('\n', "; ")),
        ErrorKind::Corrupt => corrupt(),
        ErrorKind::Invalid => Status::invalid_argument(error.to_string()),
        ErrorKind::NotAnnounced => Status::failed_precondition(error.to_string()),
        ErrorKind::NotReady | ErrorKind::Unsupported | ErrorKind::Busy => {
            Status::unavailable(error.to_string())
        }
        ErrorKind::Auth(error) => auth(error),
        ErrorKind::Member(MemberError::NotFound) => member_not_found(),
        ErrorKind::Member(MemberError::AddressInUse) => peer_url_exists(),
        ErrorKind::Member(MemberError::NotLearner) => member_not_learner(),
        ErrorKind::Member(MemberError::LearnerNotReady) => learner_not_ready(),
        ErrorKind::Member(MemberError::LastVoter) => not_enough_started(),
        ErrorKind::Member(MemberError::QuorumAtRisk) => unhealthy(),
        _ => Status::internal(error.to_string()),
    }
}

/// Maps an error of a request that was not applied.
#[cold]
pub(crate) fn auth(error: AuthError) -> Status {
    match error {
        AuthError::LoginRequired | AuthError::UserNameEmpty => user_name_empty(),
        AuthError::InvalidLogin => invalid_token(),
        AuthError::WrongPassword => auth_failed(),
        AuthError::UnknownCertificateUser | AuthError::PermissionDenied(_) => permission_denied(),
        AuthError::RetryDenied => timed_out(),
        AuthError::NotEnabled => auth_not_enabled(),
        AuthError::RootUserMissing => root_user_missing(),
        AuthError::RootRoleMissing => root_role_missing(),
        AuthError::RootProtected | AuthError::InvalidRange => invalid_auth_management(),
        AuthError::UserExists => user_exists(),
        AuthError::UserNotFound => user_not_found(),
        AuthError::RoleNameEmpty => role_name_empty(),
        AuthError::RoleExists => role_exists(),
        AuthError::RoleNotFound => role_not_found(),
        AuthError::RoleNotGranted => role_not_granted(),
        AuthError::PermissionNotGranted => permission_not_granted(),
        AuthError::LimitReached(_) => Status::resource_exhausted(error.to_string()),
        _ => Status::internal(error.to_string()),
    }
}

/// Refuses a call whose handler has not started. This is the only error after which the Go client
/// retries a write on another endpoint, so any other use would apply a write twice.
#[cold]
pub(crate) fn not_started() -> Status {
    Status::unavailable("there is no connection available")
}

/// Ends a read or a stream on an isolated server. The Go client retries both.
#[cold]
pub(crate) fn isolated() -> Status {
    Status::unavailable("this member cannot reach a quorum of its cluster; retry on another member")
}

/// Whether the Go client logs in again after this error, and then retries even a write.
pub(crate) fn requests_login(status: &Status) -> bool {
    is_one_of(status, &[user_name_empty, invalid_token])
}

/// Rewords a temporary failure of a stream so that the client opens it again. The Go client ends
/// its watches after any code except Unavailable and Internal, and after the text of `no_leader`.
#[cold]
pub(crate) fn resumable(status: Status) -> Status {
    let is_temporary = status.code() == Code::DeadlineExceeded
        || is_one_of(&status, &[no_leader, not_leader, too_many_requests]);
    if is_temporary { retry(&status) } else { status }
}

pub(crate) fn retry(cause: &Status) -> Status {
    Status::unavailable(format!("{}; retry", cause.message().trim_start_matches("etcdserver: ")))
}

pub(crate) fn is_one_of(status: &Status, errors: &[fn() -> Status]) -> bool {
    errors.iter().any(|error| error().message() == status.message())
}

/// Whether the caller is not a user, or lacks a permission.
pub(crate) fn is_denial(status: &Status) -> bool {
    status.code() == Code::PermissionDenied || requests_login(status)
}

/// Maps the store's reason for not applying a command or not serving a read.
#[cold]
pub(crate) fn rejection(rejection: Rejection) -> Status {
    match rejection {
        Rejection::Compacted { .. } => compacted(),
        Rejection::Future { .. } => future_revision(),
        Rejection::NoSuchLease(_) => lease_not_found(),
        Rejection::NoLeaseToKeep => key_not_found(),
        Rejection::LeaseExists(_) => lease_exists(),
        Rejection::LevelTooLow => level_too_low(),
        Rejection::TooManyLeases => Status::resource_exhausted(rejection.to_string()),
        Rejection::TooManyKeysCompared => Status::resource_exhausted(format!(
            "the comparisons cover more than {NESTED_COMPARED_KEYS_MAX} keys ({COMPARED_KEYS_MAX} \
             below feature level 4); compare smaller ranges"
        )),
        Rejection::FenceFailed(_) => Status::failed_precondition(rejection.to_string()),
    }
}

/// Maps a refusal. One that concerns a session does not tell whether an earlier attempt was
/// applied, so the outcome is unknown.
#[cold]
pub(crate) fn refusal(refusal: Refusal) -> Status {
    match refusal {
        Refusal::Full { .. } => no_space(),
        _ => timed_out(),
    }
}

/// The cluster, as far as this server knows it, is below the feature level of etcd's API.
#[cold]
fn level_too_low() -> Status {
    Status::unavailable(
        "etcd's API needs feature level 3, which this server has not reached; start all members, \
         and if `kvctl status` shows older ones, upgrade them",
    )
}

/// Why a server is below that level. After its start, it learns the level from a leader.
#[cold]
pub(crate) fn below_level(state: &ServerState) -> Status {
    match state.has_leader {
        true => level_too_low(),
        // etcd's own `no leader` would end a watch.
        false => Status::unavailable(
            "there is no leader, because this server has not reached a quorum of the members; \
             `kvctl status` shows why",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_outcome_is_a_timeout_whatever_its_cause() {
        use ErrorKind::{NoLeader, NoSpace, NotLeader, Overloaded, ShuttingDown};
        let [anonymous, invalid] =
            [AuthError::LoginRequired, AuthError::InvalidLogin].map(ErrorKind::Auth);
        for kind in [NotLeader, NoLeader, Overloaded, ShuttingDown, NoSpace, anonymous, invalid] {
            let status = service(ServiceError::unknown(kind, "cause"));
            assert_eq!(status.code(), Code::Unavailable);
            assert_eq!(status.message(), "etcdserver: request timed out");
        }
    }
}
