//! Moves the leadership to the voter with the highest priority. Elections ignore priorities, so
//! this can delay no election: whichever server wins later makes an ordinary transfer.
//!
//! A follower with a priority above zero announces it for as long as it is fit to lead. The leader
//! checks once per election timeout that the announcements continue and that the follower keeps up
//! with the log. After enough checks in a row, it transfers the leadership.
//!
//! A member that fails again and again must not take the leadership with it each time. Every server
//! therefore notes how long each leader has lasted. After a short leadership, that member must stay
//! healthy for twice as long as it managed before.

use std::collections::BTreeMap;

use crate::node::events::{Event, TransferReason};
use crate::node::message::Message;
use crate::node::replication::ProgressState;
use crate::node::role::{Leader, Role};
use crate::node::types::{Index, Member};
use crate::node::{Config, Node};

/// For how many election timeouts a voter must be healthy at most.
const WAIT_TIMEOUTS_MAX: u32 = 2 * STABLE_TIMEOUTS;

/// A member that has led for so many election timeouts is not flapping.
const STABLE_TIMEOUTS: u32 = 300;

/// The priority of this server, and its memory of earlier leaders.
#[derive(Clone, Debug, Default)]
pub(in crate::node) struct Priorities {
    own: u8,
    wait_min: u32,
    /// Counts the ticks of an election timeout.
    ticks: u32,
    /// The latest leader, and for how many election timeouts it has been that.
    tenure: Option<(Member, u32)>,
    /// The members that must be healthy for longer than the minimum, in election timeouts.
    waits: BTreeMap<Member, u32>,
}

/// What a leader knows of a follower that announces a priority.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::node) struct Contender {
    priority: u8,
    /// Whether it has announced that since the last check.
    is_announced: bool,
    /// The commit index at the last check. It must have stored that by the next one.
    due: Index,
    /// The checks that it has passed in a row.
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

    /// `member` has lost the leadership after so many election timeouts, or has failed to take it.
    pub(in crate::node) fn on_tenure_ended(&mut self, member: Member, timeouts: u32) {
        if timeouts >= STABLE_TIMEOUTS {
            self.waits.remove(&member);
        } else {
            let wait = 2 * (self.wait_of(member) + timeouts);
            self.waits.insert(member, wait.min(WAIT_TIMEOUTS_MAX));
        }
    }
}

/// Without priorities, the other fields decide nothing. Ignoring them keeps the model checker's
/// states from differing only in the time that has passed.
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
    /// Sets the priority of this server, which is 0 at first. A leader transfers leadership to a
    /// healthy voter with a higher one. Set it only once all members can decode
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
        // Before its first entry is applied, the owner may not have set this leader's priority.
        if let Role::Leader(leader) = &mut self.role
            && self.applied >= leader.term_start
            && leader.progress.contains_key(&from)
        {
            let contender = leader.contenders.entry(from).or_default();
            (contender.priority, contender.is_announced) = (priority, true);
        }
    }

    /// Forgets the contenders that have failed in the last election timeout, and transfers the
    /// leadership if one of the others has waited long enough.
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
        let is_proven = |it: &&Contender| {
            it.healthy_timeouts > self.priorities.wait_of(member) && self.counts(member)
        };
        leader.contenders.get(&member).filter(is_proven).map_or(0, |it| it.priority)
    }
}
