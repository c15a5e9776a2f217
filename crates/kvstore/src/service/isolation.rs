//! Detects that this server is isolated: it hears neither a leader nor a quorum of the voters.
//! Front ends then send its clients to the other members. They do the same while a hung disk keeps
//! this server from following its leader.
//!
//! Followers exchange no messages, so a failed leader and a partition look the same at first. A
//! server whose leader is silent therefore probes all voters. During an election they respond,
//! however long the election takes, because a response does not wait for the disk.

use std::collections::BTreeMap;
use std::time::Duration;

use raft::node::{Event, Member, Node, RoleName, StepDown};

use super::forward::message::{Attempt, ForwardMessage, ForwardedOperation};
use super::host::Host;
use crate::store::auth::Caller;
use crate::wire::lease::LeaseSubject;

/// The number of rounds of probes in the longest election timeout.
const ROUNDS_PER_ELECTION: u32 = 8;

/// A voter counts as unreachable after this many rounds without a message. With the silence before
/// the first round, that is about the time after which a leader without a quorum steps down.
const SILENT_ROUNDS_MAX: u32 = 3;

/// Whether a server is cut off from its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    /// It leads, or it hears a leader or a quorum of the voters.
    Connected,
    /// It has been isolated for less than two election timeouts.
    Recent,
    /// It has been isolated for longer.
    Lasting,
}

/// The probes of a server that does not hear a leader.
///
/// Time is counted in rounds, and a turn starts at most one. A server that was paused or has waited
/// for its disk therefore does not blame its peers for that time.
#[derive(Debug, Default)]
pub(super) struct Prober {
    /// The number of rounds since the leader became silent.
    round: u32,
    next_round_at: Option<Duration>,
    /// The round in which each voter was last heard. A missing voter counts as heard in round 1.
    heard: BTreeMap<Member, u32>,
    isolated_rounds: Option<u32>,
}

impl Prober {
    pub(super) fn isolation(&self) -> Isolation {
        match self.isolated_rounds {
            None => Isolation::Connected,
            Some(rounds) if rounds <= 2 * ROUNDS_PER_ELECTION => Isolation::Recent,
            Some(_) => Isolation::Lasting,
        }
    }

    /// Whether this server led, or heard its leader, in the last turn.
    #[cfg(feature = "server")]
    pub(super) fn hears_leader(&self) -> bool {
        self.round == 0
    }

    pub(super) fn next_deadline(&self) -> Option<Duration> {
        self.next_round_at
    }

    #[inline]
    pub(super) fn on_message(&mut self, host: &impl Host, from: Member) {
        if self.round > 0 && host.node().is_some_and(|it| it.configuration().is_voter(from)) {
            self.heard.insert(from, self.round);
        }
    }

    #[inline]
    pub(super) fn after_turn(
        &mut self,
        host: &mut impl Host,
        (now, election_timeout): (Duration, Duration),
        events: &[Event],
    ) {
        let Some(node) = host.node().filter(|it| !hears_leader(it) || it.is_stalled_by_disk())
        else {
            if self.round > 0 {
                *self = Prober::default();
            }
            return;
        };
        // The heartbeats of a leader were its probes.
        if has_lost_quorum(events) {
            self.round += SILENT_ROUNDS_MAX;
        }
        let starts_round = self.next_round_at.is_none_or(|at| now >= at);
        self.round = self.round.saturating_add(starts_round.into());
        let (me, configuration) = (node.me(), node.configuration());
        let silent_rounds = |member| self.round - self.heard.get(&member).map_or(1, |it| *it);
        let is_heard = |member| member == me || silent_rounds(member) < SILENT_ROUNDS_MAX;
        let hears_quorum = configuration.quorum().has(|voter| is_heard(voter.member));
        self.isolated_rounds = match hears_quorum && !node.is_stalled_by_disk() {
            true => None,
            false => Some(self.isolated_rounds.unwrap_or(0).saturating_add(starts_round.into())),
        };
        if starts_round {
            self.next_round_at = Some(now + election_timeout / ROUNDS_PER_ELECTION);
            let voters = configuration.voting().map(|voter| voter.member);
            for voter in Vec::from_iter(voters.filter(|voter| *voter != me)) {
                // A probe that cannot be sent gets no response, like one that is lost.
                let _ = host.send(voter, &probe());
            }
        }
    }
}

/// Whether this server has stopped leading because too few voters responded.
pub(super) fn has_lost_quorum(events: &[Event]) -> bool {
    events.iter().any(|it| matches!(it, Event::SteppedDown { reason: StepDown::NoQuorum, .. }))
}

/// The timer of a follower can be a heartbeat ahead, so it reaches two without any fault.
fn hears_leader(node: &Node) -> bool {
    let is_recent = |(silent_ticks, _)| silent_ticks <= 2 * node.heartbeat_ticks();
    node.role() == RoleName::Leader
        || node.leader().is_some() && node.election_timer().is_some_and(is_recent)
}

/// Real attempts are numbered from 1, so the response to a probe belongs to no request.
pub(super) const PROBE: Attempt = Attempt { request: 0, number: 0 };

/// A request without an effect, to which every member of every release responds.
fn probe() -> ForwardMessage {
    ForwardMessage::Request {
        attempt: PROBE,
        caller: Caller::Anonymous,
        timeout_ms: 0,
        operation: ForwardedOperation::Lease(LeaseSubject::List(None)),
    }
}
