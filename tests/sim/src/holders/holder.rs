//! What one holder does. It takes one lease after another, for keys or for the lock, and ends each
//! in one of the ways that a program may. Its watch of the key before its own reads the model.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use kvstore::holder::{
    LeaseValidity, QueueEntry, QueuePosition, enqueue, lock_key, lock_prefix, queue_position,
};
use kvstore::store::command::Command;
use kvstore::store::{
    Action, Applied, Condition, FeatureLevel, Fence, Grant, KeyVersion, Keys, LeaseId, Operation,
    Refusal, Rejection, Revision, SessionId, SessionTag, Ttl,
};
use wal::sim_disk::Random;

use crate::agenda::{MILLISECOND, Moment, SECOND};
use crate::check::Broken;
use crate::check::leases::{Case, MARGIN, SentAt, ServerTimes};
use crate::check::locks::Acquisition;
use crate::checks::Checks;
use crate::clock::ServerClock;
use crate::rng::RandomExt;
use model::refusal_of;

use super::writes::{DATA_KEYS, LONG_TTL, draw_ttl, draw_txn};
use super::{Answer, Call, LOCK, Request};

/// Between two ticks, at most; less once the faults are over.
const TICK_MICROS_MAX: u64 = 200 * MILLISECOND;
const CALM_TICK_MICROS_MAX: u64 = 30 * MILLISECOND;
const PAUSE_MICROS_MAX: u64 = 2 * SECOND;

/// The world at the moment at which a holder acts.
pub(super) struct Context<'a> {
    pub(super) now: Moment,
    pub(super) times: ServerTimes,
    /// The faults are over.
    pub(super) is_calm: bool,
    /// What a request usually takes to reach a server, at most.
    pub(super) delay_max: u64,
    pub(super) checks: &'a mut Checks,
}

/// What the answer to a call means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    Grant(Ttl),
    KeepAlive,
    Enqueue,
    ReadQueue,
    /// Nothing depends on it.
    Other,
}

/// Invariant: no call outlives the lease for which it was made.
pub(super) struct Holder {
    pub(super) rng: Random,
    /// It goes on during a pause.
    clock: ServerClock,
    pub(super) paused_until: Moment,
    /// The server that it asks, and the one that was named as the leader.
    pub(super) server: usize,
    pub(super) hint: Option<usize>,
    session: Option<SessionId>,
    sequence: u64,
    /// By their sequences.
    pub(super) calls: BTreeMap<u64, Call>,
    /// The id that it asks for again and again.
    own_id: LeaseId,
    lease: Option<HeldLease>,
    /// It joins the queue with each new lease until it has had the lock.
    wants_lock: bool,
    /// The fence with which it has held the lock last.
    former: Option<Fence>,
}

#[derive(Debug)]
struct HeldLease {
    grant: Grant,
    ttl: Ttl,
    validity: LeaseValidity,
    /// Of the last grant or keep-alive that was answered.
    sent: SentAt,
    timer_end: Moment,
    role: Role,
    /// It was paused until the leader's timer is about to end, or its checkpoint is due.
    races_leader: bool,
}

#[derive(Debug)]
enum Role {
    NotQueued,
    /// It has a key, and must read the queue.
    Queued(Fence),
    /// It reads the queue again when a key has changed after a revision.
    Waiting(Fence, Keys, Revision),
    Holding(Acquisition),
}

impl Holder {
    pub(super) fn new(number: usize, mut rng: Random) -> Holder {
        let drift_ppm = rng.pick(&[-9000, -1000, 0, 1000, 50_000]);
        Holder {
            clock: ServerClock::new(drift_ppm, rng.below(1 << 40)),
            rng,
            paused_until: Moment(0),
            server: 0,
            hint: None,
            session: None,
            sequence: 0,
            calls: BTreeMap::new(),
            own_id: LeaseId::new(number as u64 + 1).expect("it is not 0"),
            lease: None,
            wants_lock: false,
            former: None,
        }
    }

    pub(super) fn grant(&self) -> Option<Grant> {
        self.lease.as_ref().map(|lease| lease.grant)
    }

    pub(super) fn has_valid_lease(&self, now: Moment) -> bool {
        self.lease.as_ref().is_some_and(|it| !it.validity.remaining(self.clock.read(now)).is_zero())
    }

