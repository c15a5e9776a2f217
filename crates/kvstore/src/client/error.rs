//! How a call can fail. The one question that matters to a caller, whether something can have
//! happened, is answered by every variant.

use super::cause::{Cause, TlsProblem};
use super::endpoint::Endpoint;
use super::session::RequestId;
use crate::store::Refusal;
use crate::store::auth::AuthError;
use crate::wire::response::ServerRole;
use crate::wire::{DecodeError, ErrorCode, LeaderHint};
use std::fmt;
use std::time::Duration;

/// The error of a call. Each variant states whether the call can have had an effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClientError {
    /// A server refused the request. It had no effect.
    #[error("{text}")]
    Refused {
        /// The error code.
        code: ErrorCode,
        /// The error message.
        text: String,
        /// The server that refused.
        server: String,
        /// The last leader known to that server.
        leader: Option<LeaderHint>,
    },
    /// The state machine refused the write. It had no effect.
    #[error("{0}")]
    StoreRefused(Refusal),
    /// Servers responded, but no leader was found before the timeout. The call had no effect.
    /// `Cluster::why_no_leader` returns the reported reasons.
    #[error("{}", no_leader(.servers, *.needed))]
    NoLeader {
        /// The state of each voter, or of each known server if none reported the membership.
        servers: Vec<ServerReport>,
        /// The quorum size.
        needed: u32,
    },
    /// No server could be reached. Nothing was sent.
    #[error("cannot reach any server{}", list(.servers))]
    Unreachable {
        /// The state of each server.
        servers: Vec<ServerReport>,
    },
    /// Every reachable server rejected the connection. Nothing was sent.
    #[error("every reachable server rejected the connection{}", list(.servers))]
    Unwelcome {
        /// The state of each server.
        servers: Vec<ServerReport>,
    },
    /// A write was sent, but no response arrived. It may have been applied, or may be applied
    /// later. A retry with its request ID is applied at most once.
    #[error(
        "outcome unknown: {}{why}; retry with request ID {request} to apply it at most once",
        sent(.sent_to)
    )]
    Unknown {
        /// The ID of the write.
        request: RequestId,
        /// The servers that may have received the write in this call; empty if only an earlier call
        /// sent it.
        sent_to: Vec<String>,
        /// Why no response arrived.
        why: String,
    },
    /// A membership change was sent, but no response arrived. It may have been applied, or may be
    /// applied later. Check the member list before retrying.
    #[error("outcome unknown: {}{why}; check the member list before retrying", sent(.sent_to))]
    InDoubt {
        /// The servers that may have received the request.
        sent_to: Vec<String>,
        /// Why no response arrived.
        why: String,
    },
    /// A read timed out. Reads have no effect.
    #[error("no response from {server} within {} ms: {why}", .timeout.as_millis())]
    ReadTimeout {
        /// The last server that was tried.
        server: String,
        /// The timeout of the call.
        timeout: Duration,
        /// Why no response arrived, if known.
        why: String,
    },
    /// The request exceeds the maximum frame size. Nothing was sent.
    #[error("the request is too large: {bytes} bytes, limit {bytes_max}")]
    TooLarge {
        /// The size of the request.
        bytes: u64,
        /// The maximum size.
        bytes_max: u64,
    },
    /// The arguments of the call or the options of the client are invalid. The call had no effect.
    #[error("{0}")]
    Invalid(String),
}

impl ClientError {
    /// Returns `true` if the call certainly had no effect and will have none.
    pub fn is_definite(&self) -> bool {
        !matches!(self, ClientError::Unknown { .. } | ClientError::InDoubt { .. })
    }

    /// The server has not accepted the user, or has denied the request.
    pub(super) fn denied(server: String, error: AuthError) -> ClientError {
        let (code, text) = (ErrorCode::Auth(error), error.to_string());
        ClientError::Refused { code, text, server, leader: None }
    }

    /// The state of each server, if the error lists it.
    pub(crate) fn servers(&self) -> &[ServerReport] {
        match self {
            ClientError::NoLeader { servers, .. }
            | ClientError::Unreachable { servers }
            | ClientError::Unwelcome { servers } => servers,
            _ => &[],
        }
    }

    /// Returns `Unwelcome` if any of the servers rejected the client, and `Unreachable` otherwise.
    pub fn without_server(servers: Vec<ServerReport>) -> ClientError {
        let refused =
            |report: &ServerReport| matches!(report.condition, ServerCondition::Refused(_));
        match servers.iter().any(refused) {
            true => ClientError::Unwelcome { servers },
            false => ClientError::Unreachable { servers },
        }
    }
}

/// The state of one server, as reported in an error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerReport {
    /// The server.
    pub endpoint: Endpoint,
    /// Its state.
    pub condition: ServerCondition,
}

