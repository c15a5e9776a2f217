//! Failover without waiting for the election timeout. A leader that is known to have crashed costs
//! milliseconds instead.
//!
//! A missing heartbeat proves nothing, and neither does a lost connection. But the kernel closes
//! the connections of a process that ends. If a dial is refused afterwards, or a later start of the
//! same server answers, this leader sends nothing more in its term. The caller of the node finds
//! that out. It may also report a leader whose machine no longer accepts connections.

use crate::node::Node;
use crate::node::events::Event;
use crate::node::role::{ElectionTimer, Role};
use crate::node::types::{Member, Term};

/// Two campaigns after a crash are 1 to so many heartbeats apart.
const FAST_RETRY_HEARTBEATS_MAX: u32 = 3;

impl Node {
    /// The process that led `term` as `leader` has ended or is unreachable. A connection that broke
    /// is not enough evidence. A wrong report is safe, but can cause a needless election.
    ///
    /// This server drops that leader, and asks for pre-votes after a random part of a heartbeat:
    /// followers that all asked at once would split the vote. Voters that do not know of the crash
    /// refuse, so it asks again every one to three heartbeats.
    pub fn on_leader_crashed(&mut self, leader: Member, term: Term) {
        // The report may be about a term that is over. A later leader is not concerned, even if it
        // is the same server.
        if term != self.hard_state.term || self.last_leader != Some((leader, term)) {
            return;
        }
        let timer = self.fast_timer();
        match &mut self.role {
            Role::Follower(follower) if follower.leader == Some(leader) => {
                self.events.push(Event::LeaderCrashed { leader: leader.id, term });
                self.abandon_leader(timer);
            }
            // This server had given that leader up already.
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
        // A server that yields to others does not hurry.
        if self.yield_ticks() == 0 {
            let wait = self.random.between(1, self.config.heartbeat_ticks);
            timer.timeout = timer.timeout.min(wait);
            timer.fast_retry_ticks = self.config.election_ticks_max;
        }
        timer
    }

    /// The time until the next campaign: an election timeout, or far less after a crash of the
    /// leader.
    ///
    /// Fast retries end after the longest election timeout. Where a disk or a link takes longer
    /// than a few heartbeats, fast campaigns only disturb each other.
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
