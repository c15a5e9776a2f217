//! Feature levels and compaction: which servers run the previous release and when they are
//! upgraded, what leaders propose by themselves, and that both come to an end.
//!
//! An old server is this program with the protocol version of the previous release, and it never
//! proposes a level above [`OLD_LEVEL`]. A server that holds the level does so from its first
//! start, until a restart after its upgrade.

use std::time::Duration;

use kvstore::leader::maintenance::{LeaderState, has_applied_own_term};
use kvstore::store::command::{Body, Decoded, EncodedBody, EncodedCommand, level_of};
use kvstore::store::{Action, Extension, FeatureLevel, LeaseCheckpoint};
use raft::driver::Input;
use raft::node::{Change, Member};

use crate::check::leases::Proposal;
use crate::check::levels::OLD_LEVEL;
use crate::check::{Broken, quota};

use super::agenda::{Agenda, Moment, SECOND};
use super::happening::Happening;
use super::liveness_deadline::LivenessDeadline;
use super::plan::{NEVER, Plan};
use super::rng::{RandomExt, RngStreams, Single};
use super::server::{Server, number_of};
use super::world::World;

/// A cluster at rest raises its level and compacts within so long, beside the age limit.
const MAINTENANCE_MAX: u64 = 20 * SECOND;

/// Gives some servers the previous release or a hold, and the moments at which they lose them.
pub(super) fn plan_upgrades(
    plan: &Plan,
    rng: &RngStreams,
    servers: &mut [Server],
    agenda: &mut Agenda<Happening>,
) {
    for server in servers {
        server.is_old = plan.store.old_servers & (1 << server.number) != 0;
        let is_holding = plan.store.holding_servers & (1 << server.number) != 0;
        server.hold = is_holding.then_some(FeatureLevel(plan.store.held_level as u16));
        if is_holding && plan.store.upgraded_by != NEVER {
            // Founders are upgraded in the first half of this time.
            let (mut rng, end) =
                (rng.single(Single::Upgrade, [server.number as u64, 1, 0]), plan.store.upgraded_by);
            agenda.plan(Moment(rng.between(end / 2, end)), Happening::Upgrade(server.number));
        }
        if server.is_old && plan.store.upgraded_by != NEVER {
            // Founders come first, so that the last old member is often a learner.
            let half = plan.store.upgraded_by / 2;
            let at = rng.single(Single::Upgrade, [server.number as u64, 0, 0]).between(0, half);
            let at = if server.joins { half + at } else { at };
            agenda.plan(Moment(at), Happening::Upgrade(server.number));
        }
    }
}

impl World {
    /// An operator restarts a server with the newer program, or else without its hold.
    pub(super) fn upgrade(&mut self, server: usize) -> Result<(), Broken> {
        if self.has_no_faults {
            return Ok(());
        }
        let now = self.now();
        if std::mem::take(&mut self.servers[server].is_old) {
            self.trace.tell(now, || format!("s{} is upgraded", server + 1));
            self.checks.upgrades += 1;
        } else {
            self.trace.tell(now, || format!("s{} releases its hold", server + 1));
            self.servers[server].hold = None;
        }
        if self.servers[server].is_up() { self.kill(server) } else { Ok(()) }
    }

    /// Puts what a leader proposes by itself in front of the inputs of its turn.
    pub(super) fn propose_maintenance(&mut self, server: usize) -> Result<(), Broken> {
        let World { servers, checks, plan, .. } = self;
        let it = &mut servers[server];
        let Some(process) = it.process.as_mut() else { return Ok(()) };
        let leads = process.leads();
        let replica = process.driver.replica();
        let Some(machine) = replica.machine() else { return Ok(()) };
        let state = LeaderState {
            node: replica.node(),
            store: machine.store(),
            peers: &it.known_peers,
            inputs: &process.inbox,
            is_disk_low: replica.disk_space().is_some_and(|it| it.shortage.is_some()),
            bytes_worth_freeing: replica.bytes_worth_freeing(),
            now: Duration::from_micros(it.clock.shown()),
            minute: (it.clock.shown() / plan.store.minute_micros) as u32,
        };
        process.applied_times.note(state.store.revision(), state.now);
        let proposals = process.maintenance.proposals(&state);
        if !leads {
            return Ok(());
        }
        checks.switches.judge(quota::check_bound(state.store, &plan.store.history()))?;
        process.revision_times.note(state.store.revision(), state.now);
        let (term, elected) = (state.node.term(), process.elected_at);
        let proposal = Proposal { server, term, elected, at: state.now };
        for checkpoint in proposals.iter().filter_map(command_of).filter_map(checkpoint_of) {
            checks.leases.on_checkpoint_proposed(checkpoint, proposal);
        }
        for action in proposals.iter().filter_map(command_of).filter_map(leader_action) {
            if let Action::Expire(grant) = action {
                checks.leases.on_proposed(grant, proposal);
            }
            if let Action::Compact(revision) | Action::CompactThrough(revision) = action {
                let (limits, times) = (plan.store.history(), &process.revision_times);
                let needs_limit = checks.quota.on_compaction(revision, &limits, &state);
                if needs_limit != Ok(true) {
                    checks.switches.judge(needs_limit.map(drop))?;
                    continue;
                }
                let is_due = checks.retention.on_proposed(revision, &limits, &state, times);
                checks.switches.judge(is_due)?;
                let times = &process.applied_times;
                let is_kept = checks.retention.check_grace(&action, &limits, &state, times);
                checks.switches.judge(is_kept)?;
            }
        }
        let mut actions = proposals.iter().filter_map(command_of).filter_map(leader_action);
        let raised = actions.find_map(|action| match action {
            Action::RaiseLevel(level) => Some(level),
            _ => None,
        });
        if !proposals.is_empty() {
            process.inbox.splice(..0, proposals);
        }
        self.check_members(server)?;
        self.check_holds(server, raised)
    }

