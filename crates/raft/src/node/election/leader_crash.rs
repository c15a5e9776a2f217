//! Failover without waiting for the election timeout. If the leader is known to have crashed, an
//! election can start within milliseconds.
//!
//! Neither a missed heartbeat nor a lost connection proves a crash. However, the kernel closes the
//! connections of a process that exits. If an attempt to reconnect is then refused, or reaches a
//! later start of the same server, the leader will send nothing more in its term. The caller of the
//! node detects this. It may also report a leader whose host no longer accepts connections.
//!
//! A report changes only the election timer and leader stickiness, so safety does not depend on it
//! (dissertation 3.9).

use crate::node::Node;
use crate::node::events::Event;
use crate::node::role::{ElectionTimer, Role};
use crate::node::types::{Member, Term};

/// The maximum interval between two campaigns after a crash, in heartbeats. The minimum is one.
const FAST_RETRY_HEARTBEATS_MAX: u32 = 3;

impl Node {
    /// Reports that `leader`, the leader of `term`, has exited or is unreachable. A broken
    /// connection alone is not enough evidence. A false report is safe, but can cause an
    /// unnecessary election.
    ///
    /// This server stops following that leader, and requests pre-votes after a random fraction of a
    /// heartbeat interval. The delay keeps the followers from splitting the vote. Voters that have
    /// not noticed the crash yet refuse, so the server retries every one to three heartbeats.
    pub fn on_leader_crashed(&mut self, leader: Member, term: Term) {
        // A report about an earlier term says nothing about the current leader, even if that is the
        // same server.
        if term != self.hard_state.term || self.last_leader != Some((leader, term)) {
            return;
        }
        let timer = self.fast_timer();
        match &mut self.role {
            Role::Follower(follower) if follower.leader == Some(leader) => {
                self.events.push(Event::LeaderCrashed { leader: leader.id, term });
                self.abandon_leader(timer);
            }
            // This server has already stopped following that leader.
            Role::Follower(follower) => follower.timer = timer,
            Role::PreCandidate(campaign) => campaign.timer = timer,
            Role::Candidate(_) | Role::Leader(_) => {}
        }
        self.assert_invariants();
    }

    /// Campaigns as early as after [a crash](Self::on_leader_crashed), in a cluster that should
    /// have no leader yet. If it has one, the other voters refuse.
    pub(crate) fn expect_no_leader(&mut self) {
        let timer = self.fast_timer();
        if let Role::Follower(follower) = &mut self.role
            && follower.leader.is_none()
        {
            follower.timer = timer;
        }
    }

    fn fast_timer(&mut self) -> ElectionTimer {
        let mut timer = self.new_timer();
        // A server that lets others campaign first keeps its long timeout.
        if self.yield_ticks() == 0 {
            let wait = self.random.between(1, self.config.heartbeat_ticks);
            timer.timeout = timer.timeout.min(wait);
            timer.fast_retry_ticks = self.config.election_ticks_max;
        }
        timer
    }

    /// Returns the timer for the next campaign: a normal election timeout, or a much shorter one
    /// after a leader crash.
    ///
    /// Fast retries stop after the maximum election timeout. If a disk or a link takes longer than
    /// a few heartbeats, each retry would only interrupt the previous election.
    pub(in crate::node) fn next_timer(&mut self) -> ElectionTimer {
        let fast_retry_ticks = match &self.role {
            Role::Follower(follower) => follower.timer.fast_retry_ticks,
            Role::PreCandidate(campaign) | Role::Candidate(campaign) => {
                campaign.timer.fast_retry_ticks
            }
            Role::Leader(_) => 0,
        };
        let timer = self.new_timer();
        if fast_retry_ticks == 0 {
            return timer;
        }
        let heartbeat = self.config.heartbeat_ticks;
        let wait = self.random.between(heartbeat, FAST_RETRY_HEARTBEATS_MAX * heartbeat);
        ElectionTimer { timeout: wait.min(timer.timeout), fast_retry_ticks, ..timer }
    }
}
