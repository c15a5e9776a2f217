//! Admits a request, and passes it to the replica, to a wait or to the forwarder.

use std::time::Duration;

use raft::driver::Input;
use raft::node::{ReadId, RoleName};
use raft::replica::Token;

use super::error::{ErrorKind, ServiceError};
use super::forward::leader::respond_to_member;
use super::host::Host;
use super::lease::Served;
use super::prefix_quota::has_prefix_quotas;
use super::request::{Access, Admin, Operation, Request, Requester, Routing};
use super::response::ResponseBody;
use super::state::Service;
use super::table::{Origin, PENDING_BYTES_MAX, Pending};
use super::{admin, alarm, authorize, compared_values, lease, members, refusal};
use crate::leader::maintenance::has_applied_own_term;
use crate::store::FeatureLevel;
use crate::store::auth::{AuthError, Caller};
use crate::store::compression::Compressor;

const CATCHING_UP: &str =
    "this server is still catching up after its start; retry, or use another server";

/// What happens next to a request.
enum Step {
    /// The replica must confirm or replicate it.
    Replicate,
    /// It is a write that is authorized only after the replica has confirmed it like a read.
    Confirm,
    /// It is a write whose compared values must be loaded first.
    CheckValues,
    /// It is served from what this server has applied.
    ServeLocally,
    WaitForLeader,
}

/// Where a write stands among those that wait for the quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Queueing {
    First,
    Last,
}

impl<R: Requester> Service<R> {
    /// Submits a request. `now` must have been read after the request arrived: a lease is renewed
    /// from that time on.
    #[inline]
    pub fn submit(&mut self, host: &mut impl Host, now: Duration, requester: R, request: Request) {
        match request.operation {
            Operation::Propose(_) => self.submit_write(host, now, requester, request),
            _ => self.start(host, now, requester, request),
        }
    }

    /// Starts a request that need not wait for admission, or no longer.
    #[inline(always)]
    pub(super) fn start(
        &mut self,
        host: &mut impl Host,
        now: Duration,
        requester: R,
        mut request: Request,
    ) {
        let is_forwardable = match request.operation {
            Operation::Propose(_) | Operation::Lease(_) => true,
            Operation::Read { .. } | Operation::WaitForRevision(_) => false,
            Operation::Admin(_) => {
                members::recognize_reservation(host, &mut request.operation);
                request.operation.numbered_change().is_some()
            }
        };
        if request.routing == Routing::Forward && is_forwardable {
            return self.begin_forwarding(host, requester, request);
        }
        self.admit(host, now, Origin::Local(requester), request);
    }

    #[inline(always)]
    pub(super) fn admit(
        &mut self,
        host: &mut impl Host,
        now: Duration,
        origin: Origin<R>,
        request: Request,
    ) {
        if let Operation::Lease(subject) = &request.operation
            && authorize::may_renew_early(host, &request)
        {
            lease::renew_on_arrival(host, subject, now);
        }
        let bytes = request.operation.bytes();
        // An operator must be able to inspect an overloaded server, and a front end needs views to
        // finish the requests that it holds. Waits for a revision have a limit of their own.
        if let Err(error) = self.check_memory(bytes)
            && request.operation.access() != Access::Local
        {
            return self.respond_to(host, now, origin, Err(error));
        }
        let is_admitted =
            matches!((&origin, &request.operation), (Origin::Local(_), Operation::Propose(_)));
        let pending = Pending { origin, request, arrived: now, bytes, is_admitted, reserved: 0 };
        let key = self.table.insert(pending);
        self.dispatch(host, now, key);
    }

    pub(super) fn check_memory(&self, bytes: u64) -> Result<(), ServiceError> {
        match self.bytes() + bytes > PENDING_BYTES_MAX {
            true => Err(ServiceError::overloaded(self.bytes(), PENDING_BYTES_MAX)),
            false => Ok(()),
        }
    }

