//! The errors that describe the state of this server or of its cluster.

use raft::node::{Configuration, Member, ProgressState, RoleName};

use super::error::{ErrorKind, ServiceError};
use super::host::Host;
use super::request::Operation;
use crate::store::FeatureLevel;
use crate::store::command::Invalid;
use crate::wire::response::{ErrorReply, LeaderHint, ServerRole, ServerState};

pub(crate) fn role_of(role: RoleName) -> ServerRole {
    match role {
        RoleName::Follower => ServerRole::Follower,
        RoleName::PreCandidate => ServerRole::PreCandidate,
        RoleName::Candidate => ServerRole::Candidate,
        RoleName::Leader => ServerRole::Leader,
    }
}

pub(super) fn server_state(host: &impl Host) -> ServerState {
    match host.node() {
        Some(node) => ServerState { role: role_of(node.role()), term: node.term().0 },
        None => ServerState { role: ServerRole::Joining, term: 0 },
    }
}

/// This server cannot serve the request, but another one may.
#[cold]
pub(super) fn not_ready(host: &impl Host, message: impl Into<String>) -> ServiceError {
    ServiceError::not_applied(ErrorKind::NotReady, message).with_server(server_state(host))
}

/// Fails if this server's state may be wrong. See [`crate::comparison`].
#[inline]
pub(super) fn check_quarantine(host: &impl Host) -> Result<(), ServiceError> {
    match host.node().filter(|node| node.is_quarantined()) {
        Some(node) => Err(quarantined(host, node.me())),
        None => Ok(()),
    }
}

/// The same, if the operation depends on that state.
#[inline]
pub(super) fn check_quarantine_for(
    host: &impl Host,
    operation: &Operation,
) -> Result<(), ServiceError> {
    check_quarantine(host)
        .or_else(|error| if operation.is_refused_in_quarantine() { Err(error) } else { Ok(()) })
}

#[cold]
fn quarantined(host: &impl Host, me: Member) -> ServiceError {
    let message = format!(
        "{} serves no clients, because its data differs from that of other members; use another \
         server, and run `kvctl status`",
        me.id
    );
    not_ready(host, message)
}

/// Why a restored cluster does not serve clients yet, if that is so.
#[inline]
pub(crate) fn awaited_members(configuration: &Configuration) -> Option<String> {
    configuration.voters_required().map(|required| describe_awaited(configuration, required))
}

#[cold]
fn describe_awaited(configuration: &Configuration, required: u32) -> String {
    let reserved = configuration.reservations().iter().map(|it| it.address.as_str());
    let learners = configuration.learners().iter().map(|it| it.address.as_str());
    let missing: Vec<&str> = learners.chain(reserved).collect();
    format!(
        "this cluster was restored from a snapshot, and serves no clients until it has {required} \
         voters. Start the other servers with empty data directories; waiting for: {}. If one of \
         them already serves clients, keep its data, and empty the directory of this server. If \
         they all wait like this one, keep one restored directory and empty the others",
        missing.join(", ")
    )
}

#[cold]
pub(super) fn state_missing(host: &impl Host) -> ServiceError {
    not_ready(host, "this server has lost its state and is waiting for a snapshot from the leader")
}

/// The error for a request that would have to wait until a snapshot is installed.
pub(super) fn awaiting_snapshot(host: &impl Host) -> Option<ServiceError> {
    let replica = host.replica()?;
    if replica.machine().is_none() {
        return Some(state_missing(host));
    }
    let message = "this server is far behind and is downloading a snapshot; use another server";
    replica.receiving().map(|_| not_ready(host, message))
}

/// The term in which this server led, if it has known no other leader since.
fn own_term(host: &impl Host, hint: Option<&LeaderHint>) -> Option<u64> {
    let me = host.node()?.me().id;
    hint.filter(|hint| hint.id == me.as_str()).map(|hint| hint.term)
}