    pub(super) fn acquisition(&self) -> Option<&Acquisition> {
        let Role::Holding(acquisition) = &self.lease.as_ref()?.role else { return None };
        Some(acquisition)
    }

    pub(super) fn is_done(&self) -> bool {
        !self.wants_lock && self.lease.is_none() && self.calls.is_empty()
    }

    pub(super) fn describe(&self) -> String {
        format!("holder {} has {:?}, and calls {:?}", self.own_id.get() - 1, self.lease, self.calls)
    }

    /// A lease that is valid for its holder has not expired.
    pub(super) fn check_validity(&self, now: Moment, checks: &mut Checks) -> Result<(), Broken> {
        let Some(lease) = self.lease.as_ref().filter(|_| self.has_valid_lease(now)) else {
            return Ok(());
        };
        let relied = checks.leases.on_relied(lease.grant, &lease.sent, self.clock.read(now));
        checks.switches.judge(relied)
    }

    /// Leaves its lease to expire. The next program has the same session, so snapshots stay small.
    pub(super) fn die(&mut self) {
        self.drop_lease();
        self.wants_lock = false;
    }

    fn drop_lease(&mut self) {
        if let Some(HeldLease { role: Role::Holding(held), .. }) = self.lease.take() {
            self.former = Some(held.fence);
        }
        self.calls.clear();
    }

    /// Acts, and says in how many microseconds it does so again.
    pub(super) fn tick(&mut self, context: &mut Context<'_>) -> Option<u64> {
        match &self.lease {
            None if context.is_calm && self.is_done() => return None,
            None if self.calls.is_empty() => {
                self.wants_lock |= self.rng.permille(400);
                let id = self.rng.permille(600).then_some(self.own_id);
                self.ask_for_lease(id, context);
            }
            None => {}
            Some(lease) if lease.races_leader => self.race_leader(lease.grant.id, context),
            Some(lease) if self.has_valid_lease(context.now) => {
                self.use_lease(lease.grant.id, context);
            }
            Some(lease) => self.on_lost(lease.grant.id, context),
        }
        if context.is_calm {
            return Some(self.rng.between(1, CALM_TICK_MICROS_MAX));
        }
        if self.rng.permille(50) {
            let micros_max = self.rng.pick(&[PAUSE_MICROS_MAX / 4, PAUSE_MICROS_MAX]);
            self.paused_until = context.now + self.rng.below(micros_max);
        }
        Some(self.rng.between(1, TICK_MICROS_MAX))
    }

    /// A holder of the lock may have looked at its lease right before a pause, and writes now.
    fn on_lost(&mut self, id: LeaseId, context: &Context<'_>) {
        let fence = self.acquisition().map(|held| held.fence.clone());
        self.drop_lease();
        if let Some(fence) = fence {
            self.write_keys(id, vec![fence], context);
        } else if self.wants_lock {
            self.revoke(id, context);
        }
    }

    /// Sends what reaches the leader together with an expiry or a checkpoint. The grant does not
    /// wait for the revoke, or the leader would know of it before it makes its proposal.
    fn race_leader(&mut self, id: LeaseId, context: &Context<'_>) {
        if id == self.own_id && self.rng.permille(700) {
            self.revoke(id, context);
            self.ask_for_lease(Some(id), context);
        } else {
            self.drop_lease();
            self.call(Purpose::Other, Request::KeepAlive(id), context);
        }
    }

    fn use_lease(&mut self, id: LeaseId, context: &mut Context<'_>) {
        if self.calls.values().all(|call| call.purpose == Purpose::KeepAlive) {
            let ends_permille = match self.acquisition() {
                _ if self.wants_lock => 0,
                _ if context.is_calm => 1000,
                Some(_) => 400,
                None => 200,
            };
            if self.rng.permille(ends_permille) {
                return self.end_lease(id, context);
            }
            self.work(id, context);
        }
        let now = self.clock.read(context.now);
        let is_due = self.lease.as_ref().is_some_and(|lease| lease.validity.renew_at() <= now);
        if is_due && self.calls.values().all(|call| call.purpose != Purpose::KeepAlive) {
            self.call(Purpose::KeepAlive, Request::KeepAlive(id), context);
        }
    }

