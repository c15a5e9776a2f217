//! The side of the leader: a forwarded attempt is a request like any other, except for where its
//! response goes.

use std::time::Duration;

use raft::node::{Index, Member};

use super::message::{Attempt, ForwardMessage, ForwardedOperation};
use crate::service::error::ServiceError;
use crate::service::host::Host;
use crate::service::isolation::PROBE;
use crate::service::proposal::Proposal;
use crate::service::refusal;
use crate::service::request::{Admin, Operation, Request, Requester, Routing, TIMEOUT_MAX};
use crate::service::response::ResponseBody;
use crate::service::state::Service;
use crate::service::table::Origin;
use crate::store::command::CommandLimits;

/// An encoded session tag has four numbers.
const SESSION_TAG_BYTES_MAX: u32 = 4 * 10;

impl<R: Requester> Service<R> {
    /// Takes a message from `from`, whose identity the host has verified.
    pub fn on_forward_message(
        &mut self,
        host: &mut impl Host,
        now: Duration,
        from: Member,
        message: ForwardMessage,
    ) {
        self.prober.on_message(host, from);
        match message {
            // Any response satisfies a probe. A leader would otherwise confirm a read for it.
            ForwardMessage::Request { attempt: PROBE, .. } => {
                let refusal = refusal::not_ready(host, "this request is only a probe");
                respond_to_member(host, (from, PROBE), Err(refusal));
            }
            ForwardMessage::Request { attempt, caller, timeout_ms, operation } => {
                match self.check_forwarded(host, from, operation) {
                    Ok(operation) => {
                        let timeout = Duration::from_millis(timeout_ms.into()).min(TIMEOUT_MAX);
                        let (deadline, routing) = (now + timeout, Routing::LeaderOnly);
                        let request =
                            Request { caller, connection: 0, deadline, routing, operation };
                        let origin = Origin::Member(Box::new((from, attempt)));
                        let key = self.table.insert(origin, request, now);
                        self.start(host, now, key);
                    }
                    Err(error) => respond_to_member(host, (from, attempt), Err(error)),
                }
            }
            ForwardMessage::Failed(attempt, error) => {
                self.on_attempt_failed(host, now, (from, attempt), error);
            }
            ForwardMessage::Lease(attempt, result) => {
                self.on_result(host, (from, attempt), ResponseBody::Lease(Box::new(result)));
            }
            ForwardMessage::MembersChanged(attempt, index) => {
                self.on_result(host, (from, attempt), ResponseBody::MembersChanged(Index(index)));
            }
            ForwardMessage::Watching => self.watching.on_message(host, now, from),
            ForwardMessage::ClientUrls(urls) => self.on_attributes(host, now, from, urls.into()),
            ForwardMessage::Attributes(it) => self.on_attributes(host, now, from, it),
            ForwardMessage::NoSpace(is_raised) => self.alarm.on_message(now, from, is_raised),
        }
    }

    /// Only a member may act on behalf of a caller, and its commands are validated again.
    fn check_forwarded(
        &self,
        host: &impl Host,
        from: Member,
        operation: ForwardedOperation,
    ) -> Result<Operation, ServiceError> {
        check_member(host, from)?;
        // The member has added a session, which does not count toward the limit of its client.
        let limits = self.options.limits;
        let command_bytes_max = limits.command_bytes_max.saturating_add(SESSION_TAG_BYTES_MAX);
        let limits = CommandLimits { command_bytes_max, ..limits };
        Ok(match operation {
            ForwardedOperation::Write(command) => {
                Operation::Propose(Proposal::forwarded(command, &limits)?)
            }
            ForwardedOperation::WriteAndRead(command, reads) => {
                Operation::Propose(Proposal::forwarded(command, &limits)?.reading(reads)?)
            }
            ForwardedOperation::Lease(subject) => Operation::Lease(Box::new(subject)),
            ForwardedOperation::Members(change) => {
                Operation::Admin(Box::new(Admin::ChangeByNumber(change)))
            }
        })
    }
}

pub(super) fn check_member(host: &impl Host, from: Member) -> Result<(), ServiceError> {
    if host.node().is_some_and(|node| node.configuration().contains(from)) {
        return Ok(());
    }
    let message = format!("{} is not a member of the cluster; use another server", from.id);
    Err(refusal::not_ready(host, message))
}

pub(in crate::service) fn respond_to_member(
    host: &mut impl Host,
    (to, attempt): (Member, Attempt),
    result: Result<ResponseBody, ServiceError>,
) {
    let message = match result {
        Err(error) => ForwardMessage::Failed(attempt, error),
        Ok(ResponseBody::Lease(result)) => ForwardMessage::Lease(attempt, *result),
        Ok(ResponseBody::MembersChanged(at)) => ForwardMessage::MembersChanged(attempt, at.0),
        // The member takes the result of a write from its own state machine.
        Ok(_) => return host.expedite_commit(to),
    };
    // The member retries an attempt that gets no response.
    let _ = host.send(to, &message);
}
