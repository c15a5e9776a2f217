//! An operator who changes the membership as etcd's API does: through any server, with reservations
//! for new members. Leaders claim the reservations for the servers that request to join.

use kvstore::service::{
    Admin, Effect, NumberedChange, Operation, ResponseBody, Routing, ServiceError, member_number,
};
use kvstore::store::{FeatureLevel, UrlList};
use raft::bootstrap::{BootstrapStatus, NextStep};
use raft::node::{
    Change, Configuration, Event, Learner, LearnerPlan, Member, Reservation, ReservedRole,
};
use wal::sim_disk::Random;

use crate::check::Broken;
use crate::check::reservations::Told;

use super::agenda::{MILLISECOND, SECOND};
use super::convergence::{ENTRY_MAX, REST_MAX};
use super::happening::Happening;
use super::host::Waiter;
use super::liveness_deadline::LivenessDeadline;
use super::plan::{NEVER, Plan, SERVERS_MAX};
use super::rng::{RandomExt, Single};
use super::server::{Process, Server, address, number_of};
use super::world::World;

/// The pause between two checks of a leader for a server that may claim a reservation.
const CLAIM_EVERY: u64 = 100 * MILLISECOND;

/// A partition of this length makes the other servers elect a new leader.
const PARTITION_MICROS: u64 = 2 * SECOND;

/// Gives some runs this operator, who needs the feature level of etcd's API.
pub(super) fn plan_member_changes(plan: &mut Plan, rng: &mut Random) {
    let every = rng.pick(&[30 * MILLISECOND, 150 * MILLISECOND, 500 * MILLISECOND]);
    let has_operator = plan.store.reaches_etcd_level() && rng.permille(400);
    plan.store.member_changes_every = if has_operator { every } else { NEVER };
}

impl World {
    /// The operator acts, whether or not its earlier requests have ended.
    pub(super) fn on_member_operator(&mut self) -> Result<(), Broken> {
        if self.has_no_faults {
            return Ok(());
        }
        let (now, every) = (self.now(), self.plan.store.member_changes_every);
        let rng = &mut self.rng.single(Single::MemberOperator, [now.0, 0, 0]);
        self.plan_in(1 + rng.below(2 * every), Happening::MemberOperator);
        self.settle_budget();
        let server = rng.place(self.servers.len());
        let it = &self.servers[server];
        let process = it.process.as_ref().filter(|process| process.level() >= FeatureLevel::ETCD);
        let Some(process) = process.filter(|_| it.busy_until <= now) else { return Ok(()) };
        let members = process.node().configuration().clone();
        let level = process.level();
        let wants_move = !members.reservations().is_empty() && rng.permille(100);
        if wants_move && self.may_harm(server) && self.move_all()? {
            return Ok(());
        }
        let stays = |it: &&Learner| it.plan == LearnerPlan::Stay && !self.budget.is_lost(it.member);
        let learner = any(members.learners().iter().filter(stays), rng);
        if let Some(learner) = learner.filter(|_| rng.permille(300)) {
            let change = NumberedChange::Promote(member_number(&members, learner.member));
            return self.submit_member_change(server, change, rng);
        }
        let change = match rng.below(20) {
            0..=8 => Some(self.draw_reservation(&members, level, rng)),
            9..=13 => self.draw_removal(&members, rng),
            14..=16 => draw_promotion(&members, rng),
            17..=18 => return self.wipe_a_joiner(&members, rng),
            _ => return self.change_again(server),
        };
        change.map_or(Ok(()), |change| self.submit_member_change(server, change, rng))
    }

    /// Submits a change to a server that forwards it, unless the cluster could not bear it.
    fn submit_member_change(
        &mut self,
        server: usize,
        change: NumberedChange,
        rng: &mut Random,
    ) -> Result<(), Broken> {
        if !self.budget.bears_undecided(&change) {
            return Ok(());
        }
        let now = self.now();
        self.trace.tell(now, || format!("s{} is asked for {change:?}", server + 1));
        let waiter = Waiter::MemberChange(self.checks.reservations.on_submitted(change.clone()));
        self.budget.set_undecided(self.checks.reservations.undecided());
        let operation = Operation::Admin(Box::new(Admin::ChangeByNumber(change)));
        let timeout = rng.pick(&[50 * MILLISECOND, SECOND, 5 * SECOND, 5 * SECOND]);
        self.submit(server, waiter, (operation, Routing::Forward), timeout)
    }

    /// Most addresses are those of servers outside the cluster. At some, no server ever starts.
    fn draw_reservation(
        &self,
        members: &Configuration,
        level: FeatureLevel,
        rng: &mut Random,
    ) -> NumberedChange {
        let outside = self.servers.iter().filter(|it| members.address_of(it.member().id).is_none());
        let server = any(outside.map(|it| it.number), rng).filter(|_| rng.permille(800));
        let server = server.unwrap_or_else(|| rng.place(SERVERS_MAX + 1));
        let role = rng.pick(&[ReservedRole::Voter, ReservedRole::Learner]);
        // The operator acts once at a time, so this number is unique.
        let number = SECOND + self.now().0;
        let reservation = Reservation::new(number, address(server), false, role);
        if level < FeatureLevel::LARGE || rng.permille(400) {
            return NumberedChange::Reserve(reservation);
        }
        let urls = UrlList::new(vec![format!("http://u{number}:1")]).unwrap();
        NumberedChange::ReserveWithUrls(reservation, urls)
    }