    fn check_holds(&mut self, leader: usize, raised: Option<FeatureLevel>) -> Result<(), Broken> {
        let World { servers, checks, plan, .. } = self;
        let has_holds = plan.store.holding_servers != 0;
        let Some(process) = servers[leader].process.as_ref().filter(|_| has_holds) else {
            return Ok(());
        };
        let hold_of = |member: Member| servers[number_of(member.id)].hold;
        let at = (process.node(), process.level());
        checks.switches.judge(checks.levels.check_holds(at, raised, hold_of))
    }

    fn check_members(&mut self, leader: usize) -> Result<(), Broken> {
        let World { servers, checks, .. } = self;
        let has_old = servers.iter().any(|server| server.is_old);
        let Some(process) = servers[leader].process.as_ref().filter(|_| has_old) else {
            return Ok(());
        };
        let proposed = process.inbox.iter().filter_map(command_of).map(level_of);
        let level = proposed.fold(process.level(), FeatureLevel::max);
        let is_old = |member: &Member| servers[number_of(member.id)].is_old;
        checks.switches.judge(checks.levels.on_leader(process.node(), level, is_old))
    }

    /// Whether a leader refuses a change because the new member might not be able to apply the log.
    pub(super) fn refuses_old_member(&self, leader: usize, change: &Change) -> bool {
        let (Change::AddVoter { member, .. }
        | Change::AddLearner { member, .. }
        | Change::Replace { member, .. }) = change
        else {
            return false;
        };
        let Some(process) = &self.servers[leader].process else { return false };
        let required = process.store().map(|store| process.maintenance.required_level(store));
        self.servers[number_of(member.id)].is_old
            && (!has_applied_own_term(process.node()) || required > Some(OLD_LEVEL))
    }

    /// Without faults and clients, the level rises and the history comes within its limits.
    pub(super) fn await_maintenance(&mut self) -> Result<(), Broken> {
        let age_max = Some(self.plan.store.age_max).filter(|age| *age != NEVER);
        let micros = 2 * age_max.unwrap_or(0) + MAINTENANCE_MAX;
        let mut deadline = LivenessDeadline::new(self.now(), micros);
        while let Err(broken) = self.check_maintained() {
            if deadline.has_passed(self) {
                return self.checks.switches.judge(Err(broken));
            }
            (0..100).try_for_each(|_| self.step())?;
        }
        Ok(())
    }

    fn check_maintained(&mut self) -> Result<(), Broken> {
        let leader = self.leader().and_then(|leader| self.servers[leader].process.as_ref());
        let Some((node, store)) = leader.and_then(|it| Some((it.node(), it.store()?))) else {
            return Ok(());
        };
        // A member that is gone keeps the level from rising at all.
        let allowed_by = |member: Member| {
            let server = &self.servers[number_of(member.id)];
            let runs = server.node().is_some_and(|node| node.me() == member);
            if runs { server.level_max() } else { FeatureLevel::BASE }
        };
        let members = node.configuration().members();
        let allowed = members.map(allowed_by).fold(allowed_by(node.me()), FeatureLevel::min);
        if store.level() < allowed {
            let (leader, level) = (node.me(), store.level());
            let what = format!("{leader} leads at level {level}, and all members allow {allowed}");
            return Err(Broken::new("the level rises", what));
        }
        let Some(size) = store.history_size() else { return Ok(()) };
        let (limits, kept) = (self.plan.store, store.revision().0 - size.compacted.0);
        let is_within = size.bytes <= limits.bytes_max
            && kept <= limits.revisions_max.saturating_add(limits.revisions_max / 16)
            && (limits.age_max == NEVER || kept == 0);
        let is_within = (is_within || limits.clients_compact)
            && !quota::has_excess_history(store, &limits.history(), 0);
        if !is_within || size.unfreed > 0 {
            let what = format!("{kept} revisions, {size:?}; {:?}", limits.history());
            return Err(Broken::new("history comes within its limits", what));
        }
        self.checks.maintained += 1;
        Ok(())
    }
}

fn command_of(input: &Input) -> Option<&[u8]> {
    match input {
        Input::Propose(_, payload) => Some(&payload.bytes),
        _ => None,
    }
}

/// The lease checkpoint in a command, if it is one.
pub(super) fn checkpoint_of(command: &[u8]) -> Option<LeaseCheckpoint> {
    let EncodedBody::Extension(extension) = EncodedCommand::from_bytes(command).ok()?.body else {
        return None;
    };
    let Extension::CheckpointLeases(checkpoint) = *extension else { return None };
    Some(checkpoint)
}

/// What a command does, if a leader has proposed it by itself.
pub(super) fn leader_action(command: &[u8]) -> Option<Action> {
    match Decoded::from_bytes(command).ok()? {
        Decoded { session: None, body: Body::Action(action), .. } => Some(*action),
        _ => None,
    }
}
