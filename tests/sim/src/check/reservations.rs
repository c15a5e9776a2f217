//! Member reservations and the changes that name a member by its number. Each committed
//! configuration is compared with the one before it, and with the responses to the operator.
//!
//! No invariant here says that a reservation counts toward no quorum. The end of a run shows that:
//! a bare majority of the voters must serve while reservations are open.

use std::collections::{BTreeMap, BTreeSet};

use kvstore::service::{NumberedChange, member_number};
use raft::node::{
    Change, Configuration, Event, Index, LearnerPlan, Member, Node, NodeId, Reservation,
    ReservedRole, Term,
};

use super::Broken;

const CLAIMED_ONCE: &str = "a reservation is claimed once";
const PERSISTS: &str = "a reservation lasts until it is claimed or removed";
const KEEPS_NUMBER: &str = "a member keeps its number";
const HAS_ROLE: &str = "a member has its reserved role";
const TRUTHFUL: &str = "a member change is reported truthfully";
const KEEPS_URLS: &str = "URLs last as long as their address";
const AWAITS_VOTERS: &str = "a restored cluster waits for its voters";

/// The situations that must occur in some run, by their names in the report.
const NAMES: [&str; 18] = [
    "member_has_urls",
    "reservation_made",
    "reservation_removed",
    "reservation_claimed_by_a_voter",
    "reservation_claimed_by_a_learner",
    "reservation_claimed_by_an_ordinary_change",
    "reservation_claim_lost",
    "reservation_kept_after_a_move",
    "reservation_joiner_wiped_before_its_claim",
    "reservation_joiner_wiped_after_its_claim",
    "reservation_open_with_a_bare_quorum",
    "member_change_acknowledged",
    "member_change_not_applied",
    "member_change_unknown",
    "member_removed_by_number",
    "member_promoted_by_number",
    "restored_cluster_refuses_a_client",
    "restored_cluster_begins_to_serve",
];

/// What the operator was told about a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Told {
    Applied,
    NotApplied,
    /// The response says so, or there is none yet.
    Unknown,
}

/// What has become of a committed reservation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Open,
    Claimed(Member),
    /// It was removed, or the member that claimed it was.
    Gone,
}

/// A committed change that only a request of the operator can explain.
#[derive(Debug)]
struct Effect {
    /// The invariant that is broken if no such request was ever submitted.
    invariant: &'static str,
    what: String,
    /// The positions of the earlier requests that ask for this change.
    causes: Vec<usize>,
}

/// The model of the reservations.
#[derive(Debug, Default)]
pub(crate) struct Reservations {
    /// Configuration entries that are not known to be committed.
    appended: BTreeMap<(Index, Term), Configuration>,
    /// Everything up to this index has been checked.
    checked: Index,
    committed: Configuration,
    reserved: BTreeMap<u64, (Reservation, State)>,
    /// The URLs that each listed address was reserved with.
    urls: BTreeMap<String, Vec<String>>,
    requests: Vec<(NumberedChange, Told)>,
    /// The requests before this position can no longer take effect.
    ended_requests: usize,
    effects: Vec<Effect>,
    /// The numbers of all members and reservations that were ever removed.
    removed: BTreeSet<u64>,
    /// The numbers of all members that ever voted or were going to.
    promoted: BTreeSet<u64>,
    /// The members of all committed configurations.
    admitted: BTreeSet<Member>,
    /// The servers for which a leader has begun a claim.
    claimants: BTreeSet<Member>,
    /// The members to which an ordinary change may have given a role.
    assigned: BTreeSet<Member>,
    /// The members that an ordinary change may have removed.
    dismissed: BTreeSet<Member>,
    /// The number of voters that a restored cluster has yet to reach.
    voters_required: Option<usize>,
    counts: BTreeMap<&'static str, u64>,
}

