//! Clients that hold leases and contend for one lock, by the rules of [`kvstore::holder`]. They
//! pause, die and have clocks of their own. They begin when the level is raised, and all that they
//! do follows from the seed.
//!
//! `holder` decides, `writes` draws what it writes, and `requests` is their front end. This
//! file carries requests and answers, and shows both to the checks.

mod holder;
mod requests;
mod writes;

use bytes::Bytes;
use kvstore::leader::maintenance::has_applied_own_term;
use kvstore::store::{Applied, Grant, KeyVersion, LeaseId, Revision, SessionTag};
use raft::node::{Node, Term};

use crate::check::Broken;
use crate::check::leases::{Case, SentAt, ServerTimes};
use model::LeaseEvent;

use self::holder::{Context, Holder, Purpose};
use super::agenda::{MILLISECOND, Moment, SECOND};
use super::happening::Happening;
use super::liveness_deadline::LivenessDeadline;
use super::network;
use super::rng::{RandomExt, Single};
use super::server::Server;
use super::world::World;

pub(super) use self::writes::{HOLDER_KEYS, OTHER_KEYS};

/// The name of the lock.
const LOCK: &[u8] = b"a";

/// An attempt is given up after so long, and the next follows a refusal after so long.
const ATTEMPT_MICROS: u64 = 300 * MILLISECOND;
const BACK_OFF_MICROS: u64 = 60 * MILLISECOND;
/// In a cluster at rest, every contender has had the lock within so long.
const QUEUE_MAX: u64 = 60 * SECOND;
/// In a cluster at rest, a lease that is not renewed expires within so long.
const EXPIRY_MAX: u64 = 30 * SECOND;
/// While abandoned leases remain, each leader is replaced after so long. That is shorter than the
/// long TTL, and than the grace period.
const TENURE_MICROS: u64 = 1800 * MILLISECOND;

#[derive(Default)]
pub(super) struct Holders(Vec<Holder>);

/// What happens to a holder.
pub(super) enum HolderEvent {
    /// It decides what to do next.
    Tick,
    /// It makes the next attempt of a call, unless it has.
    Retry(Attempt),
    Answered(Attempt, Answer),
}

/// One attempt of a holder's call.
#[derive(Clone, Copy, Debug)]
pub(super) struct Attempt {
    holder: usize,
    call: u64,
    number: u64,
}

#[derive(Clone, Debug)]
enum Request {
    Write(SessionTag, Bytes),
    KeepAlive(LeaseId),
    ReadQueue,
}

/// A request on its way to a server, or within it.
pub(super) struct HolderRequest {
    attempt: Attempt,
    request: Request,
    sent: ServerTimes,
    /// A server that stands still takes it later than this.
    arrives: Moment,
}

#[derive(Debug)]
pub(super) enum Answer {
    /// The holder asks again, perhaps this server.
    Retry(Option<usize>),
    /// A lease was granted or renewed. The leader's timer ends at about this moment, at which
    /// holders aim their races.
    Lease(Grant, Moment),
    /// The keys of the lock at a revision.
    Queue(Revision, Vec<KeyVersion>),
    Applied(Applied),
}

/// A request that a holder repeats until it is answered.
#[derive(Debug)]
struct Call {
    purpose: Purpose,
    request: Request,
    sent: SentAt,
    attempts: u64,
}

impl World {
    fn server_times(&self) -> ServerTimes {
        self.servers.iter().map(|server| server.clock.read(self.now())).collect()
    }

    fn plan_for_holder(&mut self, holder: usize, micros: u64, event: HolderEvent) {
        self.plan_in(micros, Happening::Holder { holder, event });
    }