    /// Whether this server accepts new requests.
    pub(super) fn check_serving(&self, host: &impl Host) -> Result<(), ServiceError> {
        if self.is_stopping {
            return Err(ServiceError::shutting_down());
        }
        let awaited = || refusal::awaited_members(host.node()?.configuration());
        host.unavailable_reason()
            .or_else(awaited)
            .map_or(Ok(()), |reason| Err(refusal::not_ready(host, reason)))
    }

    /// Starts a request that is in the table, or starts it again after an attempt that had no
    /// effect.
    pub(super) fn dispatch(&mut self, host: &mut impl Host, now: Duration, key: usize) {
        self.dispatch_as(host, now, key, Queueing::Last);
    }

    pub(super) fn dispatch_as(
        &mut self,
        host: &mut impl Host,
        now: Duration,
        key: usize,
        queueing: Queueing,
    ) {
        let Some(pending) = self.table.get(key) else { return };
        if pending.is_abandoned() {
            return drop(self.table.remove(key));
        }
        let input = match self.next_step(host, &pending.request) {
            Ok(Step::Replicate) => alarm::admit(host, &pending.request.operation)
                .and_then(|()| input_for(host, pending, key, &mut self.compressor)),
            Ok(Step::Confirm) => return host.push(Input::Read(ReadId(key as u64))),
            Ok(Step::CheckValues) => return self.check_values(host, key),
            Ok(Step::ServeLocally) => return self.serve_read(host, now, key),
            Ok(Step::WaitForLeader) => return self.wait_for_leader(host, key),
            Err(error) => Err(error),
        };
        let admitted = input.and_then(|input| {
            if has_prefix_quotas(host) {
                self.reserve_prefixes(host, key)?;
            }
            Ok(self.reserve_quota(host, key, queueing)?.then_some(input))
        });
        match admitted {
            Ok(Some(input)) => host.push(input),
            Ok(None) => {}
            Err(error) => self.respond(host, now, key, Err(error)),
        }
    }

    fn next_step(&self, host: &impl Host, request: &Request) -> Result<Step, ServiceError> {
        let access = request.operation.access();
        if access == Access::Local {
            if request.operation.shows_log() && self.catch_up.is_behind_leader(host) {
                return Err(refusal::not_ready(host, CATCHING_UP));
            }
            return Ok(Step::ServeLocally);
        }
        self.check_serving(host)?;
        let Some(node) = host.node() else { return Ok(Step::WaitForLeader) };
        let needs_leader = matches!(access, Access::Write | Access::LeaderRead);
        let (is_leader, has_leader) = (node.role() == RoleName::Leader, node.leader().is_some());
        if needs_leader && has_leader && !is_leader {
            return Err(refusal::not_leader(host));
        }
        refusal::check_quarantine_for(host, &request.operation)?;
        if access == Access::StaleRead {
            return self.check_stale_read(host).map(|()| Step::ServeLocally);
        }
        if access == Access::LinearizableRead
            && let Some(error) = refusal::awaiting_snapshot(host)
        {
            return Err(error);
        }
        if !is_leader {
            if request.routing == Routing::LeaderOnly {
                return Err(refusal::not_leader(host));
            }
            if !has_leader {
                return Ok(Step::WaitForLeader);
            }
        }
        if needs_leader && host.level() < FeatureLevel::SUPPORTED {
            // A new leader first learns the level, and in a new cluster raises it before any write.
            if !has_applied_own_term(node) {
                return Ok(Step::WaitForLeader);
            }
            if request.operation.level() > host.level() {
                return Err(refusal::level_too_low(host, request.operation.level()));
            }
            if let Operation::Propose(proposal) = &request.operation
                && let Err((invalid, level)) = proposal.check_old_limits(host.level())
            {
                return Err(refusal::size_needs_level(&invalid, level));
            }
        }
        // The entries of earlier leaders have no reservations, so they must be applied first.
        let has_quota = || host.quota().is_some() || has_prefix_quotas(host);
        if access == Access::Write && has_quota() && !has_applied_own_term(node) {
            return Ok(Step::WaitForLeader);
        }
        if access == Access::Write && authorize::needs_confirmation(host, request) {
            return Ok(Step::Confirm);
        }
        if compared_values::needs_check(host, request) {
            // An earlier leader may have proposed it, in which case it must not be refused.
            return Ok(if has_applied_own_term(node) {
                Step::CheckValues
            } else {
                Step::WaitForLeader
            });
        }
        Ok(Step::Replicate)
    }