impl Reservations {
    /// A process has started. The first one has the initial configuration.
    pub(crate) fn on_started(&mut self, node: &Node) {
        if self.admitted.is_empty() {
            self.committed = node.configuration().clone();
            self.admitted.extend(self.committed.members());
        }
    }

    /// The run starts with one server that was restored with these reservations.
    pub(crate) fn on_restored(&mut self, index: Index, reserved: &[Reservation]) {
        self.checked = index;
        self.reserved = reserved.iter().map(|it| (it.id, (it.clone(), State::Open))).collect();
        let listed = 1 + reserved.len();
        self.voters_required = Some(listed / 2 + 1).filter(|required| *required > 1);
    }

    /// Whether the cluster was restored and has too few voters to serve.
    pub(crate) fn awaits_voters(&self) -> bool {
        self.voters_required.is_some()
    }

    /// A client has a response. `is_served` is false for an error.
    pub(crate) fn on_client_response(&mut self, is_served: bool) -> Result<(), Broken> {
        self.count_if("restored_cluster_refuses_a_client", self.awaits_voters());
        self.check_idle(is_served, "a client is served")
    }

    /// Nothing of this kind may have happened while a restored cluster waits.
    pub(crate) fn check_idle(&self, has_happened: bool, what: &str) -> Result<(), Broken> {
        let Some(required) = self.voters_required.filter(|_| has_happened) else { return Ok(()) };
        Err(Broken::new(AWAITS_VOTERS, format!("{what} before there are {required} voters")))
    }

    /// The operator submits a change. Returns the position of the request.
    pub(crate) fn on_submitted(&mut self, change: NumberedChange) -> usize {
        self.requests.push((change, Told::Unknown));
        self.requests.len() - 1
    }

    pub(crate) fn on_told(&mut self, request: usize, told: Told) -> Result<(), Broken> {
        self.requests[request].1 = told;
        self.count_if("member_change_acknowledged", told == Told::Applied);
        self.count_if("member_change_not_applied", told == Told::NotApplied);
        self.count_if("member_change_unknown", told == Told::Unknown);
        let change = &self.requests[request].0;
        if told == Told::Applied && !self.has_taken_effect(change) {
            let what = format!("{change:?} is acknowledged, but not committed");
            return Err(Broken::new(TRUTHFUL, what));
        }
        let mut effects = self.effects.iter().filter(|effect| effect.causes.contains(&request));
        effects.try_for_each(|effect| self.check_cause(effect))
    }

    /// No server holds a request any more, and none is in flight.
    pub(crate) fn on_requests_ended(&mut self) {
        self.ended_requests = self.requests.len();
    }

    /// The changes that may still take effect.
    pub(crate) fn undecided(&self) -> impl Iterator<Item = &NumberedChange> {
        let requests = self.requests[self.ended_requests..].iter();
        let unknown = requests.filter(|(_, told)| *told == Told::Unknown).map(|(change, _)| change);
        unknown.filter(|change| !self.has_taken_effect(change))
    }

    /// A leader with this configuration is asked for a change that names servers by their ids.
    pub(crate) fn on_ordinary_change(&mut self, configuration: &Configuration, change: &Change) {
        let named = |id: NodeId| configuration.members().filter(move |member| member.id == id);
        match *change {
            Change::AddVoter { member, .. } | Change::AddLearner { member, .. } => {
                self.assigned.insert(member);
            }
            Change::Promote(id) => self.assigned.extend(named(id)),
            Change::Remove(id) => self.dismissed.extend(named(id)),
            Change::Replace { old, member, .. } => {
                self.assigned.insert(member);
                self.dismissed.extend(named(old));
            }
        }
    }

    pub(crate) fn on_claim_begun(&mut self, member: Member) {
        self.claimants.insert(member);
    }

    /// Whether the server has never been a member, and no ordinary change has tried to add it.
    pub(crate) fn is_new(&self, member: Member) -> bool {
        !self.admitted.contains(&member) && !self.assigned.contains(&member)
    }

