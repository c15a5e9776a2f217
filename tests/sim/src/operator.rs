//! Whoever looks after the cluster: takes servers in, promotes, removes and replaces them, and
//! brings back what was wiped, what refuses to start, and what was removed, as an operator would:
//! with an empty directory, to be taken in again.

use raft::driver::Input;
use raft::node::{Change, Configuration, Member, NodeId};
use raft::replica::Token;
use wal::sim_disk::Random;

use crate::check::Broken;

use super::agenda::{MILLISECOND, SECOND};
use super::happening::Happening;
use super::plan::FaultKind;
use super::rng::{RandomExt, Single};
use super::server::number_of;
use super::world::World;

/// Between two looks at the cluster.
pub(super) const LOOK_EVERY: u64 = 700 * MILLISECOND;

/// A disk is exchanged in so long.
const EXCHANGE_MICROS: u64 = SECOND;

/// A change of the members that somebody wants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ChangeKind {
    Voter,
    Learner,
    Promotion,
    /// Without the one that leads.
    NoLeader,
    /// Without any one of them.
    NoMember,
    Replacement,
}

impl ChangeKind {
    pub(super) fn draw(rng: &mut Random) -> ChangeKind {
        match rng.below(9) {
            0..=2 => ChangeKind::Voter,
            3 => ChangeKind::Learner,
            4 => ChangeKind::Promotion,
            5 => ChangeKind::NoLeader,
            6 => ChangeKind::NoMember,
            _ => ChangeKind::Replacement,
        }
    }
}

impl World {
    /// Priorities end with the faults, because the last checks expect a leader to stay.
    fn set_priorities(&mut self) {
        let is_wanted = self.plan.has_priorities && !self.has_no_faults;
        for server in &mut self.servers {
            let Some(process) = &mut server.process else { continue };
            let applies = is_wanted && process.level() >= kvstore::store::FeatureLevel::FENCES;
            let priority = if applies { server.number as u8 % 3 } else { 0 };
            process.driver.replica_mut().set_priority(priority);
        }
    }

    /// Brings back what cannot come back by itself, and has what was lost replaced.
    pub(super) fn look_after(&mut self) -> Result<(), Broken> {
        self.plan_in(LOOK_EVERY, Happening::Look);
        (0..self.servers.len()).try_for_each(|server| self.check_log(server))?;
        self.settle_budget();
        self.verify_silent_callers();
        self.set_priorities();
        self.step_memberships()?;
        if self.has_no_faults {
            return Ok(());
        }
        self.roll_back();
        self.move_sometimes()?;
        for server in 0..self.servers.len() {
            let it = &self.servers[server];
            let member = it.member();
            let whole = it.process.as_ref().filter(|process| {
                process.node().damaged() == 0 && process.driver.replica().machine().is_some()
            });
            let whole_to = whole.map(|process| process.node().durable());
            self.budget.look_at(member, &it.disk, whole_to);
            let is_refused = self.budget.is_lost(member) && !it.is_up() && !it.has_moved();
            let has_left = it.process.is_some()
                && !self.budget.contains(member)
                && !it.requests_to_join()
                && !self.checks.reservations.is_claiming(member)
                && self.rng.operator.permille(200);
            if is_refused || has_left {
                self.exchange_disk(server);
            }
        }
        self.replace_a_lost_one()?;
        self.add_an_old_learner()
    }

    /// Random changes seldom leave a learner as the last old member, so some operators see to it.
    fn add_an_old_learner(&mut self) -> Result<(), Broken> {
        let leader = self.leader().filter(|_| self.plan.store.adds_old_learners);
        let Some(leader) = leader else { return Ok(()) };
        let Some(process) = &self.servers[leader].process else { return Ok(()) };
        let has_learner = !process.node().configuration().learners().is_empty();
        let old =
            process.joiners.values().copied().find(|it| self.servers[number_of(it.id)].is_old);
        match old.filter(|_| !has_learner) {
            Some(member) => {
                self.ask(leader, Change::AddLearner { member, address: self.address_of(member) })
            }
            None => Ok(()),
        }
    }

    /// Configurations that are superseded count no more.
    pub(super) fn settle_budget(&mut self) {
        let World { budget, checks, .. } = self;
        budget.settle(checks.committed(), |index| checks.committed_term_at(index));
    }

    /// The server gets an empty disk, and waits to be taken in. Perhaps its file still says that it
    /// founds a cluster with others; one of them at least knows better.
    pub(super) fn exchange_disk(&mut self, server: usize) {
        let now = self.now();
        self.trace.tell(now, || format!("s{} gets an empty disk", server + 1));
        let member = self.servers[server].member();
        self.stop_for_good(server);
        self.budget.lose(member);
        let founders = &self.servers[..self.plan.founders];
        let is_known = founders.iter().any(|it| it.number != server && it.is_in_first_life());
        let has_old_file = server < founders.len() && is_known;
        let has_old_file = has_old_file && self.rng.operator.permille(400);
        self.servers[server].wipe();
        self.servers[server].joins = !has_old_file;
        self.plan_in(EXCHANGE_MICROS, Happening::Start(server));
    }

