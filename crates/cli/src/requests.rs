//! How commands ask the cluster, and what an error of the client library becomes on the command
//! line: an exit code, the words, and what to do next.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::time::Instant;

use bytes::Bytes;
use kvstore::client::{ClientError, ClusterStatus, ServerCondition, ServerReport};
use kvstore::wire::response::{LogEntries, ServerRole, StatusReport};
use kvstore::{
    AtRevision, AuthError, Error, ErrorKind, KeyValue, List, ListStream, Page, Revision,
};

use crate::context::{CommandContext, ServerAddress};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::visible_short;
use crate::quote::quoted;

/// Which keys a command is about.
#[derive(Clone, Debug)]
pub(crate) enum Selection {
    /// One.
    Key(Bytes),
    /// All that begin with this.
    Prefix(Bytes),
    /// The rest of an earlier list.
    Cursor,
    /// Those between two keys, or keys of the past.
    Other,
}

impl CommandContext {
    /// Reads one key, and says at which revision.
    pub(crate) async fn get(
        &self,
        key: &Bytes,
        at: Option<Revision>,
        is_stale: bool,
    ) -> Result<AtRevision<Option<KeyValue>>, Failure> {
        let start = Instant::now();
        let get = self.client().get(key);
        let get = if is_stale { get.stale() } else { get };
        let (get, selection) = match at {
            Some(revision) => (get.at_revision(revision), Selection::Other),
            None => (get, Selection::Key(key.clone())),
        };
        let read = get.with_revision().await;
        let read = read.map_err(|error| self.read_failed(&selection, error))?;
        self.trace(read.revision, start);
        Ok(read)
    }

    /// Begins to read many keys.
    pub(crate) async fn stream(
        &self,
        selection: &Selection,
        list: List,
    ) -> Result<ListStream, Failure> {
        list.stream().await.map_err(|error| self.read_failed(selection, error))
    }

    /// Reads many keys and keeps them all.
    pub(crate) async fn page(&self, selection: &Selection, list: List) -> Result<Page, Failure> {
        let start = Instant::now();
        let found = list.await.map_err(|error| self.read_failed(selection, error))?;
        self.trace(found.revision, start);
        Ok(found)
    }

    /// Counts keys, and says at which revision.
    pub(crate) async fn count(
        &self,
        selection: &Selection,
        list: List,
    ) -> Result<AtRevision<u64>, Failure> {
        let start = Instant::now();
        let counted = list.count().with_revision().await;
        let counted = counted.map_err(|error| self.read_failed(selection, error))?;
        self.trace(counted.revision, start);
        Ok(counted)
    }

    /// A failed read, with a way to read all the same if a leader or the history is missing.
    pub(crate) fn read_failed(&self, selection: &Selection, error: Error) -> Failure {
        let may_read_stale = may_read_stale(&error);
        let (oldest, failure) = (error.oldest_revision(), Failure::from(error));
        if let Some(oldest) = oldest {
            let next = match selection {
                Selection::Cursor => "restart the listing without --cursor".to_owned(),
                _ => format!("retry with --rev {oldest} or later, or without --rev"),
            };
            let more = "for history retention, see: kvctl help history";
            return failure.field("oldest_revision", oldest.0).hint(next).detail(more);
        }
        if !may_read_stale {
            return failure;
        }
        let command = self.stale_read(selection);
        failure.verbatim(format!("hint: a stale read may still work: {command}"))
    }

    /// The command that reads these keys without a leader.
    fn stale_read(&self, selection: &Selection) -> String {
        match selection {
            Selection::Key(key) => self.invocation().command("get", &["--stale"], &[key]),
            Selection::Prefix(prefix) => {
                let prefix = format!("--prefix={}", quoted(OsStr::from_bytes(prefix)));
                self.invocation().command("get", &[&prefix, "--stale"], &[])
            }
            Selection::Cursor | Selection::Other => "the same command with --stale".to_owned(),
        }
    }