    fn end_lease(&mut self, id: LeaseId, context: &mut Context<'_>) {
        let releases = self.acquisition().is_some() && (context.is_calm || self.rng.permille(600));
        match (self.rng.below(5), &mut self.lease) {
            (way, _) if releases || way == 0 => self.revoke(id, context),
            (2.., Some(lease)) if !context.is_calm => {
                lease.races_leader = true;
                let mut early = self.rng.below(context.delay_max * 3 / 2);
                if self.rng.permille(300) {
                    let idle = (lease.ttl.duration() / 2).max(Duration::from_secs(1));
                    early += (lease.ttl.duration() + MARGIN - idle).as_micros() as u64;
                }
                self.paused_until = Moment(lease.timer_end.0.saturating_sub(early));
            }
            _ => {
                context.checks.leases.counts.add(Case::HolderDies);
                self.die();
            }
        }
    }

    fn work(&mut self, id: LeaseId, context: &Context<'_>) {
        let (Some(lease), model) = (&self.lease, &context.checks.model) else { return };
        let current = model.bounds().current;
        match &lease.role {
            Role::NotQueued if self.wants_lock => {
                self.act(Purpose::Enqueue, &Action::Txn(enqueue(LOCK, id, Bytes::new())), context);
            }
            Role::NotQueued if self.rng.permille(700) => self.write_keys(id, Vec::new(), context),
            Role::NotQueued => {
                // An operator deletes the key of a contender, or sets a key without a lease.
                let prefix = Keys::Prefix(lock_prefix(LOCK));
                let victim = model.range(&prefix, current).find(|_| self.rng.permille(200));
                let condition = Condition::None;
                let operation = match victim {
                    Some(victim) => Operation::Delete { key: &victim.key, condition },
                    None => {
                        Operation::Set { key: self.rng.pick(&DATA_KEYS), value: b"", condition }
                    }
                };
                let tag = self.next_tag(context);
                let command = Command { session: Some(tag), operation }.to_bytes();
                self.call(Purpose::Other, Request::Write(tag, command), context);
            }
            Role::Waiting(_, key, seen)
                if model.changes(key, Revision(seen.0 + 1), current).next().is_none() => {}
            Role::Queued(_) | Role::Waiting(..) => {
                self.call(Purpose::ReadQueue, Request::ReadQueue, context);
            }
            Role::Holding(held) => {
                // A command that it has started under its former lock may still run.
                let fences = match (self.rng.below(5), self.former.clone()) {
                    (0, Some(former)) => vec![former],
                    (1, Some(former)) => vec![held.fence.clone(), former],
                    _ => vec![held.fence.clone()],
                };
                if self.rng.permille(150) && model.bounds().level >= FeatureLevel::FENCES {
                    let revision = Revision(model.bounds().compacted.0 + 1);
                    self.act(Purpose::Other, &Action::FencedCompact(revision, fences), context);
                } else {
                    self.write_keys(id, fences, context);
                }
            }
        }
    }

    pub(super) fn on_answer(
        &mut self,
        Call { purpose, sent, .. }: Call,
        answer: Answer,
        context: &mut Context<'_>,
    ) -> Result<(), Broken> {
        let fence = |lease: &HeldLease, token| Fence::new(lock_key(LOCK, lease.grant.id), token);
        match (purpose, answer, &mut self.lease) {
            (Purpose::Grant(ttl), Answer::Lease(grant, timer_end), _) => {
                let (validity, role) = (LeaseValidity::new(ttl, sent.holder), Role::NotQueued);
                self.lease = Some(HeldLease {
                    grant,
                    ttl,
                    validity,
                    sent,
                    timer_end,
                    role,
                    races_leader: false,
                });
            }
            (Purpose::KeepAlive, Answer::Lease(grant, end), Some(it)) if grant == it.grant => {
                it.validity.on_renewed(sent.holder, self.clock.read(context.now));
                // Only if no keep-alive follows does it show from when a slow one is counted.
                let is_slow = self.clock.read(context.now) > sent.holder + 2 * MARGIN;
                (it.sent, it.timer_end) = (sent, end);
                if is_slow && !context.is_calm && self.rng.permille(300) {
                    self.paused_until = end + self.rng.below(TICK_MICROS_MAX);
                }
            }
            (Purpose::KeepAlive, ..) => self.drop_lease(),
            (Purpose::Enqueue, Answer::Queue(revision, queue), Some(lease)) => {
                lease.role = Role::Queued(fence(lease, revision));
                self.on_queue(revision, &queue, context);
            }
            // Its results are compacted.
            (Purpose::Enqueue, Answer::Applied(Applied::Txn(outcome)), Some(lease)) => {
                lease.role = Role::Queued(fence(lease, outcome.revision));
            }
            (_, Answer::Queue(revision, queue), _) => self.on_queue(revision, &queue, context),
            (_, Answer::Applied(Applied::Rejected(Rejection::LeaseExists(id))), _)
                if self.rng.permille(300) =>
            {
                self.revoke(id, context);
            }
            (_, Answer::Applied(applied), _) => match refusal_of(applied) {
                Some(Refusal::Full { .. }) => self.wants_lock &= purpose != Purpose::Enqueue,
                Some(_) => self.session = None,
                None => {}
            },
            _ => {}
        }
        self.check_validity(context.now, context.checks)
    }