    /// An operator sometimes replaces a lost member before the leader does so by itself.
    fn replace_a_lost_one(&mut self) -> Result<(), Broken> {
        let leader = self.leader().filter(|_| self.rng.operator.permille(300));
        let Some(leader) = leader else { return Ok(()) };
        let Some(process) = &self.servers[leader].process else { return Ok(()) };
        let configuration = process.node().configuration();
        let lost = configuration.members().find(|member| {
            self.budget.is_lost(*member) && process.joiners.contains_key(&member.id)
        });
        match lost {
            Some(lost) => {
                let member = process.joiners[&lost.id];
                let change =
                    Change::Replace { old: lost.id, member, address: self.address_of(member) };
                self.ask(leader, change)
            }
            None => Ok(()),
        }
    }

    /// Changes who belongs to the cluster, or who leads it. True if a disk is gone; what a leader
    /// is asked for counts when it begins that.
    pub(super) fn change_something(&mut self, server: usize) -> Result<bool, Broken> {
        let what = self.rng.fault(FaultKind::Membership).below(12);
        if what == 0 {
            return self.wipe_or_move(server);
        }
        let Some(leader) = self.leader() else { return Ok(false) };
        match what {
            1 => return self.transfer_to_any(leader).map(|()| false),
            2 => return self.hand_over(leader, server).map(|()| false),
            _ => {}
        }
        let wanted = ChangeKind::draw(self.rng.fault(FaultKind::Membership));
        if let Some(change) = self.choose_change(leader, wanted) {
            self.ask(leader, change)?;
        }
        self.be_hasty(server);
        Ok(false)
    }

    /// Asks a leader to transfer its leadership to any other voter.
    pub(super) fn transfer_to_any(&mut self, leader: usize) -> Result<(), Broken> {
        let Some(process) = &mut self.servers[leader].process else { return Ok(()) };
        let token = Token(process.next_name());
        process.orders.insert(token, None);
        self.hand_in(leader, Input::TransferToAny(token))
    }

    /// Somebody wants another server to lead. Perhaps the one that leads is given commands while it
    /// hands over.
    pub(super) fn hand_over(&mut self, leader: usize, heir: usize) -> Result<(), Broken> {
        let to = self.servers[heir].member().id;
        let commands = self.rng.fault(FaultKind::Membership).pick(&[0, 0, 3]);
        let Some(process) = &mut self.servers[leader].process else { return Ok(()) };
        let token = Token(process.next_name());
        process.orders.insert(token, None);
        self.hand_in(leader, Input::Transfer(token, to))?;
        self.flood(leader, commands)
    }

    /// Somebody will not wait for what they asked for before they ask for more.
    pub(super) fn be_hasty(&mut self, server: usize) {
        let round_trip = 2 * self.plan.network.delay_max + self.plan.disk.sync_max;
        let permille = self.plan.faults.hasty_permille;
        let rng = self.rng.fault(FaultKind::Membership);
        if rng.permille(permille) {
            let micros = if rng.permille(500) { 0 } else { rng.below(2 * round_trip) };
            self.plan_in(micros, Happening::Again(server));
        }
    }

    /// Another change, while the one before may be under way.
    pub(super) fn change_again(&mut self, server: usize) -> Result<(), Broken> {
        let Some(leader) = self.leader().filter(|_| !self.has_no_faults) else { return Ok(()) };
        let wanted = ChangeKind::draw(self.rng.fault(FaultKind::Membership));
        let change = self.choose_change(leader, wanted);
        let change = change.or_else(|| self.choose_change(leader, ChangeKind::NoMember));
        if let Some(change) = change {
            self.ask(leader, change)?;
        }
        self.be_hasty(server);
        Ok(())
    }

    /// Few of the planned faults find a cluster that can bear a move, so this adds more of them.
    fn move_sometimes(&mut self) -> Result<(), Broken> {
        let mut rng = self.rng.single(Single::Move, [0, self.now().0, 1]);
        if self.is_founded
            && self.plan.faults.every(FaultKind::Membership).is_some()
            && rng.permille(100)
        {
            self.wipe_or_move(rng.place(self.servers.len()))?;
        }
        Ok(())
    }

    /// A machine's disk is gone, if the cluster can bear that. Or a server has moved, or all have.
    fn wipe_or_move(&mut self, server: usize) -> Result<bool, Broken> {
        if !self.may_harm(server) {
            return Ok(false);
        }
        let names = [server as u64, self.now().0, 0];
        match self.rng.single(Single::Move, names).below(4) {
            // A server that has moved must be dialed, and a rolled-back one must not move.
            _ if self.plan.rollback_permille | self.plan.closed_dials != 0 => {
                self.exchange_disk(server)
            }
            0 => self.exchange_disk(server),
            1 => self.move_server(server)?,
            _ => return self.move_all(),
        }
        Ok(true)
    }