    /// Up to `limit` keys with a prefix, as any server has them.
    pub(crate) async fn keys_beginning_with(
        &self,
        prefix: &str,
        limit: u64,
    ) -> Result<Vec<Bytes>, Error> {
        let found = self.client().list(prefix).keys_only().limit(limit).stale().await?;
        Ok(found.into_iter().map(|entry| entry.key).collect())
    }

    /// Changes these keys. A condition that does not hold is a failure.
    pub(crate) async fn write<T>(
        &self,
        selection: &Selection,
        call: impl IntoFuture<Output = Result<T, Error>>,
        revision_of: impl Fn(&T) -> Revision,
    ) -> Result<T, Failure> {
        let start = Instant::now();
        let written = call.await.map_err(|error| match error.kind() {
            ErrorKind::NoLeader if !may_read_stale(&error) => {
                Failure::from(error).detail("nothing was written")
            }
            ErrorKind::NoLeader => {
                let read = self.stale_read(selection);
                Failure::from(error)
                    .detail("nothing was written")
                    .verbatim(format!("hint: a stale read may still work: {read}"))
            }
            ErrorKind::ConditionFailed => condition_failed(selection, error),
            _ => Failure::from(error),
        })?;
        self.trace(revision_of(&written), start);
        Ok(written)
    }

    /// What one server says of itself, or why it cannot be asked.
    pub(crate) async fn status_of(&self, server: &ServerAddress) -> Result<StatusReport, String> {
        let status = self.client().cluster().status_of(server).await;
        status.map_err(|condition| condition.to_string())
    }

    /// A part of one server's log.
    pub(crate) async fn log_of(
        &self,
        server: &ServerAddress,
        from: u64,
        limit: u32,
    ) -> Result<LogEntries, Failure> {
        let log = self.client().cluster().log_of(server, from, limit).await;
        log.map_err(|condition| match condition {
            condition if condition.is_access_failure() => {
                let report = ServerReport { endpoint: server.clone(), condition };
                ClientError::without_server(vec![report]).into()
            }
            ServerCondition::Refused(why) => {
                Failure::new(Exit::Refused, format!("{server} rejected the request: {why}"))
            }
            ServerCondition::Unanswered(why) => {
                Failure::new(Exit::TimedOut, format!("no response from {server}: {why}"))
            }
            condition => {
                Failure::new(Exit::Unreachable, format!("cannot reach {server}: {condition}"))
            }
        })
    }
}

/// Fails if this client's login or certificates are the reason why it sees no leader. A failure of
/// TLS with only some servers is a problem of those servers.
pub(crate) fn check_access(status: &ClusterStatus) -> Result<(), Failure> {
    let is_alone = status.reports().next().is_none();
    let is_own_fault =
        |it: &ServerCondition| it.is_access_failure() && (is_alone || it.access_error().is_some());
    let mut failures = status.servers.iter().filter_map(|it| it.report.as_ref().err());
    match status.leader().is_none() && failures.any(is_own_fault) {
        true => Err(status.without_answer().into()),
        false => Ok(()),
    }
}

/// Whether there is no leader, but a server may have data. A server that is still joining a cluster
/// rejects stale reads.
fn may_read_stale(error: &Error) -> bool {
    let role = |server: &ServerReport| match server.condition {
        ServerCondition::Ok { role, .. } => Some(role),
        _ => None,
    };
    let mut roles = error.servers().iter().filter_map(role).peekable();
    let all_are_joining = roles.peek().is_some() && roles.all(|it| it == ServerRole::Joining);
    // An error without that list is the refusal of a leader, which refuses stale reads too.
    error.kind() == ErrorKind::NoLeader && !all_are_joining && !error.servers().is_empty()
}