    fn check_stale_read(&self, host: &impl Host) -> Result<(), ServiceError> {
        let message = match host.unconfirmed_through() {
            Some(last) => format!(
                "this server has log entries up to {last} but has not learned since its restart \
                 which of them are committed; a stale read could miss them all"
            ),
            None if self.catch_up.is_replaying(host) || self.catch_up.is_behind_leader(host) => {
                CATCHING_UP.into()
            }
            None => return Ok(()),
        };
        Err(refusal::not_ready(host, message))
    }

    /// Ends a request that this server's state does not allow. A token that another member has just
    /// issued may be unknown here, so a stale read with it starts again as a linearizable one.
    #[cold]
    fn deny(&mut self, host: &mut impl Host, now: Duration, key: usize, error: ServiceError) {
        if error.kind == ErrorKind::Auth(AuthError::InvalidLogin)
            && host.node().is_some_and(|node| node.leader().is_some())
            && let Some(Pending { request, .. }) = self.table.get_mut(key)
            && matches!(request.caller, Caller::Token(_))
            && request.operation.require_freshness()
        {
            return self.dispatch(host, now, key);
        }
        let is_retry = self.table.get(key).is_some_and(|it| authorize::is_retry(host, &it.request));
        let error = if is_retry { AuthError::RetryDenied.into() } else { error };
        self.respond(host, now, key, Err(error));
    }

    /// Starts a membership change or a transfer that was confirmed and is authorized.
    fn start_confirmed(&mut self, host: &mut impl Host, now: Duration, key: usize) {
        let Some(pending) = self.table.get(key).filter(|it| !it.is_abandoned()) else {
            return drop(self.table.remove(key));
        };
        let started = self.check_serving(host).and_then(|()| {
            if let Some(change) = pending.request.operation.numbered_change() {
                return self.member_changes.start(host, now, Token(key as u64), change);
            }
            host.push(input_for(host, pending, key, &mut self.compressor)?);
            Ok(None)
        });
        if let Some(result) = started.transpose() {
            self.respond(host, now, key, result.map(ResponseBody::MembersChanged));
        }
    }

    /// Serves a read that needs no confirmation, or has been confirmed.
    pub(super) fn serve_read(&mut self, host: &mut impl Host, now: Duration, key: usize) {
        let Some(pending) = self.table.get(key) else { return };
        if let Err(error) = refusal::check_quarantine_for(host, &pending.request.operation) {
            return self.respond(host, now, key, Err(error));
        }
        if let Err(error) = authorize::check(host, &pending.request) {
            return self.deny(host, now, key, error);
        }
        // A joiner may have admitted the read before its log said that its cluster awaits members.
        if let Some(why) = host.node().and_then(|it| refusal::awaited_members(it.configuration()))
            && pending.request.operation.access() != Access::Local
        {
            let error = refusal::not_ready(host, why);
            return self.respond(host, now, key, Err(error));
        }
        let result = match &pending.request.operation {
            Operation::Read { level, .. } => match host.store() {
                Some(store) if *level <= store.level() => Ok(ResponseBody::View(self.view(store))),
                Some(_) => Err(refusal::level_too_low(host, *level)),
                None => Err(refusal::state_missing(host)),
            },
            Operation::WaitForRevision(revision) => {
                return self.wait_for_revision(host, now, key, *revision);
            }
            Operation::Lease(subject) => match lease::serve(host, subject, now) {
                Served::Done(result) => result,
                Served::AwaitsReset => return self.waiting_for_reset.push(key),
                Served::NotLeader => return self.dispatch(host, now, key),
            },
            Operation::Admin(admin) => match **admin {
                Admin::Inspect(inspection) => host.inspect(inspection).map(|mut report| {
                    authorize::hide_keys(host, &pending.request.caller, &mut report);
                    ResponseBody::Report(Box::new(report))
                }),
                Admin::Purge => {
                    host.purge();
                    self.current_view(host)
                }
                Admin::Credentials => self.current_view(host),
                Admin::Snapshot(_) => admin::snapshot(host),
                Admin::Cluster(_) => {
                    self.cluster_report(host, now).map(|it| ResponseBody::Cluster(Box::new(it)))
                }
                Admin::ChangeMembers(_)
                | Admin::ChangeByNumber(_)
                | Admin::TransferLeadership(_) => {
                    return self.start_confirmed(host, now, key);
                }
            },
            Operation::Propose(_) => return self.dispatch(host, now, key),
        };
        self.respond(host, now, key, result);
    }