    /// After a server's turn: starts the holders, and checks the grants and expiries of the turn.
    pub(super) fn follow_leases(&mut self) -> Result<(), Broken> {
        if self.checks.model.bounds().raised_at.is_some() && !self.has_no_faults {
            for holder in self.holders.0.len()..self.plan.store.holders {
                let rng = self.rng.single(Single::Holder, [holder as u64, 0, 0]);
                self.holders.0.push(Holder::new(holder, rng));
                self.plan_for_holder(holder, 0, HolderEvent::Tick);
            }
        }
        for event in std::mem::take(&mut self.checks.model.leases.events) {
            let (now, times) = (self.now(), self.server_times());
            self.trace.tell(now, || format!("{event:?}"));
            let checks = &mut self.checks;
            match event {
                LeaseEvent::Granted(lease) => checks.leases.on_granted(lease, times),
                LeaseEvent::Checkpointed(command) => {
                    let terms = self.servers.iter().filter_map(Server::node).map(Node::term);
                    let term = terms.max().unwrap_or_default();
                    checks.switches.judge(checks.leases.on_checkpointed(&command, term))?;
                }
                LeaseEvent::Expired(grant) => {
                    checks.switches.judge(checks.leases.on_expired(grant))?;
                    checks.leases.counts.add_if(Case::ExpiredAtRest, self.has_no_faults);
                    for holder in self.holders.0.iter().filter(|it| it.grant() == Some(grant)) {
                        let is_lost = !holder.has_valid_lease(now);
                        checks.leases.counts.add_if(Case::ExpiredAfterItsValidity, is_lost);
                        holder.check_validity(now, checks)?;
                    }
                }
            }
        }
        Ok(())
    }

    pub(super) fn on_holder(&mut self, holder: usize, event: HolderEvent) -> Result<(), Broken> {
        let (now, it) = (self.now(), &self.holders.0[holder]);
        if let HolderEvent::Retry(attempt) | HolderEvent::Answered(attempt, _) = event
            && it.calls.get(&attempt.call).is_none_or(|call| call.attempts != attempt.number)
        {
            return Ok(());
        }
        if it.paused_until > now {
            self.agenda.plan(it.paused_until, Happening::Holder { holder, event });
            return Ok(());
        }
        self.trace.note(&[holder as u64, now.0]);
        let (had_lock, times) = (it.acquisition().is_some(), self.server_times());
        let (is_calm, delay_max) = (self.has_no_faults, self.plan.network.delay_max);
        let mut context = Context { now, times, is_calm, delay_max, checks: &mut self.checks };
        let it = &mut self.holders.0[holder];
        match event {
            HolderEvent::Tick => {
                if let Some(micros) = it.tick(&mut context) {
                    self.plan_for_holder(holder, micros, HolderEvent::Tick);
                }
            }
            HolderEvent::Retry(attempt) => {
                it.server = it.hint.take().unwrap_or_else(|| it.rng.place(self.servers.len()));
                self.send_for_holder(holder, attempt.call);
            }
            HolderEvent::Answered(attempt, Answer::Retry(leader)) => {
                it.hint = leader;
                let micros = if leader.is_some() { MILLISECOND } else { BACK_OFF_MICROS };
                self.plan_for_holder(holder, micros, HolderEvent::Retry(attempt));
            }
            HolderEvent::Answered(attempt, answer) => {
                let call = it.calls.remove(&attempt.call).expect("it was found above");
                self.trace.tell(now, || format!("holder {holder}: {:?} {answer:?}", call.purpose));
                it.on_answer(call, answer, &mut context)?;
            }
        }
        while let Some((call, _)) =
            self.holders.0[holder].calls.iter().find(|it| it.1.attempts == 0)
        {
            self.send_for_holder(holder, *call);
        }
        if had_lock { Ok(()) } else { self.check_acquisition(holder) }
    }

    /// Compares a contender that has just taken the lock, if it has, with all others.
    fn check_acquisition(&mut self, holder: usize) -> Result<(), Broken> {
        let Some(new) = self.holders.0[holder].acquisition() else { return Ok(()) };
        let (now, checks) = (self.now(), &mut self.checks);
        for (_, other) in self.holders.0.iter().enumerate().filter(|(it, _)| *it != holder) {
            let Some(held) = other.acquisition() else { continue };
            checks.leases.counts.add_if(Case::AcquiredFromAPausedHolder, other.paused_until > now);
            if other.has_valid_lease(now) {
                checks.switches.judge(new.check_beside(held, &checks.model))?;
            }
        }
        checks.switches.judge(checks.tokens.on_acquired(new))
    }