/// The result of contacting a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServerCondition {
    /// The server responded.
    Ok {
        /// Its role.
        role: ServerRole,
        /// Its term.
        term: u64,
    },
    /// The server could not be reached. Nothing was sent.
    Failed(Cause),
    /// The connection attempt timed out. Nothing was sent.
    TimedOut(Duration),
    /// The server rejected the connection or the request. The request had no effect.
    Refused(Cause),
    /// The request was sent, but the response was missing or malformed.
    Unanswered(Cause),
}

impl ServerCondition {
    /// Whether the server runs, but TLS, the login or the authorization failed.
    #[doc(hidden)]
    #[must_use]
    pub fn is_access_failure(&self) -> bool {
        matches!(self, ServerCondition::Refused(Cause::Tls(..) | Cause::Access(_)))
    }

    /// A stable name for the cause.
    #[doc(hidden)]
    #[must_use]
    pub fn cause(&self) -> &'static str {
        match self {
            ServerCondition::Ok { .. } => "ok",
            _ if self.is_timeout() => "timeout",
            ServerCondition::Refused(Cause::Tls(..)) => "tls",
            ServerCondition::Refused(Cause::Access(_)) => "access_denied",
            ServerCondition::Refused(_) => "rejected",
            ServerCondition::Failed(Cause::ConnectionRefused) => "connection_refused",
            ServerCondition::Failed(Cause::NameLookup(_)) => "name_lookup",
            _ => "other",
        }
    }

    /// Whether the server did not accept the connection or did not respond in time.
    #[must_use]
    pub fn is_timeout(&self) -> bool {
        matches!(self, Self::TimedOut(_) | Self::Unanswered(Cause::TimedOut(_)))
    }

    /// The error, if the server has not accepted the user or has denied the request.
    #[must_use]
    pub fn access_error(&self) -> Option<AuthError> {
        let ServerCondition::Refused(Cause::Access(error)) = self else { return None };
        Some(*error)
    }

    /// The problem and its description, if TLS failed with this server.
    #[must_use]
    pub fn tls_failure(&self) -> Option<(TlsProblem, &str)> {
        let ServerCondition::Refused(Cause::Tls(problem, text)) = self else { return None };
        Some((*problem, text))
    }

    /// It was asked and did not answer within this time.
    pub(super) fn silent_for(time: Duration) -> ServerCondition {
        ServerCondition::Unanswered(Cause::TimedOut(time))
    }

    /// Its response could not be decoded.
    pub(super) fn malformed(error: DecodeError) -> ServerCondition {
        ServerCondition::Unanswered(Cause::Other(format!("sent a malformed response: {error}")))
    }
}

impl fmt::Display for ServerCondition {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ServerCondition::Ok { role, term } => write!(formatter, "ok, {role}, term {term}"),
            ServerCondition::Failed(why)
            | ServerCondition::Refused(why)
            | ServerCondition::Unanswered(why) => why.fmt(formatter),
            ServerCondition::TimedOut(after) => Cause::TimedOut(*after).fmt(formatter),
        }
    }
}

impl fmt::Display for ServerReport {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(id) = &self.endpoint.id {
            write!(formatter, "{id} ")?;
        }
        write!(formatter, "{}  {}", self.endpoint.address, self.condition)
    }
}

fn sent(to: &[String]) -> String {
    if to.is_empty() { String::new() } else { format!("sent to {}, ", to.join(", ")) }
}

fn no_leader(servers: &[ServerReport], needed: u32) -> String {
    let role = |server: &ServerReport| match &server.condition {
        ServerCondition::Ok { role, .. } => Some(*role),
        _ => None,
    };
    let roles: Vec<ServerRole> = servers.iter().filter_map(role).collect();
    let reachable = roles.len();
    if roles.contains(&ServerRole::Leader) {
        return format!("the leader was not reached before the timeout{}", list(servers));
    }
    // One that does not take part in the cluster is no help in electing a leader.
    let joining = match roles.iter().filter(|role| **role == ServerRole::Joining).count() {
        0 => String::new(),
        joining => format!(" ({joining} of them waiting to join the cluster)"),
    };
    let of = servers.len();
    let list = list(servers);
    if reachable > 0 && roles.iter().all(|role| *role == ServerRole::Joining) {
        return format!(
            "no leader: {reachable} of {of} servers reachable, but none has joined a cluster yet; \
             run `kvctl status` to see what they are waiting for{list}"
        );
    }
    let wanting = match reachable < needed as usize {
        true => format!("{needed} needed"),
        false => "but none was elected".to_owned(),
    };
    format!("no leader: {reachable} of {of} servers reachable{joining}, {wanting}{list}")
}

fn list(servers: &[ServerReport]) -> String {
    servers.iter().map(|server| format!("\n  {server}")).collect()
}