    /// Whether a leader has begun a claim for a new server, and that claim is not committed.
    pub(crate) fn is_claiming(&self, member: Member) -> bool {
        self.claimants.contains(&member) && self.is_new(member)
    }

    /// The committed reservations that are open.
    pub(crate) fn open(&self) -> impl Iterator<Item = &Reservation> {
        self.reserved.values().filter(|(_, state)| *state == State::Open).map(|(it, _)| it)
    }

    /// Whether the server has claimed a reservation for a voter, and does not vote yet.
    pub(crate) fn is_owed_a_vote(&self, member: Member) -> bool {
        let is_claimed = |(reservation, state): &(Reservation, State)| {
            *state == State::Claimed(member) && reservation.role == ReservedRole::Voter
        };
        self.committed.learner(member).is_some()
            && !self.assigned.contains(&member)
            && self.reserved.values().any(is_claimed)
    }

    /// Collects the configurations that a server has appended in a turn, and still has in its log.
    pub(crate) fn on_events(&mut self, node: &Node, events: &[Event]) {
        let mut end = node.configuration_index().next();
        for event in events.iter().rev() {
            if let Event::MembersChanged { index, configuration } = event
                && *index < end
            {
                end = *index;
                if let Some(term) = node.term_at(end).filter(|_| end > self.checked) {
                    self.appended.entry((end, term)).or_insert_with(|| configuration.clone());
                }
            }
        }
    }

    /// Checks the configurations up to `commit`. Returns whether there was a new one.
    pub(crate) fn on_committed(
        &mut self,
        commit: Index,
        term_at: impl Fn(Index) -> Option<Term>,
    ) -> Result<bool, Broken> {
        self.checked = self.checked.max(commit);
        let mut has_changed = false;
        while let Some(entry) = self.appended.first_entry().filter(|it| it.key().0 <= commit) {
            let ((index, term), next) = entry.remove_entry();
            if term_at(index) == Some(term) {
                let result = self.check_next(&next);
                (self.committed, has_changed) = (next, true);
                result.map_err(|it| Broken { what: format!("at {index}: {}", it.what), ..it })?;
            } else {
                let is_claim = next.members().any(|member| self.is_claiming(member));
                self.count_if("reservation_claim_lost", is_claim);
            }
        }
        Ok(has_changed)
    }

    pub(crate) fn count_if(&mut self, name: &'static str, has_occurred: bool) {
        if has_occurred {
            assert!(NAMES.contains(&name), "`{name}` is missing among the counters");
            *self.counts.entry(name).or_default() += 1;
        }
    }

