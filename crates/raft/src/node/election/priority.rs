//! Moves leadership to the voter with the highest priority. Elections ignore priorities, so a
//! priority cannot delay an election. The winner later makes an ordinary leadership transfer.
//!
//! A follower with a priority above zero announces it for as long as it is able to lead. Once per
//! election timeout, the leader checks that the announcements continue and that the follower keeps
//! up with the log. After enough consecutive checks, it transfers leadership.
//!
//! A member that fails repeatedly must not regain leadership after each failure. Every server
//! therefore records how long each leader lasted. After a short tenure, the member must stay
//! healthy for twice the sum of its previous wait and that tenure.

use std::collections::BTreeMap;

use crate::node::events::{Event, TransferReason};
use crate::node::message::Message;
use crate::node::replication::ProgressState;
use crate::node::role::{Leader, Role};
use crate::node::types::{Index, Member};
use crate::node::{Config, Node};

/// The maximum time for which a voter must be healthy before a transfer, in election timeouts.
const WAIT_TIMEOUTS_MAX: u32 = 2 * STABLE_TIMEOUTS;

/// A member that has led for this many election timeouts is considered stable.
const STABLE_TIMEOUTS: u32 = 300;

/// The priority of this server, and the tenures of earlier leaders.
#[derive(Clone, Debug, Default)]
pub(in crate::node) struct Priorities {
    own: u8,
    wait_min: u32,
    /// The ticks since the last check, which runs once per election timeout.
    ticks: u32,
    /// The latest leader, and the length of its tenure in election timeouts.
    tenure: Option<(Member, u32)>,
    /// The waits of the members that must be healthy for longer than the minimum, in election
    /// timeouts.
    waits: BTreeMap<Member, u32>,
}

/// The leader's record of a follower that announces a priority.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::node) struct Contender {
    priority: u8,
    /// Whether the follower has announced its priority since the last check.
    is_announced: bool,
    /// The commit index at the last check. The follower must have stored it by the next check.
    due: Index,
    /// The number of consecutive checks that the follower has passed.
    healthy_timeouts: u32,
}

impl Priorities {
    pub(in crate::node) fn new(config: &Config) -> Self {
        let wait_min = config.priority_wait_timeouts.clamp(1, WAIT_TIMEOUTS_MAX);
        Self { wait_min, ..Self::default() }
    }

    fn wait_of(&self, member: Member) -> u32 {
        self.waits.get(&member).copied().unwrap_or(self.wait_min)
    }

    /// Updates the wait of a member that has lost leadership after `timeouts` election timeouts, or
    /// has failed to take over.
    pub(in crate::node) fn on_tenure_ended(&mut self, member: Member, timeouts: u32) {
        if timeouts >= STABLE_TIMEOUTS {
            self.waits.remove(&member);
        } else {
            let wait = 2 * (self.wait_of(member) + timeouts);
            self.waits.insert(member, wait.min(WAIT_TIMEOUTS_MAX));
        }
    }
}

/// Without priorities, the other fields do not affect behavior. Ignoring them keeps the model
/// checker from distinguishing states that differ only in elapsed time.
impl PartialEq for Priorities {
    fn eq(&self, other: &Self) -> bool {
        self.own == other.own
    }
}

impl Eq for Priorities {}

impl std::hash::Hash for Priorities {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.own.hash(state);
    }
}

impl Node {
    /// Sets the priority of this server. The default is 0. A leader transfers leadership to a
    /// healthy voter with a higher priority. Set it only once all members can decode
    /// [`Message::Priority`].
    pub fn set_priority(&mut self, priority: u8) {
        self.priorities.own = priority;
    }

    pub(in crate::node) fn tick_priority(&mut self) {
        let priorities = &mut self.priorities;
        let leader = self.last_leader.map(|(leader, _)| leader);
        if let Some((former, timeouts)) = priorities.tenure.take_if(|it| Some(it.0) != leader) {
            priorities.on_tenure_ended(former, timeouts);
            priorities.waits.retain(|member, _| self.membership.current().contains(*member));
        }
        priorities.ticks = (priorities.ticks + 1) % self.config.election_ticks_min;
        let (ticks, timeouts) = (priorities.ticks, priorities.tenure.map_or(0, |it| it.1));
        priorities.tenure = leader.map(|it| (it, timeouts.saturating_add((ticks == 0).into())));
        if ticks.is_multiple_of(self.config.heartbeat_ticks) {
            self.announce_priority();
        }
        if ticks == 0 {
            self.check_contenders();
        }
    }

    fn announce_priority(&mut self) {
        let priority = self.priorities.own;
        if priority > 0
            && let Role::Follower(follower) = &self.role
            && let Some(leader) = follower.leader
            && self.campaign_blocker().is_none()
            && self.yield_ticks() == 0
            && self.disk.is_steady()
            && !self.is_nearly_full()
        {
            self.send(leader, Message::Priority { priority });
        }
    }

    pub(in crate::node) fn on_priority(&mut self, from: Member, priority: u8) {
        // The caller may not have set this leader's own priority until the first entry of its term
        // is applied.
        if let Role::Leader(leader) = &mut self.role
            && self.applied >= leader.term_start
            && leader.progress.contains_key(&from)
        {
            let contender = leader.contenders.entry(from).or_default();
            (contender.priority, contender.is_announced) = (priority, true);
        }
    }

    /// Drops the contenders that were unhealthy during the last election timeout. Transfers
    /// leadership if a remaining one has a higher priority and has been healthy for long enough.
    fn check_contenders(&mut self) {
        let Role::Leader(leader) = &mut self.role else { return };
        let (current, own) = (self.membership.current(), self.priorities.own);
        leader.contenders.retain(|member, contender| {
            let keeps_up = leader.progress.get(member).is_some_and(|progress| {
                progress.state() == ProgressState::Replicate
                    && progress.matched() >= contender.due
                    && progress.silent_ticks() < self.config.election_ticks_min / 2
            });
            let is_healthy = std::mem::take(&mut contender.is_announced)
                && keeps_up
                && current.is_voter(*member);
            contender.due = self.commit;
            contender.healthy_timeouts = contender.healthy_timeouts.saturating_add(1);
            // The second check is the first that covers a whole election timeout.
            if is_healthy && contender.healthy_timeouts == 2 && contender.priority > own {
                let timeouts = self.priorities.wait_of(*member) - 1;
                let ticks = timeouts.saturating_mul(self.config.election_ticks_min);
                self.events.push(Event::TransferPlanned { to: member.id, ticks });
            }
            is_healthy
        });
        let Role::Leader(leader) = &self.role else { return };
        let ranked = leader.contenders.keys().map(|it| (self.proven_priority(leader, *it), *it));
        if let Some((_, member)) = ranked.max().filter(|(priority, _)| *priority > own)
            && leader.transfer.is_none()
            && !current.is_joint()
        {
            self.begin_transfer(member, TransferReason::Priority);
        }
    }

    /// The priority of a follower, or 0 until it has been healthy for long enough.
    pub(in crate::node) fn proven_priority(&self, leader: &Leader, member: Member) -> u8 {
        let is_proven = |it: &&Contender| it.healthy_timeouts > self.priorities.wait_of(member);
        leader.contenders.get(&member).filter(is_proven).map_or(0, |it| it.priority)
    }
}
