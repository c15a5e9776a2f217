//! What servers do for holders. As in the product, a keep-alive renews when it arrives, and again
//! when its read is confirmed.

use kvstore::holder::lock_prefix;
use kvstore::lease_timers::Renewal;
use kvstore::store::command::{Body, Decoded};
use kvstore::store::txn::{OperationResult, ResultsPosition};
use kvstore::store::{
    Action, Applied, FeatureLevel, KeyRange, KeyVersion, LeaseId, Order, PageBudget, Rejection,
    SessionTag, Store, Ttl,
};
use raft::driver::Input;
use raft::node::{Payload, ReadId};
use raft::replica::{Completion, Token};

use crate::check::Broken;
use crate::check::leases::{Case, MARGIN};
use crate::check::past::Query;
use crate::sim::agenda::{MILLISECOND, Moment};
use crate::sim::server::number_of;
use crate::sim::world::World;

use super::{Answer, HolderRequest, LOCK, Request};

/// A request that waits so long for its server has met a stall.
const STALL_MICROS: u64 = 50 * MILLISECOND;

impl World {
    /// A request reaches a server. A follower takes a keep-alive too, as a leader does that is
    /// deposed within the same turn: only `Maintenance` keeps it from renewing.
    pub(in crate::sim) fn on_holder_request(&mut self, server: usize, request: HolderRequest) {
        self.travelling -= 1;
        if let Request::KeepAlive(id) = request.request
            && let Some(Renewal::Renewed(_)) = self.renew(server, id)
        {
            let (now, it) = (self.now(), &self.servers[server]);
            let counts = &mut self.checks.leases.counts;
            counts.add_if(Case::RenewedAfterAStall, now > request.arrives + STALL_MICROS);
            counts.add_if(Case::RenewedOnASlowDisk, it.is_slow(now));
            counts.add_if(Case::RenewedOnAFullDisk, it.is_short_of_space);
        }
        let is_read = !matches!(request.request, Request::Write(..));
        let process = self.servers[server].process.as_mut();
        let process = process.filter(|it| it.level() >= FeatureLevel::LEASES);
        let Some(process) = process.filter(|it| is_read || it.leads()) else {
            return self.answer_holder(request.attempt, self.redirect(server));
        };
        let name = process.next_name();
        process.inbox.push(match &request.request {
            Request::Write(_, command) => {
                Input::Propose(Token(name), Payload::new(command.clone()))
            }
            Request::KeepAlive(_) | Request::ReadQueue => Input::Read(ReadId(name)),
        });
        process.holder_requests.insert(name, request);
        self.trace.count_event();
        self.wake(server);
    }

    /// Takes the end of a request. False if it is not that of a holder.
    pub(in crate::sim) fn complete_for_holder(
        &mut self,
        server: usize,
        completion: &Completion<Applied>,
    ) -> Result<bool, Broken> {
        use Completion::{ReadLost, ReadReady, ReadRefused, Refused, Unknown};
        let name = match completion {
            Completion::Applied(token, ..) | Refused(token, _) | Unknown(token) => token.0,
            ReadReady(id) | ReadLost(id, _) | ReadRefused(id, _) => id.0,
            _ => return Ok(false),
        };
        let process = self.servers[server].process.as_mut();
        let Some(open) = process.and_then(|it| it.holder_requests.remove(&name)) else {
            return Ok(false);
        };
        let answer = match (completion, open.request) {
            (Completion::Applied(.., applied), Request::Write(tag, command)) => {
                Some(self.answer_to_write(server, tag, &command, *applied)?)
            }
            (ReadReady(_), Request::KeepAlive(id)) => {
                let (answer, checks) = (self.answer_to_keep_alive(server, id), &mut self.checks);
                if let Some(Answer::Lease(grant, _)) = answer {
                    checks.switches.judge(checks.leases.on_renewed(grant, open.sent))?;
                }
                answer
            }
            (ReadReady(_), Request::ReadQueue) => self.store_of(server).map(|store| {
                let (view, range) = (store.view(), KeyRange::prefix(lock_prefix(LOCK)));
                let queue = view.range(&range, Order::Ascending).map(KeyVersion::from).collect();
                Answer::Queue(view.revision(), queue)
            }),
            _ => None,
        };
        self.answer_holder(open.attempt, answer.unwrap_or_else(|| self.redirect(server)));
        Ok(true)
    }

    fn store_of(&self, server: usize) -> Option<&Store> {
        self.servers[server].process.as_ref()?.store()
    }

    fn redirect(&self, server: usize) -> Answer {
        let leader = self.servers[server].node().and_then(|node| node.leader()).map(number_of);
        Answer::Retry(leader.filter(|leader| *leader != server))
    }

    /// `None` if this server has no timers.
    fn renew(&mut self, server: usize, id: LeaseId) -> Option<Renewal> {
        let now = self.servers[server].clock.read(self.now());
        let process = self.servers[server].process.as_mut()?;
        let replica = process.driver.replica();
        let leases = replica.machine()?.store.leases();
        Some(process.maintenance.as_mut()?.lease_timers(replica.node())?.renew(leases, id, now))
    }

    /// When a timer ends that a server starts now.
    fn timer_end(&self, server: usize, ttl: Ttl) -> Moment {
        let clock = &self.servers[server].clock;
        clock.moment(clock.read(self.now()) + ttl.duration() + MARGIN)
    }

    fn answer_to_keep_alive(&mut self, server: usize, id: LeaseId) -> Option<Answer> {
        let (renewal, counts) = (self.renew(server, id), &mut self.checks.leases.counts);
        counts.add_if(Case::KeepAliveAtAFollower, renewal.is_none());
        counts.add_if(Case::KeepAliveWhileExpiring, renewal == Some(Renewal::Expiring));
        Some(match renewal? {
            Renewal::Renewed(it) => Answer::Lease(it.grant, self.timer_end(server, it.ttl)),
            Renewal::NoSuchLease => Answer::Applied(Applied::Rejected(Rejection::NoSuchLease(id))),
            Renewal::Expiring => Answer::Retry(None),
        })
    }

    fn answer_to_write(
        &mut self,
        server: usize,
        tag: SessionTag,
        command: &[u8],
        applied: Applied,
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
        let (view, checks) = (self.store_of(server).map(Store::view), &mut self.checks);
        for fence in txn.fences.iter().filter(|_| outcome.wrote) {
            checks.leases.counts.add(Case::FencedWrite);
            checks.switches.judge(checks.tokens.on_written(fence, outcome.revision))?;
        }
        let Some((view, due)) = view.zip(checks.model.results(tag)) else { return Ok(plain) };
        let budget = PageBudget::default();
        let page = view.txn_results(&txn, outcome, ResultsPosition::default(), budget);
        let mut query = Query::results(txn, outcome, due);
        let compared = checks.past.on_page(&checks.model, (server, &view), &mut query, budget);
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
