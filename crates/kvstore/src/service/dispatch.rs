//! How a request begins, continues and ends.
//!
//! Every request leaves through `detach`. `end` also sends its response. `conclude` takes a result
//! of this server and calls `end`, unless a forwarded request can make another attempt.

use std::time::Duration;

use raft::driver::Input;
use raft::node::{Node, ReadId, Term};
use raft::replica::Token;

use super::error::ServiceError;
use super::forward::leader::respond_to_member;
use super::host::Host;
use super::request::{Access, Admin, Operation, Request, Requester, Routing};
use super::response::{Response, ResponseBody};
use super::stage::{Hold, Stage};
use super::state::Service;
use super::table::{Key, Origin};
use super::{admin, authorize, lease, members};
use crate::store::{FeatureLevel, Revision, Store};

impl<R: Requester> Service<R> {
    /// Submits a request. `now` must have been read after the request arrived: a lease is renewed
    /// from that time on.
    #[inline]
    pub fn submit(&mut self, host: &mut impl Host, now: Duration, requester: R, request: Request) {
        let must_queue = self.must_await_admission(host, now, &request);
        let key = self.table.insert(Origin::Local(requester), request, now);
        match must_queue {
            true => self.await_admission(host, now, key),
            false => self.start(host, now, key),
        }
    }

    /// Starts a request that is admitted, or that needs no admission.
    #[inline]
    pub(super) fn start(&mut self, host: &mut impl Host, now: Duration, key: Key) {
        let pending = &mut self.table[key];
        if pending.is_client_command() {
            self.admission.window.on_admitted(pending.bytes());
        }
        let request = &mut pending.request;
        let is_forwardable = match request.operation {
            Operation::Propose(_) | Operation::Lease(_) => true,
            Operation::Read { .. } | Operation::WaitForRevision(_) => false,
            Operation::Admin(_) => {
                members::recognize_reservation(host, &mut request.operation);
                request.operation.numbered_change().is_some()
            }
        };
        if request.routing == Routing::Forward && is_forwardable {
            return self.begin_forwarding(host, key);
        }
        lease::renew_on_arrival(host, request, now);
        match self.check_memory(key) {
            Ok(()) => self.dispatch(host, now, key),
            Err(error) => self.end(host, key, Err(error)),
        }
    }

    /// An operator must be able to inspect an overloaded server, and a front end needs views to
    /// finish the requests that it holds. Waits for a revision have a limit of their own.
    #[inline]
    pub(super) fn check_memory(&self, key: Key) -> Result<(), ServiceError> {
        let (pending, bytes) = (&self.table[key], self.table.queues().bytes);
        let bytes_max = self.options.admission.pending_bytes_max();
        match bytes > bytes_max && pending.request.operation.access() != Access::Local {
            true => Err(ServiceError::overloaded(bytes - pending.bytes(), bytes_max)),
            false => Ok(()),
        }
    }

    /// Runs the checks of a running request from the first one, and acts on their result. A request
    /// comes here again after each wait, because anything may have changed in the meantime.
    pub(super) fn dispatch(&mut self, host: &mut impl Host, now: Duration, key: Key) {
        let pending = &self.table[key];
        if pending.is_cancelled() {
            return drop(self.detach(key));
        }
        let passed = match pending.request.operation.access() {
            Access::Write => self
                .check_write(host, key)
                .and_then(|reserved| Ok(self.replicate(host, key, reserved)?)),
            _ => self.check_read(host, pending).map(|()| self.serve(host, now, key)),
        };
        match passed {
            Ok(()) => {}
            Err(Hold::Wait(stage)) => self.wait(host, key, stage),
            Err(Hold::Refuse(error)) => self.conclude(host, now, key, Err(error)),
        }
    }

    /// Makes a running request wait.
    #[inline]
    pub(super) fn wait(&mut self, host: &mut impl Host, key: Key, stage: Stage) {
        match stage {
            Stage::Confirming => host.push(Input::Read(ReadId(key as u64))),
            Stage::AwaitsLeader { .. } => {
                if let Some(proposal) = self.table[key].proposal_mut() {
                    proposal.leave_shared_buffer();
                    // Another leader may change the values in the meantime.
                    proposal.checked_values = None;
                }
            }
            _ => {}
        }
        self.table.set_stage(key, stage);
    }

    /// Passes a write to the replica, after it has passed its checks.
    #[inline]
    pub(super) fn replicate(
        &mut self,
        host: &mut impl Host,
        key: Key,
        reserved: u64,
    ) -> Result<(), ServiceError> {
        let (pending, token) = (&mut self.table[key], Token(key as u64));
        let is_forwarded =
            pending.attempts.is_some() || matches!(pending.origin, Origin::Member(_));
        let Request { caller, operation, .. } = &mut pending.request;
        let input = match operation {
            Operation::Propose(proposal) => {
                let mut entry = authorize::entry_for(host, caller, proposal, is_forwarded)?;
                if host.level() >= FeatureLevel::LARGE {
                    let precompressed = proposal.precompressed(&entry);
                    entry = precompressed.unwrap_or_else(|| self.compressor.entry_for(entry));
                }
                Some(Input::propose(token, entry))
            }
            Operation::Admin(admin) => match &**admin {
                Admin::ChangeMembers(it) => Some(Input::Change(token, host.resolve_change(it)?)),
                Admin::TransferLeadership(None) => Some(Input::TransferToAny(token)),
                Admin::TransferLeadership(Some(to)) => {
                    Some(Input::Transfer(token, admin::parse_id(to)?))
                }
                _ => None,
            },
            _ => None,
        };
        assert!(input.is_some(), "reads and numbered changes are confirmed, and then served");
        input.into_iter().for_each(|input| host.push(input));
        self.table.set_stage(key, Stage::Replicating { reserved });
        Ok(())
    }

    /// Takes the result that this server has for a running request. If the request is forwarded, an
    /// error is only that of one attempt.
    #[inline]
    pub(super) fn conclude(
        &mut self,
        host: &mut impl Host,
        now: Duration,
        key: Key,
        result: Result<ResponseBody, ServiceError>,
    ) {
        match result {
            Err(error) if self.table[key].attempts.is_some() => {
                self.on_own_attempt_failed(host, now, key, error);
            }
            result => self.end(host, key, result),
        }
    }

    /// Ends a request in any stage, and sends its only response.
    #[inline]
    pub(super) fn end(
        &mut self,
        host: &mut impl Host,
        key: Key,
        result: Result<ResponseBody, ServiceError>,
    ) {
        match self.detach(key) {
            Origin::Local(requester) => {
                let term = host.node().map_or(Term(0), Node::term);
                let revision = host.store().map_or(Revision(0), Store::revision);
                self.responses
                    .push((requester, result.map(|body| Response { term, revision, body })));
            }
            Origin::Member(origin) => respond_to_member(host, *origin, result),
            Origin::ClientUrls(member) => {
                self.publisher.on_proposal_ended(*member);
                // The member is not ready for clients until it has applied the entry.
                if result.is_ok() && host.node().is_some_and(|node| node.me() != *member) {
                    host.expedite_commit(*member);
                }
            }
            Origin::Ended => {}
        }
    }

    /// Ends a request in any stage without a response, and returns where a response would go.
    #[inline]
    pub(super) fn detach(&mut self, key: Key) -> Origin<R> {
        let pending = &mut self.table[key];
        self.forwarder.forget(pending);
        match pending.stage().is_with_replica() {
            true => std::mem::replace(&mut pending.origin, Origin::Ended),
            false => self.table.remove(key),
        }
    }
}