    fn send_for_holder(&mut self, holder: usize, call: u64) {
        let it = &mut self.holders.0[holder];
        let strays = !self.has_no_faults && it.rng.permille(50);
        let server = if strays { it.rng.place(self.servers.len()) } else { it.server };
        let open = it.calls.get_mut(&call).expect("only open calls are sent");
        open.attempts += 1;
        let (attempt, request) =
            (Attempt { holder, call, number: open.attempts }, open.request.clone());
        if let Some(micros) = self.travel_of_holder(holder) {
            let (sent, arrives) = (self.server_times(), self.now() + micros);
            let request = Box::new(HolderRequest { attempt, request, sent, arrives });
            self.travelling += 1;
            self.agenda.plan(arrives, Happening::HolderRequest { server, request });
        }
        self.plan_for_holder(holder, ATTEMPT_MICROS, HolderEvent::Retry(attempt));
    }

    fn answer_holder(&mut self, attempt: Attempt, answer: Answer) {
        if let Some(micros) = self.travel_of_holder(attempt.holder) {
            self.plan_for_holder(attempt.holder, micros, HolderEvent::Answered(attempt, answer));
        }
    }

    /// How long a request or an answer takes; `None` if it is lost.
    fn travel_of_holder(&mut self, holder: usize) -> Option<u64> {
        let (rng, plan) = (&mut self.holders.0[holder].rng, &self.plan.network);
        (!rng.permille(plan.clients_lost_permille)).then(|| network::delay(plan, rng))
    }

    /// In a cluster at rest, each contender gets the lock and releases it.
    pub(super) fn await_holders(&mut self) -> Result<(), Broken> {
        let mut deadline = LivenessDeadline::new(self.now(), QUEUE_MAX);
        while let Some(waiting) = self.holders.0.iter().find(|holder| !holder.is_done()) {
            if deadline.has_passed(self) {
                let broken = Broken::new("a contender gets its lock", waiting.describe());
                self.holders.0.iter_mut().for_each(Holder::die);
                // The cause may be the lease of a holder that has died before.
                self.await_expiries()?;
                return self.checks.switches.judge(Err(broken));
            }
            self.step()?;
        }
        Ok(())
    }

    /// Without holders, every lease expires, although no leader lasts as long as a long TTL.
    pub(super) fn await_expiries(&mut self) -> Result<(), Broken> {
        let mut deadline = LivenessDeadline::new(self.now(), EXPIRY_MAX);
        let (mut tenure, mut transfers) = ((Term(0), self.now()), 0);
        while let Some(lease) = self.checks.model.leases.live.values().next() {
            if deadline.has_passed(self) {
                let broken = Broken::new("an abandoned lease expires", format!("{lease:?} stays"));
                return self.checks.switches.judge(Err(broken));
            }
            transfers += u32::from(self.end_tenure(&mut tenure)?);
            self.step()?;
        }
        self.checks.leases.counts.add_if(Case::ExpiredDespiteLeaderChanges, transfers > 2);
        Ok(())
    }

    /// Asks the leader to transfer its leadership if it has led long enough, and returns whether it
    /// was asked. `tenure` holds its term and the moment since which it serves.
    fn end_tenure(&mut self, tenure: &mut (Term, Moment)) -> Result<bool, Broken> {
        let (now, Some(leader)) = (self.now(), self.leader()) else { return Ok(false) };
        let Some(node) = self.servers[leader].node() else { return Ok(false) };
        if node.term() != tenure.0 || !has_applied_own_term(node) {
            *tenure = (node.term(), now);
        }
        if now < tenure.1 + TENURE_MICROS {
            return Ok(false);
        }
        tenure.1 = now;
        self.transfer_to_any(leader).map(|()| true)
    }
}
