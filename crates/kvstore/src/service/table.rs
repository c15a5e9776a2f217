//! The table of all requests in flight, and the queues that follow from their stages.

use std::collections::BTreeSet;
use std::ops::{Index, IndexMut};
use std::time::Duration;

use raft::node::Member;
use slab::Slab;

use super::forward::attempts::Attempts;
use super::forward::message::Attempt;
use super::prefix_reservations::PrefixReservations;
use super::proposal::Proposal;
use super::request::{Access, Operation, Request, Requester, Routing};
use super::stage::Stage;
use crate::store::Revision;

/// The memory that requests in flight may use. Further requests are rejected.
pub(crate) const PENDING_BYTES_MAX: u64 = 256 << 20;

/// The place of a request in the table. It is also the replica's token or read ID for the request.
pub(super) type Key = usize;

/// Where the response to a request goes.
#[derive(Debug)]
pub(super) enum Origin<R> {
    /// To a front end of this server.
    Local(R),
    /// To the member that has forwarded this attempt.
    Member(Box<(Member, Attempt)>),
    /// To the publisher of client URLs, which has made the proposal for this member.
    ClientUrls(Box<Member>),
    /// Nowhere, because the request has ended. Its entry stays until the replica has completed it,
    /// so that the completion cannot reach a later request with the same key.
    Ended,
}

/// A request in flight.
#[derive(Debug)]
pub(super) struct Pending<R> {
    pub(super) origin: Origin<R>,
    pub(super) request: Request,
    pub(super) arrived: Duration,
    /// The attempts of a request that this server forwards. While this server leads, the request
    /// itself passes through the stages of the current attempt.
    pub(super) attempts: Option<Attempts>,
    stage: Stage,
    /// Orders the requests in the queues, and names a forwarded request in messages.
    serial: u64,
    /// The memory that it is assumed to use.
    bytes: u64,
    /// It is a command of this server's own clients, to which admission control applies.
    is_client_command: bool,
}

impl<R> Pending<R> {
    pub(super) fn stage(&self) -> &Stage {
        &self.stage
    }

    pub(super) fn serial(&self) -> u64 {
        self.serial
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn is_client_command(&self) -> bool {
        self.is_client_command
    }

    pub(super) fn proposal(&self) -> Option<&Proposal> {
        if let Operation::Propose(it) = &self.request.operation { Some(it) } else { None }
    }

    pub(super) fn proposal_mut(&mut self) -> Option<&mut Proposal> {
        if let Operation::Propose(it) = &mut self.request.operation { Some(it) } else { None }
    }

    /// Whether this is a write that has been applied or may still be. If it ends without a result,
    /// its outcome is unknown. Any other request that ends without a result was not applied.
    pub(super) fn may_be_applied(&self) -> bool {
        let is_undecided = self.attempts.as_ref().is_some_and(|it| it.undecided_count() > 0);
        self.request.operation.access() == Access::Write
            && (matches!(self.stage, Stage::Replicating { .. }) || is_undecided)
    }

    /// A membership change has no session, so it is not sent again while an attempt is undecided.
    /// A late attempt could otherwise bring back a reservation that was removed in between.
    pub(super) fn may_be_retried(&self) -> bool {
        self.request.operation.numbered_change().is_none() || !self.may_be_applied()
    }
}

impl<R: Requester> Pending<R> {
    pub(super) fn is_cancelled(&self) -> bool {
        matches!(&self.origin, Origin::Local(requester) if requester.is_cancelled())
    }
}

/// The keys of the waiting requests, in the order in which they continue, and the sums over all
/// requests. Everything here is derived from the entries of the table, by [`Queues::update`].
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Queues {
    /// [`Stage::AwaitsAttempt`]. Lease requests come first, so that a keep-alive does not wait for
    /// a backlog of writes. Retries precede new writes, which may need their room in a session.
    pub(super) attempt: BTreeSet<(bool, u64, Key)>,
    /// [`Stage::AwaitsValues`].
    pub(super) values: BTreeSet<(u64, Key)>,
    /// [`Stage::AwaitsQuota`].
    pub(super) quota: BTreeSet<(u64, Key)>,
    /// [`Stage::AwaitsReset`].
    pub(super) reset: BTreeSet<(u64, Key)>,
    /// [`Stage::AwaitsRevision`].
    pub(super) revision: BTreeSet<(Revision, Key)>,
    /// The waits for a leader or a revision, which end punctually.
    pub(super) timers: BTreeSet<(Duration, Key)>,
    /// The number of requests in [`Stage::AwaitsAdmission`], and of those that are to be forwarded.
    pub(super) unadmitted_writes: u64,
    pub(super) unadmitted_calls: u64,
    /// The size of the client commands that have been admitted.
    pub(super) admitted_bytes: u64,
    /// The part of the storage quota that writes hold.
    pub(super) reserved_bytes: u64,
    /// The memory that all requests are assumed to use.
    pub(super) bytes: u64,
}

/// Whether a request enters or leaves its stage.
#[derive(Clone, Copy)]
enum Move {
    Enter,
    Leave,
}

impl Move {
    #[inline(always)]
    fn count(self, sum: &mut u64, amount: u64) {
        match self {
            Move::Enter => *sum += amount,
            Move::Leave => *sum -= amount,
        }
    }