    fn on_queue(&mut self, revision: Revision, queue: &[KeyVersion], context: &mut Context<'_>) {
        let is_valid = self.has_valid_lease(context.now);
        let Some(lease) = self.lease.as_mut().filter(|_| is_valid) else { return };
        let (Role::Queued(fence) | Role::Waiting(fence, ..)) = &lease.role else { return };
        let entries = queue.iter().map(|it| QueueEntry {
            key: &it.key,
            create_revision: it.state.create_revision,
            lease: it.lease,
        });
        let (fence, id, counts) =
            (fence.clone(), lease.grant.id, &mut context.checks.leases.counts);
        match queue_position(&fence, &entries.collect::<Vec<_>>()) {
            QueuePosition::First => {
                counts.add(Case::Acquired);
                counts.add_if(Case::AcquiredAfterWaiting, matches!(lease.role, Role::Waiting(..)));
                counts.add_if(Case::AcquiredAtRest, context.is_calm);
                lease.role = Role::Holding(Acquisition { fence, revision });
                self.wants_lock = false;
            }
            QueuePosition::Behind(key) => {
                lease.role = Role::Waiting(fence, Keys::Key(key.clone()), revision);
            }
            QueuePosition::Missing => {
                counts.add(Case::OwnKeyMissing);
                self.revoke(id, context);
            }
            QueuePosition::BlockedBy(key) => unreachable!("{key:?} was set with a lease"),
        }
    }

    fn ask_for_lease(&mut self, id: Option<LeaseId>, context: &Context<'_>) {
        // A long lease that is abandoned would block the lock, or the holder's own id.
        let is_long = id.is_none() && !self.wants_lock && self.rng.permille(300);
        let ttl = if is_long { LONG_TTL } else { draw_ttl(&mut self.rng) };
        self.act(Purpose::Grant(ttl), &Action::Grant(id, ttl), context);
    }

    fn revoke(&mut self, id: LeaseId, context: &Context<'_>) {
        self.drop_lease();
        // The lock is the one that ends with this lease, or an earlier one.
        let has_fences = context.checks.model.bounds().level >= FeatureLevel::FENCES;
        let action = match self.former.clone().filter(|_| has_fences && self.rng.permille(200)) {
            Some(fence) => Action::FencedRevoke(id, vec![fence]),
            None => Action::Revoke(id),
        };
        self.act(Purpose::Other, &action, context);
    }

    fn write_keys(&mut self, id: LeaseId, fences: Vec<Fence>, context: &Context<'_>) {
        let mut txn = draw_txn(&mut self.rng, &context.checks.model, id);
        txn.fences = fences;
        self.act(Purpose::Other, &Action::Txn(txn), context);
    }

    fn act(&mut self, purpose: Purpose, action: &Action, context: &Context<'_>) {
        let tag = self.next_tag(context);
        self.call(purpose, Request::Write(tag, action.to_bytes(Some(tag))), context);
    }

    fn next_tag(&mut self, context: &Context<'_>) -> SessionTag {
        let (start, sequence) = (context.checks.committed().0, self.sequence + 1);
        let new = || SessionId { start, nonce: self.rng.draw() };
        let lowest_unanswered = self.calls.keys().next().copied().unwrap_or(sequence);
        SessionTag { session: *self.session.get_or_insert_with(new), sequence, lowest_unanswered }
    }

    fn call(&mut self, purpose: Purpose, request: Request, context: &Context<'_>) {
        self.sequence += 1;
        let sent = SentAt { holder: self.clock.read(context.now), servers: context.times.clone() };
        self.calls.insert(self.sequence, Call { purpose, request, sent, attempts: 0 });
    }
}