    /// All servers move, if the cluster can bear that. Returns whether they have moved.
    pub(super) fn move_all(&mut self) -> Result<bool, Broken> {
        // A restored cluster that waits would refuse to replace its moved learners.
        let is_plain = self.plan.closed_dials | self.plan.rollback_permille == 0;
        if !is_plain
            || self.has_old_servers()
            || !self.may_all_move()
            || self.checks.reservations.awaits_voters()
        {
            return Ok(false);
        }
        (0..self.servers.len()).try_for_each(|server| self.move_server(server))?;
        Ok(true)
    }

    /// The previous release sends no standing, so servers do not move during an upgrade.
    pub(super) fn has_old_servers(&self) -> bool {
        self.servers.iter().any(|server| server.is_old)
    }

    fn address_of(&self, member: Member) -> String {
        self.servers[number_of(member.id)].address.clone()
    }

    /// All voters run, and nothing is wrong with any of them.
    fn may_all_move(&self) -> bool {
        let is_well = |member: Member| {
            let server = &self.servers[number_of(member.id)];
            !self.budget.is_harmed(member)
                && server.member() == member
                && server.process.is_some()
                && server.disk.disk().list().is_ok()
        };
        self.budget.in_force().all(|it| !it.is_joint() && it.members().all(is_well))
    }

    /// A server is restarted at another address.
    fn move_server(&mut self, server: usize) -> Result<(), Broken> {
        let member = self.servers[server].member();
        let is_well = self.budget.contains(member) && !self.budget.is_harmed(member);
        if self.servers[server].process.is_none() || !is_well || self.has_old_servers() {
            return Ok(());
        }
        let now = self.now();
        self.trace.tell(now, || format!("s{} has moved", server + 1));
        self.budget.lose(member);
        self.servers[server].address = format!("127.1.0.1:{}", self.now().0 * 16 + server as u64);
        self.servers[server].moved = Some(member.incarnation);
        self.kill(server)
    }

    pub(super) fn choose_change(&mut self, leader: usize, wanted: ChangeKind) -> Option<Change> {
        let World { servers, rng, .. } = self;
        let rng = rng.fault(FaultKind::Membership);
        let process = servers[leader].process.as_ref()?;
        let configuration = process.node().configuration();
        let mut any = |from: Vec<Member>| (!from.is_empty()).then(|| from[rng.place(from.len())]);
        let waits = any(process.joiners.values().copied().collect());
        let voter = any(configuration.voters().iter().map(|it| it.member).collect());
        let learner = any(configuration.learners().iter().map(|it| it.member).collect());
        match wanted {
            ChangeKind::Voter => {
                waits.map(|member| Change::AddVoter { member, address: self.address_of(member) })
            }
            ChangeKind::Learner => {
                waits.map(|member| Change::AddLearner { member, address: self.address_of(member) })
            }
            ChangeKind::Promotion => learner.map(|learner| Change::Promote(learner.id)),
            ChangeKind::NoLeader => Some(Change::Remove(process.node().me().id)),
            ChangeKind::NoMember => voter.or(learner).map(|gone| Change::Remove(gone.id)),
            ChangeKind::Replacement => {
                let member = waits?;
                Some(Change::Replace { old: voter?.id, member, address: self.address_of(member) })
            }
        }
    }

    /// Asks a leader for a change, at once, unless the cluster could not bear it.
    pub(super) fn ask(&mut self, leader: usize, change: Change) -> Result<(), Broken> {
        let now = self.now();
        if self.servers[leader].busy_until > now {
            return Ok(());
        }
        if self.refuses_old_member(leader, &change) {
            return Ok(());
        }
        let Some(process) = &mut self.servers[leader].process else { return Ok(()) };
        let configuration = process.node().configuration();
        // The service of a restored cluster refuses every change until enough servers vote.
        if configuration.voters_required().is_some() || !self.budget.bears(configuration, &change) {
            return Ok(());
        }
        self.checks.reservations.on_ordinary_change(configuration, &change);
        self.trace.tell(now, || format!("s{} is asked for {change:?}", leader + 1));
        let token = Token(process.next_name());
        process.orders.insert(token, None);
        process.inbox.push(Input::Change(token, change));
        self.trace.count_event();
        // Before anything else can be harmed.
        self.take_turn(leader)
    }
}

impl super::budget::Budget {
    /// Whether most voters are unharmed after a change.
    fn bears(&self, configuration: &Configuration, change: &Change) -> bool {
        let gone: Option<NodeId> = match change {
            Change::Remove(id) => Some(*id),
            Change::Promote(id) => {
                let learners = configuration.learners().iter().map(|it| it.member);
                return !learners.filter(|it| it.id == *id).any(|it| self.is_harmed(it));
            }
            _ => None,
        };
        let voters = configuration.voters().iter().map(|voter| voter.member);
        self.leaves_most_of(voters.filter(|voter| Some(voter.id) != gone), None)
    }
}