    pub(crate) fn named(&self) -> [(&'static str, u64); NAMES.len()] {
        NAMES.map(|name| (name, self.counts.get(name).copied().unwrap_or(0)))
    }

    fn has_taken_effect(&self, change: &NumberedChange) -> bool {
        match change {
            NumberedChange::Reserve(reservation)
            | NumberedChange::ReserveWithUrls(reservation, _) => {
                self.reserved.contains_key(&reservation.id)
            }
            NumberedChange::Remove(number) => self.removed.contains(number),
            NumberedChange::Promote(number) => self.promoted.contains(number),
            NumberedChange::Update(..) => unreachable!("simulated servers have fixed addresses"),
        }
    }

    fn check_next(&mut self, next: &Configuration) -> Result<(), Broken> {
        let before = self.committed.clone();
        let has_moved = next.voting().all(|voter| !before.contains(voter.member));
        self.count_if("reservation_kept_after_a_move", has_moved && self.open().next().is_some());
        self.admitted.extend(next.members());
        let promoted = next.members().filter(|member| will_vote(next, *member));
        self.promoted.extend(promoted.map(|member| member_number(next, member)));
        let leaving =
            before.members().filter(|it| is_listed(&before, *it) && !is_listed(next, *it));
        let leaving: Vec<Member> = leaving.collect();
        self.removed.extend(leaving.iter().map(|member| member_number(&before, *member)));
        if self.voters_required.take_if(|required| next.voters().len() >= *required).is_some() {
            self.count_if("restored_cluster_begins_to_serve", true);
        }
        self.check_open(next)?;
        for reservation in self.open().cloned().collect::<Vec<Reservation>>() {
            if !next.reservations().contains(&reservation) {
                self.check_closed(reservation, &before, next)?;
            }
        }
        self.check_numbers(next)?;
        self.check_urls(next)?;
        match has_moved {
            true => Ok(()),
            false => self.check_members(&leaving, &before, next),
        }
    }

    /// An open reservation was open before or was requested, and no member has its address.
    fn check_open(&mut self, next: &Configuration) -> Result<(), Broken> {
        for reservation in next.reservations() {
            if let Some((member, _)) = next.addresses().find(|(_, at)| reservation.is_at(at)) {
                let what = format!("{reservation:?} is open although {member} is at its address");
                return Err(Broken::new(CLAIMED_ONCE, what));
            }
            match self.reserved.get(&reservation.id) {
                Some((known, State::Open)) if known == reservation => {}
                Some(known) => {
                    let what = format!("{reservation:?} is open, but was {known:?}");
                    return Err(Broken::new(PERSISTS, what));
                }
                None => {
                    self.reserved.insert(reservation.id, (reservation.clone(), State::Open));
                    self.count_if("reservation_made", true);
                    let request = self.request_for(reservation);
                    if let NumberedChange::ReserveWithUrls(_, urls) = &request {
                        self.urls.insert(reservation.address.clone(), urls.as_slice().to_vec());
                    }
                    self.add_effect(TRUTHFUL, format!("{reservation:?} is made"), &[request])?;
                }
            }
        }
        Ok(())
    }

    fn request_for(&self, reservation: &Reservation) -> NumberedChange {
        let has_urls = |change: &&NumberedChange| match change {
            NumberedChange::ReserveWithUrls(requested, _) => requested == reservation,
            _ => false,
        };
        let request = self.requests.iter().map(|(change, _)| change).find(has_urls);
        request.cloned().unwrap_or_else(|| NumberedChange::Reserve(reservation.clone()))
    }

    fn check_urls(&mut self, next: &Configuration) -> Result<(), Broken> {
        let is_member = |address: &str| next.addresses().any(|(_, at)| at == address);
        self.urls.retain(|at, _| is_member(at) || next.reservation_at(at).is_some());
        self.count_if("member_has_urls", self.urls.keys().any(|at| is_member(at)));
        let found = next.urls().iter().map(|it| (it.address.clone(), it.urls.clone()));
        match BTreeMap::from_iter(found) {
            found if found == self.urls => Ok(()),
            found => Err(Broken::new(KEEPS_URLS, format!("{found:?} instead of {:?}", self.urls))),
        }
    }

    /// A reservation that is no longer open was claimed by a new member, or removed on request.
    fn check_closed(
        &mut self,
        reservation: Reservation,
        before: &Configuration,
        next: &Configuration,
    ) -> Result<(), Broken> {
        let (number, role) = (reservation.id, reservation.role);
        let claimant = next.addresses().find(|(_, address)| reservation.is_at(address));
        let Some((member, _)) = claimant else {
            let what = format!("{reservation:?} is gone");
            self.reserved.insert(number, (reservation, State::Gone));
            self.removed.insert(number);
            self.count_if("reservation_removed", true);
            return self.add_effect(PERSISTS, what, &[NumberedChange::Remove(number)]);
        };
        self.reserved.insert(number, (reservation, State::Claimed(member)));
        if before.contains(member) {
            let what = format!("{member} claims {number}, but is already a member");
            return Err(Broken::new(CLAIMED_ONCE, what));
        }
        // An operator who adds the server by its id also chooses its role.
        if self.assigned.contains(&member) {
            self.count_if("reservation_claimed_by_an_ordinary_change", true);
            return Ok(());
        }
        self.count_if("reservation_claimed_by_a_voter", role == ReservedRole::Voter);
        self.count_if("reservation_claimed_by_a_learner", role == ReservedRole::Learner);
        if will_vote(next, member) == (role == ReservedRole::Voter) {
            return Ok(());
        }
        let what = format!("{number} is for a {role:?}, but {:?} claims it", next.learner(member));
        Err(Broken::new(HAS_ROLE, what))
    }

    /// Exactly the members that have claimed a reservation have its number.
    fn check_numbers(&mut self, next: &Configuration) -> Result<(), Broken> {
        let mut numbers = BTreeMap::new();
        for (number, (_, state)) in &mut self.reserved {
            match *state {
                State::Claimed(member) if next.contains(member) => {
                    numbers.insert(member, *number);
                }
                State::Claimed(_) => *state = State::Gone,
                State::Open | State::Gone => {}
            }
        }
        for member in next.members() {
            let (found, expected) = (next.claimed_id(member), numbers.get(&member).copied());
            if found != expected {
                let invariant = if expected.is_some() { KEEPS_NUMBER } else { CLAIMED_ONCE };
                let what = format!("{member} has the number {found:?}, not {expected:?}");
                return Err(Broken::new(invariant, what));
            }
        }
        Ok(())
    }

    /// A member is removed or promoted only on request.
    fn check_members(
        &mut self,
        leaving: &[Member],
        before: &Configuration,
        next: &Configuration,
    ) -> Result<(), Broken> {
        for member in leaving {
            if !self.dismissed.contains(member) {
                // A removal applies to every incarnation of a server.
                let namesakes = before.members().filter(|other| other.id == member.id);
                let requests: Vec<NumberedChange> =
                    namesakes.map(|it| NumberedChange::Remove(member_number(before, it))).collect();
                self.count_if("member_removed_by_number", true);
                self.add_effect(TRUTHFUL, format!("{member} is removed"), &requests)?;
            }
        }
        for member in before.members().filter(|it| !will_vote(before, *it)) {
            if will_vote(next, member) && !self.assigned.contains(&member) {
                let request = NumberedChange::Promote(member_number(before, member));
                self.count_if("member_promoted_by_number", true);
                self.add_effect(HAS_ROLE, format!("{member} is promoted"), &[request])?;
            }
        }
        Ok(())
    }

    /// Records a committed change that one of `requests` must have caused.
    fn add_effect(
        &mut self,
        invariant: &'static str,
        what: String,
        requests: &[NumberedChange],
    ) -> Result<(), Broken> {
        let causes = (0..self.requests.len()).filter(|it| requests.contains(&self.requests[*it].0));
        let effect = Effect { invariant, what, causes: causes.collect() };
        let result = self.check_cause(&effect);
        self.effects.push(effect);
        result
    }

    fn check_cause(&self, Effect { invariant, what, causes }: &Effect) -> Result<(), Broken> {
        if causes.is_empty() {
            return Err(Broken::new(invariant, format!("{what} without a request")));
        }
        if causes.iter().all(|request| self.requests[*request].1 == Told::NotApplied) {
            let what = format!("{what}, but every request for that was reported as not applied");
            return Err(Broken::new(TRUTHFUL, what));
        }
        Ok(())
    }
}

/// Whether the member remains when the configuration is no longer joint.
fn is_listed(configuration: &Configuration, member: Member) -> bool {
    configuration.learner(member).is_some()
        || configuration.voters().iter().any(|voter| voter.member == member)
}

/// Whether the member votes, or will as soon as it has caught up.
fn will_vote(configuration: &Configuration, member: Member) -> bool {
    let learner = configuration.learner(member);
    configuration.is_voter(member) || learner.is_some_and(|it| it.plan != LearnerPlan::Stay)
}