    fn queue<T: Ord>(self, queue: &mut BTreeSet<T>, item: T) {
        let has_changed = match self {
            Move::Enter => queue.insert(item),
            Move::Leave => queue.remove(&item),
        };
        assert!(has_changed, "a request is in the queues of its stage, and in no other");
    }
}

impl Queues {
    #[inline(always)]
    fn update<R>(&mut self, change: Move, key: Key, pending: &Pending<R>) {
        let Pending { request, stage, serial, bytes, .. } = pending;
        change.count(&mut self.bytes, *bytes);
        if pending.is_client_command && !matches!(stage, Stage::AwaitsAdmission { .. }) {
            change.count(&mut self.admitted_bytes, *bytes);
        }
        match *stage {
            Stage::Running | Stage::Confirming | Stage::AwaitsResult { .. } => {}
            Stage::Replicating { reserved } => change.count(&mut self.reserved_bytes, reserved),
            Stage::AwaitsAdmission { .. } => {
                change.count(&mut self.unadmitted_writes, 1);
                let is_call = request.routing == Routing::Forward;
                change.count(&mut self.unadmitted_calls, is_call.into());
            }
            Stage::AwaitsAttempt => {
                let is_write = !matches!(request.operation, Operation::Lease(_));
                change.queue(&mut self.attempt, (is_write, *serial, key));
            }
            Stage::AwaitsLeader { until } => change.queue(&mut self.timers, (until, key)),
            Stage::AwaitsValues(_) => change.queue(&mut self.values, (*serial, key)),
            Stage::AwaitsQuota => change.queue(&mut self.quota, (*serial, key)),
            Stage::AwaitsReset => change.queue(&mut self.reset, (*serial, key)),
            Stage::AwaitsRevision(revision) => {
                change.queue(&mut self.revision, (revision, key));
                change.queue(&mut self.timers, (request.deadline, key));
            }
        }
    }
}

/// The requests in flight. Indexing panics if no request has the key: the service keeps a key only
/// for as long as its request exists.
#[derive(Debug)]
pub(super) struct RequestTable<R> {
    entries: Slab<Pending<R>>,
    queues: Queues,
    next_serial: u64,
    pub(super) prefixes: PrefixReservations,
}

impl<R> RequestTable<R> {
    /// `nonce` is new at each start. The leader may still respond to an attempt of this server's
    /// previous start, and that response must not match a request of this one.
    pub(super) fn new(nonce: u64) -> RequestTable<R> {
        let (queues, prefixes) = Default::default();
        RequestTable { entries: Slab::new(), queues, next_serial: nonce / 2, prefixes }
    }

    /// Adds a request in [`Stage::Running`].
    #[inline(always)]
    pub(super) fn insert(&mut self, origin: Origin<R>, request: Request, now: Duration) -> Key {
        let is_client_command =
            matches!((&origin, &request.operation), (Origin::Local(_), Operation::Propose(_)));
        let (bytes, serial, place) =
            (request.operation.bytes(), self.take_serial(), self.entries.vacant_entry());
        let key = place.key();
        let pending = place.insert(Pending {
            origin,
            request,
            arrived: now,
            attempts: None,
            stage: Stage::Running,
            serial,
            bytes,
            is_client_command,
        });
        self.queues.update(Move::Enter, key, pending);
        key
    }