#[cold]
pub(super) fn not_leader(host: &impl Host) -> ServiceError {
    let (server, hint) = (server_state(host), host.leader_hint());
    let (message, leader) = match own_term(host, hint.as_ref()) {
        Some(term) => {
            let message = format!(
                "Sorry, I am not the leader. I led until term {term}, and have heard from no \
                 other leader since."
            );
            (message, None)
        }
        None => (ErrorReply::not_leader(server, hint.clone()).text, hint),
    };
    ServiceError::not_applied(ErrorKind::NotLeader, message).with_server(server).with_leader(leader)
}

#[cold]
pub(super) fn no_leader(host: &impl Host) -> ServiceError {
    let Some(node) = host.node() else {
        let message = "the cluster is not bootstrapped yet: start all of its servers";
        return not_ready(host, message);
    };
    let (server, hint) = (server_state(host), host.leader_hint());
    let (message, leader) = match own_term(host, hint.as_ref()) {
        Some(term) => (format!("no leader; {} led until term {term}", node.me().id), None),
        None => (ErrorReply::no_leader(server, hint.clone()).text, hint),
    };
    ServiceError::not_applied(ErrorKind::NoLeader, message).with_server(server).with_leader(leader)
}

/// Admission control refuses a write that has waited.
#[cold]
pub(super) fn not_admitted(host: &impl Host, reason: &str) -> ServiceError {
    if host.node().and_then(|node| node.leader()).is_none() {
        return no_leader(host);
    }
    let message = format!("the server is overloaded, and {reason}; retry later, or send less");
    ServiceError::not_applied(ErrorKind::Overloaded, message)
}

/// A write that may be applied has reached its deadline.
#[cold]
pub(super) fn outcome_unknown(host: &impl Host) -> ServiceError {
    let message = "the write was not committed in time; it may or may not be applied";
    ServiceError::unknown(ErrorKind::Timeout, message).with_server(server_state(host))
}

/// The request needs a feature level that the cluster has not reached.
#[cold]
pub(super) fn level_too_low(host: &impl Host, needed: FeatureLevel) -> ServiceError {
    let describe = |(member, level): (Member, Option<FeatureLevel>)| match level {
        Some(_) => format!("{} runs an older kvctl", member.id),
        None => format!("{} is unreachable and may run an older kvctl", member.id),
    };
    let mut causes: Vec<String> = Vec::new();
    if let Some(node) = host.node() {
        let holders = host.known_peers().holders_below(node, needed);
        let holders = Vec::from_iter(holders.map(|member| member.id.to_string())).join(", ");
        if !holders.is_empty() {
            let message = format!(
                "this request needs feature level {needed}, but the level is held by {holders}\n\
                 to release it, see `kvctl help upgrade`"
            );
            return ServiceError::not_applied(ErrorKind::Unsupported, message);
        }
        causes.extend(host.known_peers().members_below(node, needed).map(describe));
        if causes.is_empty() {
            let inactive = node.followers().filter(|it| it.state == ProgressState::Inactive);
            let inactive = inactive.filter(|it| node.configuration().contains(it.member));
            causes.extend(inactive.map(|it| describe((it.member, None))));
        }
    }
    if causes.is_empty() {
        let message =
            format!("the cluster has not reached feature level {needed}; see kvctl status");
        return ServiceError::not_applied(ErrorKind::Busy, message);
    }
    let message = ErrorReply::level_too_low(needed, &causes.join("; ")).text;
    ServiceError::not_applied(ErrorKind::Unsupported, message)
}

/// A key or a value exceeds the limit of the older releases that some members may still run.
#[cold]
pub(super) fn size_needs_level(invalid: &Invalid, level: FeatureLevel) -> ServiceError {
    let message = format!(
        "{invalid}\nlarger ones need feature level {level}: upgrade the members that `kvctl \
         status` lists, or release their hold"
    );
    ServiceError::not_applied(ErrorKind::TooLarge, message)
}
