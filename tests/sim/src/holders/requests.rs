//! The requests of holders at the service of a server, and the checks of its responses.

use kvstore::holder::lock_prefix;
use kvstore::service::{
    ErrorKind, Operation, Proposal, ResponseBody, Routing, Scope, ServiceError,
};
use kvstore::store::command::{Body, CommandLimits, Decoded};
use kvstore::store::txn::{OperationResult, ResultsPosition};
use kvstore::store::{Action, Applied, FeatureLevel, KeyRange, PageBudget, SessionTag, Ttl, View};
use kvstore::wire::lease::LeaseSubject;
use kvstore::wire::request::Consistency;
use model::InlineView;

use crate::agenda::{MILLISECOND, Moment};
use crate::check::Broken;
use crate::check::leases::{Case, MARGIN};
use crate::check::past::Query;
use crate::host::{REDIRECT, Waiter, redirect_of};
use crate::stored_values::loaded_range;
use crate::world::World;

use super::{ATTEMPT_MICROS, Answer, HolderRequest, LOCK, Request};
use crate::recording_store::released;

/// A request that waits so long for its server has met a stall.
const STALL_MICROS: u64 = 50 * MILLISECOND;

/// One in so many holders lets its server forward its keep-alives.
const FORWARDING_EVERY: usize = 3;

impl World {
    /// A request reaches a server.
    pub(crate) fn on_holder_request(
        &mut self,
        server: usize,
        request: HolderRequest,
    ) -> Result<(), Broken> {
        self.travelling -= 1;
        let (now, it) = (self.now(), &self.servers[server]);
        let Some(process) = it.process.as_ref() else {
            self.answer_holder(request.attempt, Answer::Retry(None));
            return Ok(());
        };
        let operation = match &request.request {
            Request::Write(_, command) => {
                let proposal = Proposal::new(command.clone(), &CommandLimits::default());
                (Operation::Propose(proposal.expect("holders send valid commands")), REDIRECT)
            }
            Request::ReadQueue => {
                let (consistency, level) = (Consistency::Linearizable, FeatureLevel::LEASES);
                (Operation::Read { consistency, level, scope: Scope::AnyUser }, REDIRECT)
            }
            Request::KeepAlive(id) => {
                let lease = process.store().and_then(|it| it.leases().get(*id));
                let (renews, leases) =
                    (process.leads() && lease.is_some(), &mut self.checks.leases);
                let term = process.node().term();
                let races = lease.is_some_and(|it| leases.is_checkpoint_in_flight(it.grant, term));
                let counts = &mut leases.counts;
                counts.add_if(Case::KeepAliveDuringACheckpoint, renews && races);
                counts.add_if(
                    Case::RenewedAfterAStall,
                    renews && now > request.arrives + STALL_MICROS,
                );
                counts.add_if(Case::RenewedOnASlowDisk, renews && it.is_slow(now));
                counts.add_if(Case::RenewedOnAFullDisk, renews && it.is_short_of_space);
                counts.add_if(Case::KeepAliveAtAFollower, !process.leads());
                let forwards = request.attempt.holder.is_multiple_of(FORWARDING_EVERY);
                let routing = if forwards { Routing::Forward } else { REDIRECT };
                (Operation::Lease(Box::new(LeaseSubject::KeepAlive(*id))), routing)
            }
        };
        self.submit(server, Waiter::Holder(request), operation, ATTEMPT_MICROS)
    }

    pub(crate) fn respond_to_holder(
        &mut self,
        server: usize,
        open: HolderRequest,
        result: Result<ResponseBody, ServiceError>,
    ) -> Result<(), Broken> {
        let answer = match (result, open.request) {
            (Ok(ResponseBody::Written(_, result)), Request::Write(tag, command)) => {
                self.answer_to_write(server, tag, &command, (released(result), None))?
            }
            (Ok(ResponseBody::Txn(_, txn)), Request::Write(tag, command)) => {
                let applied = (Applied::Txn(txn.outcome), Some(&*txn.view));
                self.answer_to_write(server, tag, &command, applied)?
            }
            (Ok(ResponseBody::Lease(page)), _) => match page.map(|page| page.leases[0]) {
                Ok(lease) => {
                    let checks = &mut self.checks;
                    checks.switches.judge(checks.leases.on_renewed(lease.grant, open.sent))?;
                    let is_forwarded = self.servers[server].process.iter().any(|it| !it.leads());
                    checks.leases.counts.add_if(Case::KeepAliveForwarded, is_forwarded);
                    Answer::Lease(lease.grant, self.timer_end(server, lease.ttl))
                }
                Err(rejection) => Answer::Applied(Applied::Rejected(rejection)),
            },
            (Ok(ResponseBody::View(view)), _) => {
                let range = KeyRange::prefix(lock_prefix(LOCK));
                let queue = loaded_range(&view, &range);
                Answer::Queue(view.revision(), queue)
            }
            (Ok(other), request) => unreachable!("{other:?} is no response to {request:?}"),
            (Err(error), request) => {
                let is_expiring =
                    matches!(request, Request::KeepAlive(_)) && error.kind == ErrorKind::Busy;
                self.checks.leases.counts.add_if(Case::KeepAliveWhileExpiring, is_expiring);
                Answer::Retry(redirect_of(&error, server))
            }
        };
        self.answer_holder(open.attempt, answer);
        Ok(())
    }

    /// When a timer ends that a server starts now.
    fn timer_end(&self, server: usize, ttl: Ttl) -> Moment {
        let clock = &self.servers[server].clock;
        clock.moment(clock.read(self.now()) + ttl.duration() + MARGIN)
    }

    fn answer_to_write(
        &mut self,
        server: usize,
        tag: SessionTag,
        command: &[u8],
        (applied, view): (Applied, Option<&View>),
    ) -> Result<Answer, Broken> {
        let plain = Answer::Applied(applied);
        let Ok(Decoded { body: Body::Action(action), .. }) = Decoded::from_bytes(command) else {
            return Ok(plain);
        };
        let (txn, outcome) = match (*action, applied, self.checks.model.grant_of(tag)) {
            (Action::Grant(_, ttl), Applied::Granted(_), Some(grant)) => {
                return Ok(Answer::Lease(grant, self.timer_end(server, ttl)));
            }
            (Action::Txn(txn), Applied::Txn(outcome), _) => (txn, outcome),
            _ => return Ok(plain),
        };
        let checks = &mut self.checks;
        for fence in txn.fences.iter().filter(|_| outcome.wrote) {
            checks.leases.counts.add(Case::FencedWrite);
            checks.switches.judge(checks.tokens.on_written(fence, outcome.revision))?;
        }
        let Some((view, due)) = view.zip(checks.model.results(tag)) else { return Ok(plain) };
        let budget = PageBudget::default();
        let page = view.txn_results(&txn, outcome, ResultsPosition::default(), budget);
        let mut query = Query::results(txn, outcome, due);
        let compared = checks.past.on_page(&checks.model, (server, view), &mut query, budget);
        checks.switches.judge(compared.map(drop))?;
        // Only the transaction that joins the queue reads keys.
        Ok(match page.ok().and_then(|mut page| page.results.pop()) {
            Some(OperationResult::Keys { entries, .. }) if !entries.is_empty() => {
                Answer::Queue(outcome.revision, entries)
            }
            _ => plain,
        })
    }
}
