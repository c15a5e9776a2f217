//! What each operation needs, and when the service checks it.
//!
//! A read is checked against the state that it returns. A command is checked by the store when it
//! is applied. A membership change or a leadership transfer is checked before it starts, against a
//! state that includes every acknowledged change of permissions.

use bytes::Bytes;
use raft::node::Node;

use super::error::{ErrorKind, ServiceError};
use super::host::Host;
use super::proposal::Proposal;
use super::refusal;
use super::request::{Admin, Inspection, Operation, Request, Scope};
use super::response::Report;
use super::stage::{Hold, Stage};
use crate::leader::maintenance::has_applied_own_term;
use crate::store::auth::{Caller, Envelope, Need};
use crate::store::command::CommandLimits;
use crate::store::{FeatureLevel, Keys};
use crate::wire::lease::LeaseSubject;
use crate::wire::request::Consistency;

/// What a session and an envelope without keys may add to the largest command. A frame has room
/// for this.
const ENVELOPE_BYTES_MAX: usize = 1024;

impl Operation {
    /// What the service checks. There is no wildcard arm, so a new operation needs a rule.
    fn need(&self) -> Need<'_> {
        match self {
            Operation::Read { scope, .. } => match scope {
                Scope::Public => Need::Nothing,
                Scope::AnyUser => Need::AnyUser,
                Scope::Root => Need::Root,
                Scope::Keys(keys) => Need::Read(keys),
                Scope::User(name) => Need::ShowUser(name),
                Scope::Role(name) => Need::ShowRole(name),
            },
            Operation::WaitForRevision(_) => Need::Root,
            // This only keeps clients that are not users from filling the log.
            Operation::Propose(_) => Need::AnyUser,
            Operation::Lease(subject) => match **subject {
                LeaseSubject::KeepAlive(id) => Need::RenewLease(id),
                LeaseSubject::Show(..) if subject.is_without_keys() => Need::AnyUser,
                LeaseSubject::Show(id, _) => Need::ListLeaseKeys(id),
                LeaseSubject::List(after) => Need::ListLeases(after),
            },
            Operation::Admin(admin) => match **admin {
                Admin::Inspect(
                    Inspection::Status
                    | Inspection::Features
                    | Inspection::Certificates
                    | Inspection::Details
                    | Inspection::Overview(_),
                )
                | Admin::Cluster(_) => Need::AnyUser,
                Admin::Inspect(
                    Inspection::Log { .. }
                    | Inspection::Feed { .. }
                    | Inspection::Metrics
                    | Inspection::Activity(_),
                )
                | Admin::Snapshot(_)
                | Admin::Purge
                | Admin::Credentials
                | Admin::ChangeMembers(_)
                | Admin::ChangeByNumber(_)
                | Admin::TransferLeadership(_) => Need::Root,
            },
        }
    }

    /// Whether it shows entries of this server's log.
    pub(super) fn shows_log(&self) -> bool {
        let Operation::Admin(admin) = self else { return false };
        matches!(**admin, Admin::Inspect(Inspection::Log { .. }))
    }

    /// Makes a stale read linearizable. Returns false if it is no stale read.
    pub(super) fn require_freshness(&mut self) -> bool {
        let consistency = match self {
            Operation::Read { consistency, .. } => consistency,
            Operation::Admin(admin) => match &mut **admin {
                Admin::Snapshot(consistency) | Admin::Cluster(consistency) => consistency,
                _ => return false,
            },
            _ => return false,
        };
        std::mem::replace(consistency, Consistency::Linearizable) == Consistency::Stale
    }
}

/// Checks a request against what this server has applied.
#[inline]
pub(super) fn check(host: &impl Host, request: &Request) -> Result<(), ServiceError> {
    match host.store() {
        Some(store) if !store.auth().is_enabled() => Ok(()),
        Some(store) => Ok(store.authorize(&request.caller, request.operation.need()).map(drop)?),
        // Without a store the users are unknown. An operator needs the status to find out why, and
        // a server without a replica has no data.
        None => match request.operation.need() {
            Need::Nothing | Need::AnyUser => Ok(()),
            _ if host.replica().is_none() || request.caller == Caller::Server => Ok(()),
            _ => Err(refusal::state_missing(host)),
        },
    }
}

/// Removes the keys that the caller may not read from a report.
pub(super) fn hide_keys(host: &impl Host, caller: &Caller, report: &mut Report) {
    let Report::Details(details) = report else { return };
    let may_read = |key: &Bytes| {
        let keys = [Keys::Key(key.clone())];
        host.store().is_some_and(|store| store.authorize(caller, Need::Read(&keys)).is_ok())
    };
    details.retain_damaged_keys(may_read);
}

/// Whether a server has applied everything that it knows to be committed, in its current term. On
/// a leader, that includes every acknowledged write.
pub(super) fn is_current(node: &Node) -> bool {
    has_applied_own_term(node) && node.applied() >= node.commit()
}

/// Has a write confirmed like a linearizable read if this server's state may be too old to decide
/// on it. The write is then authorized in `serve.rs`.
#[inline]
pub(super) fn check_confirmed(host: &impl Host, request: &Request) -> Result<(), Hold> {
    let is_command = matches!(request.operation, Operation::Propose(_));
    let may_start =
        || request.operation.numbered_change().is_none() && host.node().is_some_and(is_current);
    match check(host, request).is_ok() && (is_command || may_start()) {
        true => Ok(()),
        false => Err(Hold::Wait(Stage::Confirming)),
    }
}

/// Whether a session has the result of an earlier attempt of this request.
pub(super) fn is_retry(host: &impl Host, request: &Request) -> bool {
    let Operation::Propose(proposal) = &request.operation else { return false };
    let tag = proposal.decode().and_then(|command| command.session);
    tag.zip(host.store()).is_some_and(|(tag, store)| store.has_reply(&tag))
}

/// Whether a keep-alive may change its timer before it is confirmed.
pub(super) fn may_renew_early(host: &impl Host, request: &Request) -> bool {
    // Auth cannot be enabled without a user.
    let has_users = host.store().is_some_and(|store| store.auth().users().next().is_some());
    !has_users || host.node().is_some_and(is_current) && check(host, request).is_ok()
}

/// The log entry for a proposal.
#[inline]
pub(super) fn entry_for(
    host: &impl Host,
    caller: &Caller,
    proposal: &mut Proposal,
    is_forwarded: bool,
) -> Result<Bytes, ServiceError> {
    // Below this level, auth cannot be enabled.
    if *caller == Caller::Anonymous && !is_forwarded || host.level() < FeatureLevel::ETCD {
        return Ok(proposal.assemble(None));
    }
    let envelope =
        Envelope { caller: caller.clone(), is_forwarded, reads: proposal.reads().into() };
    let entry = proposal.assemble(Some(&envelope));
    let bytes_max = CommandLimits::default().command_bytes_max as usize + ENVELOPE_BYTES_MAX;
    if entry.len() > bytes_max {
        let message = format!("the request is too large: {} bytes, limit {bytes_max}", entry.len());
        return Err(ServiceError::not_applied(ErrorKind::TooLarge, message));
    }
    Ok(entry)
}