    fn current_view(&mut self, host: &impl Host) -> Result<ResponseBody, ServiceError> {
        let view = host.store().map(|store| ResponseBody::View(self.view(store)));
        view.ok_or_else(|| refusal::state_missing(host))
    }

    /// Ends a request that is in the table.
    #[inline(always)]
    pub(super) fn respond(
        &mut self,
        host: &mut impl Host,
        now: Duration,
        key: usize,
        result: Result<ResponseBody, ServiceError>,
    ) {
        if let Some(pending) = self.table.remove(key) {
            self.respond_to(host, now, pending.origin, result);
        }
    }

    #[inline(always)]
    pub(super) fn respond_to(
        &mut self,
        host: &mut impl Host,
        now: Duration,
        origin: Origin<R>,
        result: Result<ResponseBody, ServiceError>,
    ) {
        match origin {
            Origin::Local(requester) => self.respond_locally(host, requester, result),
            Origin::Own(attempt) => self.on_own_attempt_ended(host, now, attempt, result),
            Origin::Forwarded(origin) => respond_to_member(host, *origin, result),
            Origin::ClientUrls(member) => {
                self.publisher.on_proposal_ended(*member);
                // The member is not ready for clients until it has applied the entry.
                if result.is_ok() && host.node().is_some_and(|node| node.me() != *member) {
                    host.expedite_commit(*member);
                }
            }
            Origin::Abandoned => {}
        }
    }
}

fn input_for<R>(
    host: &impl Host,
    pending: &Pending<R>,
    key: usize,
    compressor: &mut Compressor,
) -> Result<Input, ServiceError> {
    let (token, read) = (Token(key as u64), Input::Read(ReadId(key as u64)));
    let Request { caller, operation, .. } = &pending.request;
    Ok(match operation {
        Operation::Propose(proposal) => {
            let is_forwarded = matches!(pending.origin, Origin::Own(_) | Origin::Forwarded(_));
            let entry = authorize::entry_for(host, caller, proposal, is_forwarded)?;
            match host.level() >= FeatureLevel::LARGE {
                true => Input::propose(token, compressor.entry_for(entry)),
                false => Input::propose(token, entry),
            }
        }
        Operation::Read { .. } | Operation::WaitForRevision(_) | Operation::Lease(_) => read,
        Operation::Admin(admin) => match &**admin {
            Admin::Inspect(_)
            | Admin::Snapshot(_)
            | Admin::Purge
            | Admin::Credentials
            | Admin::Cluster(_)
            | Admin::ChangeByNumber(_) => read,
            Admin::ChangeMembers(change) => Input::Change(token, host.resolve_change(change)?),
            Admin::TransferLeadership(None) => Input::TransferToAny(token),
            Admin::TransferLeadership(Some(to)) => Input::Transfer(token, admin::parse_id(to)?),
        },
    })
}