    /// Moves a request to another stage, and with that between the queues. No other function
    /// changes a stage. A request that runs again gives up its part of every quota. Returns the
    /// previous stage.
    #[inline(always)]
    pub(super) fn set_stage(&mut self, key: Key, stage: Stage) -> Stage {
        let pending = self.entries.index_mut(key);
        if matches!(stage, Stage::Running) {
            self.prefixes.release(key);
        } else {
            assert!(matches!(pending.stage, Stage::Running), "only a running request can wait");
        }
        self.queues.update(Move::Leave, key, pending);
        let previous = std::mem::replace(&mut pending.stage, stage);
        self.queues.update(Move::Enter, key, pending);
        previous
    }

    /// Orders a running request after all others.
    pub(super) fn renumber(&mut self, key: Key) {
        let serial = self.take_serial();
        let pending = self.entries.index_mut(key);
        assert!(matches!(pending.stage, Stage::Running), "queues order requests by their serials");
        pending.serial = serial;
    }

    #[inline(always)]
    pub(super) fn remove(&mut self, key: Key) -> Origin<R> {
        let pending = self.entries.remove(key);
        assert!(!pending.stage.is_with_replica(), "the replica still uses the key");
        self.queues.update(Move::Leave, key, &pending);
        self.prefixes.release(key);
        pending.origin
    }

    fn take_serial(&mut self) -> u64 {
        self.next_serial += 1;
        self.next_serial
    }

    pub(super) fn queues(&self) -> &Queues {
        &self.queues
    }

    /// What the queues must contain.
    pub(super) fn derive_queues(&self) -> Queues {
        let mut queues = Queues::default();
        self.iter().for_each(|(key, pending)| queues.update(Move::Enter, key, pending));
        queues
    }

    /// The request with a key that may be out of date.
    pub(super) fn find(&self, key: Key) -> Option<&Pending<R>> {
        self.entries.get(key)
    }

    /// The keys of the requests that satisfy a condition, oldest first.
    pub(super) fn keys_where(&self, condition: impl Fn(&Pending<R>) -> bool) -> Vec<Key> {
        let found = self.iter().filter(|(_, pending)| condition(pending));
        let mut keys: Vec<Key> = found.map(|(key, _)| key).collect();
        keys.sort_unstable_by_key(|key| self[*key].serial);
        keys
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (Key, &Pending<R>)> {
        self.entries.iter()
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }
}

impl<R> Index<Key> for RequestTable<R> {
    type Output = Pending<R>;

    #[inline(always)]
    fn index(&self, key: Key) -> &Pending<R> {
        self.entries.index(key)
    }
}

impl<R> IndexMut<Key> for RequestTable<R> {
    #[inline(always)]
    fn index_mut(&mut self, key: Key) -> &mut Pending<R> {
        self.entries.index_mut(key)
    }
}

/// The key for a token or a read ID.
pub(super) fn key_of(number: u64) -> Key {
    usize::try_from(number).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::{Admin, Caller, NumberedChange};
    use crate::wire::lease::LeaseSubject;

    fn request(operation: Operation) -> Request {
        let (caller, routing, deadline) = (Caller::Anonymous, Routing::Forward, Duration::MAX);
        Request { caller, connection: 0, deadline, routing, operation }
    }

    #[test]
    fn a_membership_change_that_may_be_applied_is_not_retried() {
        let mut table = RequestTable::new(1);
        let change = Operation::Admin(Box::new(Admin::ChangeByNumber(NumberedChange::Remove(7))));
        let key = table.insert(Origin::Local(()), request(change), Duration::ZERO);
        assert!(table[key].may_be_retried());
        table.set_stage(key, Stage::Replicating { reserved: 0 });
        assert!(!table[key].may_be_retried());
    }

    #[test]
    fn two_starts_of_a_server_number_their_requests_differently() {
        let first_serial = |nonce| {
            let mut table = RequestTable::new(nonce);
            let operation = Operation::Lease(Box::new(LeaseSubject::List(None)));
            let key = table.insert(Origin::Local(()), request(operation), Duration::ZERO);
            table[key].serial()
        };
        assert!(first_serial(u64::MAX).abs_diff(first_serial(1 << 40)) > 1 << 32);
    }
}