    fn draw_removal(&self, members: &Configuration, rng: &mut Random) -> Option<NumberedChange> {
        let undecided = self.checks.reservations.undecided();
        let retry = any(undecided.filter(|it| matches!(it, NumberedChange::Remove(_))), rng);
        if retry.is_some() && rng.permille(500) {
            return retry.cloned();
        }
        // A cluster that has shrunk to one voter would hide most faults.
        let number = match rng.permille(if members.voters().len() > 3 { 500 } else { 100 }) {
            true => member_number(members, any(members.members(), rng)?),
            false => any(members.reservations().iter(), rng)?.id,
        };
        Some(NumberedChange::Remove(number))
    }

    /// Wipes a server that waits at a reserved address or has claimed a reservation. A server that
    /// has never had a log has acknowledged nothing, so the fault budget does not protect it.
    fn wipe_a_joiner(&mut self, members: &Configuration, rng: &mut Random) -> Result<(), Broken> {
        let has_claimed = |it: &Server| members.claimed_id(it.member()).is_some();
        let may_be_wiped = |it: &&Server| match it.has_entered {
            true => has_claimed(it) && self.may_harm(it.number),
            false => has_claimed(it) || members.reservation_at(&address(it.number)).is_some(),
        };
        let Some(joiner) = any(self.servers.iter().filter(may_be_wiped), rng) else {
            return Ok(());
        };
        let name = match has_claimed(joiner) {
            true => "reservation_joiner_wiped_after_its_claim",
            false => "reservation_joiner_wiped_before_its_claim",
        };
        self.exchange_disk(joiner.number);
        self.checks.reservations.count_if(name, true);
        Ok(())
    }

    pub(super) fn respond_to_member_change(
        &mut self,
        request: usize,
        result: &Result<ResponseBody, ServiceError>,
    ) -> Result<(), Broken> {
        let told = match result {
            Ok(ResponseBody::MembersChanged(_)) => Told::Applied,
            Ok(other) => unreachable!("{other:?} is not the result of a membership change"),
            Err(error) if error.effect == Effect::Unknown => Told::Unknown,
            Err(_) => Told::NotApplied,
        };
        let (now, error) = (self.now(), result.as_ref().err());
        self.trace.note(&[request as u64, now.0]);
        self.trace.tell(now, || format!("member change {request}: {told:?}, {error:?}"));
        let checked = self.checks.reservations.on_told(request, told);
        self.budget.set_undecided(self.checks.reservations.undecided());
        self.checks.switches.judge(checked)
    }

    /// Checks the configurations that are committed after a server's turn.
    pub(super) fn check_reservations(
        &mut self,
        server: usize,
        events: &[Event],
    ) -> Result<(), Broken> {
        let Some(process) = &self.servers[server].process else { return Ok(()) };
        if self.checks.on_configurations(process, events)? {
            self.budget.set_undecided(self.checks.reservations.undecided());
        }
        Ok(())
    }

    /// Each server that takes itself for the leader looks for a server that may claim.
    pub(super) fn on_claim_timer(&mut self) -> Result<(), Broken> {
        if self.has_no_faults {
            return Ok(());
        }
        let now = self.now();
        self.plan_in(CLAIM_EVERY, Happening::Claims);
        for leader in 0..self.servers.len() {
            let Some(joiner) = self.begin_claim(leader) else { continue };
            // If only the joiner hears the leader, the next leader overwrites the claim.
            let mut rng = self.rng.single(Single::MemberOperator, [now.0, 1, leader as u64]);
            if self.plan.store.member_changes_every != NEVER && rng.permille(300) {
                for other in self.others(leader).filter(|other| *other != joiner) {
                    self.cut((leader, other), PARTITION_MICROS);
                }
            }
        }
        Ok(())
    }