fn condition_failed(selection: &Selection, error: Error) -> Failure {
    let (Selection::Key(key) | Selection::Prefix(key)) = selection else { return error.into() };
    let key = visible_short(key);
    let now = match error.found_revision() {
        Some(revision) => format!("{key} was last changed at revision {revision}"),
        None => format!("there is no key `{key}`"),
    };
    Failure::new(Exit::ConditionFailed, format!("condition failed: {now}"))
        .detail("nothing was written")
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        let exit = match error.kind() {
            ErrorKind::Usage => Exit::Usage,
            ErrorKind::Unreachable => Exit::Unreachable,
            ErrorKind::ConditionFailed => Exit::ConditionFailed,
            ErrorKind::Refused => Exit::Refused,
            ErrorKind::NoLeader => Exit::NoLeader,
            ErrorKind::Unknown => Exit::Unknown,
            ErrorKind::TimedOut => Exit::TimedOut,
            ErrorKind::Compacted => Exit::Compacted,
            ErrorKind::LeaseLost => Exit::LeaseLost,
            ErrorKind::Unauthenticated => Exit::Unauthenticated,
            ErrorKind::PermissionDenied => Exit::PermissionDenied,
            _ => Exit::Unexpected,
        };
        let failure = Failure::new(exit, error.to_string());
        let failure = error.details().iter().fold(failure, Failure::detail);
        let failure =
            error.auth_error().and_then(auth_hint).into_iter().fold(failure, Failure::hint);
        match error.request_id() {
            // The line that repeats it safely is added where the line is known that asked for it.
            Some(request) => failure.request(request.to_string()),
            None => failure,
        }
    }
}

/// What to do about a failed login or a denied request.
fn auth_hint(error: AuthError) -> Option<&'static str> {
    Some(match error {
        AuthError::LoginRequired => "add --user NAME, or --cert and --key; see: kvctl help auth",
        AuthError::WrongPassword => "for a lost root password, see: kvctl help auth reset-root",
        AuthError::UnknownCertificateUser => {
            "log in with --user, or add the common name as a user; see: kvctl help user add"
        }
        AuthError::PermissionDenied(_) => {
            "for the permission of each request, see: kvctl help auth"
        }
        _ => return None,
    })
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Failure {
        Error::from(error).into()
    }
}

#[cfg(test)]
mod tests {
    use kvstore::client::{ClientError, RequestId};
    use kvstore::wire::ErrorCode;

    use super::Failure;
    use crate::exit::Exit;

    fn request() -> RequestId {
        "00000000000000ff2a:17".parse().unwrap()
    }

    #[test]
    fn every_error_of_the_client_has_its_exit_code() {
        let timeout = std::time::Duration::from_secs(1);
        let text = "Sorry, I am not the leader.".to_owned();
        let code = ErrorCode::NotLeader;
        let cases = [
            (
                ClientError::Refused { code, text, server: "s1".to_owned(), leader: None },
                Exit::Refused,
            ),
            (ClientError::TooLarge { bytes: 2, bytes_max: 1 }, Exit::Refused),
            (ClientError::NoLeader { servers: Vec::new(), needed: 2 }, Exit::NoLeader),
            (ClientError::Unreachable { servers: Vec::new() }, Exit::Unreachable),
            (ClientError::Unwelcome { servers: Vec::new() }, Exit::Refused),
            (
                ClientError::Unknown {
                    request: request(),
                    sent_to: Vec::new(),
                    why: String::new(),
                },
                Exit::Unknown,
            ),
            (
                ClientError::ReadTimeout { server: "s1".to_owned(), timeout, why: String::new() },
                Exit::TimedOut,
            ),
            (ClientError::Invalid(String::new()), Exit::Usage),
        ];
        for (error, exit) in cases {
            assert_eq!(Failure::from(error.clone()).exit(), exit, "{error:?}");
        }
    }

    #[test]
    fn an_unknown_outcome_names_the_servers_the_reason_and_the_request() {
        let failure = Failure::from(ClientError::Unknown {
            request: request(),
            sent_to: vec!["s1".to_owned(), "s2".to_owned()],
            why: "connection lost before the answer".to_owned(),
        });
        let expected = "outcome unknown: sent to s1, s2, connection lost before the answer";
        assert_eq!(failure.to_string(), expected);
        assert_eq!(failure.json()["error"]["request"], "00000000000000ff2a:17");
    }
}