    /// Does what `kvstore::server::peer::claims` does. Returns the server that is being added.
    fn begin_claim(&mut self, leader: usize) -> Option<usize> {
        let (now, it) = (self.now(), &self.servers[leader]);
        let process = it.process.as_ref().filter(|process| process.leads())?;
        let members = process.node().configuration();
        let may_claim = |member: &&Member| {
            let joiner = &self.servers[number_of(member.id)];
            let paths = [(leader, joiner.number), (joiner.number, leader)];
            let responds = joiner.member() == **member
                && joiner.busy_until.max(it.busy_until) <= now
                && !paths.into_iter().any(|path| self.network.is_cut(path));
            responds && joiner.entrance.is_some() && !joiner.is_old
        };
        let claim = |it: &Member| Some((*it, members.claim_by(*it, &address(number_of(it.id)))?));
        let (member, change) = process.joiners.values().filter(may_claim).find_map(claim)?;
        // A restored cluster that waits replaces a wiped learner without a request.
        if matches!(change, Change::Replace { .. }) && self.checks.reservations.awaits_voters() {
            self.checks.reservations.on_ordinary_change(members, &change);
        }
        let joiner = number_of(member.id);
        let replica = self.servers[leader].process.as_mut()?.driver.replica_mut();
        if !replica.claim_reservation(member, &address(joiner)) {
            return None;
        }
        self.trace.note(&[leader as u64, joiner as u64, now.0]);
        self.trace.tell(now, || format!("s{} claims a reservation for {member}", leader + 1));
        self.checks.reservations.on_claim_begun(member);
        self.note_configuration(leader);
        self.wake(leader);
        Some(joiner)
    }

    /// Tells the fault budget of a change that a leader has begun between two of its turns.
    pub(super) fn note_configuration(&mut self, server: usize) {
        if let Some(node) = self.servers[server].process.as_ref().map(Process::node) {
            self.budget.note(node, node.configuration_index(), node.configuration());
        }
    }

    /// Without faults, each server that waits at a reserved address becomes what was reserved.
    /// Leaders claim nothing else after the faults, so the other checks see a stable membership.
    pub(super) fn await_claims(&mut self) -> Result<(), Broken> {
        // A real server keeps a request to join that arrives during its bootstrap. A simulated one
        // does not, so each joiner repeats its request.
        for server in 0..self.servers.len() {
            let it = &self.servers[server];
            let step = it.entrance.as_ref().map(|entrance| entrance.step());
            let is_joining = matches!(step, Some(NextStep::FindCluster | NextStep::RequestJoin(_)));
            if is_joining && self.awaits_role(it) {
                self.tell_standing(server)?;
            }
        }
        let micros = REST_MAX + self.checks.committed().0 * ENTRY_MAX;
        let mut deadline = LivenessDeadline::new(self.now(), micros);
        loop {
            let waiting = self.servers.iter().find(|it| self.awaits_role(it)).map(Server::member);
            if waiting.is_none() && !self.checks.reservations.awaits_voters() {
                return Ok(());
            }
            if deadline.has_passed(self) {
                let what = format!("waiting for {waiting:?}; {}", self.describe());
                let broken = Broken::new("a joiner gets its reserved place", what);
                return self.checks.switches.judge(Err(broken));
            }
            self.update_outdated_server_lists();
            for leader in 0..self.servers.len() {
                self.begin_claim(leader);
            }
            (0..100).try_for_each(|_| self.step())?;
        }
    }

    /// A joiner that has only the initial server list needs a server of that list that reports a
    /// running member. If there is none, the operator gives it the current addresses.
    fn update_outdated_server_lists(&mut self) {
        let Some(leader) = self.leader().and_then(|it| self.servers[it].node()) else { return };
        let is_running_member = |member: Member| {
            let node = self.servers[number_of(member.id)].node();
            node.is_some_and(|it| it.me() == member) && leader.configuration().contains(member)
        };
        let reports_a_member = |server: &Server| match server.bootstrap_status() {
            Some(BootstrapStatus::Member(it)) => it.members.members().any(is_running_member),
            _ => false,
        };
        // The old file names the first address of each founder.
        let founders = self.servers[..self.plan.founders].iter();
        if founders.filter(|it| it.address == address(it.number)).any(reports_a_member) {
            return;
        }
        for server in 0..self.plan.founders {
            let (now, it) = (self.now(), &self.servers[server]);
            if !it.joins && it.entrance.is_some() && self.awaits_role(it) {
                self.trace.tell(now, || format!("s{} gets the current addresses", server + 1));
                self.servers[server].joins = true;
                self.follow_peers(server);
            }
        }
    }

    fn awaits_role(&self, server: &Server) -> bool {
        let (member, model) = (server.member(), &self.checks.reservations);
        if server.is_old || self.budget.is_harmed(member) {
            return false;
        }
        let is_joining = || match server.bootstrap_status() {
            Some(BootstrapStatus::Joining { .. }) => server.entrance.is_some(),
            _ => server.joins && !server.has_entered || model.is_claiming(member),
        };
        let is_reserved = model.open().any(|it| it.is_at(&address(server.number)));
        is_reserved && model.is_new(member) && is_joining() || model.is_owed_a_vote(member)
    }
}

/// A promotion of any reservation or member. Most of these must be refused.
fn draw_promotion(members: &Configuration, rng: &mut Random) -> Option<NumberedChange> {
    let number = match rng.permille(500) {
        true => any(members.reservations().iter(), rng)?.id,
        false => member_number(members, any(members.members(), rng)?),
    };
    Some(NumberedChange::Promote(number))
}

fn any<T>(items: impl Iterator<Item = T>, rng: &mut Random) -> Option<T> {
    let mut items: Vec<T> = items.collect();
    (!items.is_empty()).then(|| items.swap_remove(rng.place(items.len())))
}
