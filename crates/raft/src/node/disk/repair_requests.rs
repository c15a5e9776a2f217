//! Selects the member from which a server requests its corrupt entries. A round asks the members
//! one at a time, until all entries are repaired or all members were asked. After a pause, a new
//! round begins, because an unavailable member may have returned.

use std::collections::{BTreeSet, VecDeque};

use crate::node::config::Config;
use crate::node::types::{Index, Member};

/// A member that does not respond within this many heartbeat intervals is skipped.
const RESPONSE_HEARTBEATS: u32 = 2;

/// A round of requests to all members, or the pause before the next one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::node) struct RepairRequests {
    round: Option<RepairRound>,
    /// Ticks until the next round may begin.
    pause: u32,
    /// Whether a round has ended with corrupt entries left.
    has_failed: bool,
}

/// Invariant: only the first of `members` can have a request in flight.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct RepairRound {
    /// The members that remain to be asked.
    members: VecDeque<Member>,
    /// The first member was already asked for all corrupt entries below this index.
    from: Index,
    request: Option<PendingRequest>,
    /// Whether there were members to ask and none has responded.
    is_silent: bool,
    /// The highest compacted index that a response has reported.
    compacted: Index,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct PendingRequest {
    /// The requested indexes that no response has covered yet.
    awaited: BTreeSet<Index>,
    /// The highest requested index.
    last: Index,
    elapsed: u32,
}

/// The result of a round that did not repair all entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::node) struct RoundResult {
    /// The highest index through which a member has compacted its log. That member has a snapshot
    /// that covers the index.
    pub(in crate::node) compacted: Index,
    /// Whether this is the first round that failed although a member responded.
    pub(in crate::node) is_first_failure: bool,
}

impl RepairRequests {
    pub(in crate::node) fn tick(&mut self, heartbeat_ticks: u32) {
        self.pause = self.pause.saturating_sub(1);
        let request = self.round.as_mut().and_then(|round| round.request.as_mut());
        let Some(request) = request else { return };
        request.elapsed += 1;
        if request.elapsed >= RESPONSE_HEARTBEATS * heartbeat_ticks {
            self.next_member();
        }
    }

    /// Ticks until a timer may expire. During a round, every tick counts toward a request's
    /// timeout.
    pub(in crate::node) fn ticks_until_due(&self) -> u32 {
        if self.round.is_some() { 1 } else { self.pause.max(1) }
    }

    /// Whether it is time for another round.
    pub(in crate::node) fn is_due(&self) -> bool {
        self.round.is_none() && self.pause == 0
    }

    pub(in crate::node) fn begin(&mut self, members: Vec<Member>) {
        self.round = Some(RepairRound {
            is_silent: !members.is_empty(),
            members: members.into(),
            from: Index(0),
            request: None,
            compacted: Index(0),
        });
    }

    /// The member to ask next, and the lowest index to request. `None` while a request is in
    /// flight.
    pub(in crate::node) fn next_to_ask(&self) -> Option<(Member, Index)> {
        let round = self.round.as_ref().filter(|round| round.request.is_none())?;
        Some((*round.members.front()?, round.from))
    }

    /// Records that these indexes were requested from the current member.
    pub(in crate::node) fn on_requested(&mut self, awaited: BTreeSet<Index>) {
        let Some(round) = &mut self.round else { return };
        let last = awaited.last().copied().unwrap_or(round.from);
        round.request = Some(PendingRequest { awaited, last, elapsed: 0 });
    }

    /// Moves on to the next member.
    pub(in crate::node) fn next_member(&mut self) {
        if let Some(round) = &mut self.round {
            round.request = None;
            round.from = Index(0);
            round.members.pop_front();
        }
    }

    /// Handles a response that contains the `answered` indexes or reports them as missing. A
    /// response that covers none of the requested indexes is stale, and is ignored.
    pub(in crate::node) fn on_response(
        &mut self,
        from: Member,
        answered: impl Iterator<Item = Index>,
        compacted: Index,
    ) {
        let round = self.round.as_mut().filter(|round| round.members.front() == Some(&from));
        let Some(round) = round else { return };
        let Some(request) = &mut round.request else { return };
        let before = request.awaited.len();
        answered.for_each(|index| {
            request.awaited.remove(&index);
        });
        if request.awaited.len() == before {
            return;
        }
        round.from = request.awaited.first().copied().unwrap_or(request.last.next());
        round.request = None;
        round.is_silent = false;
        round.compacted = round.compacted.max(compacted);
    }

    /// Ends the round if all members were asked. The next round begins after an election timeout.
    /// If no member responded, the connections are probably not established yet, and the next round
    /// begins after one heartbeat interval.
    pub(in crate::node) fn end(&mut self, config: &Config) -> Option<RoundResult> {
        let round = self.round.take_if(|round| round.members.is_empty())?;
        let silent = round.is_silent;
        self.pause = if silent { config.heartbeat_ticks } else { config.election_ticks_min };
        let is_first_failure = !self.has_failed && !silent;
        self.has_failed |= is_first_failure;
        Some(RoundResult { compacted: round.compacted, is_first_failure })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::types::{Boot, Incarnation, NodeId};

    fn member(id: &str) -> Member {
        Member { id: NodeId::new(id).unwrap(), incarnation: Incarnation(1) }
    }

    fn asked(indexes: &[u64]) -> BTreeSet<Index> {
        indexes.iter().copied().map(Index).collect()
    }

    fn config() -> Config {
        Config::new(member("s1"), Boot(1))
    }

    #[test]
    fn what_an_answer_leaves_out_is_asked_for_again_and_then_the_next_member_is_asked() {
        let mut requests = RepairRequests::default();
        assert!(requests.is_due());
        requests.begin(vec![member("s2"), member("s3")]);
        assert_eq!(requests.next_to_ask(), Some((member("s2"), Index(0))));
        requests.on_requested(asked(&[4, 7, 9]));
        assert_eq!(requests.next_to_ask(), None, "one question at a time");
        requests.on_response(member("s3"), [Index(4)].into_iter(), Index(0));
        requests.on_response(member("s2"), [Index(5)].into_iter(), Index(0));
        assert_eq!(requests.next_to_ask(), None, "neither answers the question");
        requests.on_response(member("s2"), [Index(4), Index(9)].into_iter(), Index(2));
        assert_eq!(requests.next_to_ask(), Some((member("s2"), Index(7))));
        requests.on_requested(asked(&[7]));
        requests.on_response(member("s2"), [Index(7)].into_iter(), Index(2));
        assert_eq!(requests.next_to_ask(), Some((member("s2"), Index(8))));
        requests.next_member();
        assert_eq!(requests.next_to_ask(), Some((member("s3"), Index(0))));
        assert_eq!(requests.end(&config()), None, "somebody was not asked");
        requests.next_member();
        let known = RoundResult { compacted: Index(2), is_first_failure: true };
        assert_eq!(requests.end(&config()), Some(known));
        assert!(!requests.is_due(), "there is a pause");
    }

    #[test]
    fn a_silent_member_is_skipped_and_a_silent_round_is_soon_tried_again() {
        let config = config();
        let mut requests = RepairRequests::default();
        requests.begin(vec![member("s2")]);
        requests.on_requested(asked(&[4]));
        (0..2 * config.heartbeat_ticks).for_each(|_| requests.tick(config.heartbeat_ticks));
        assert_eq!(requests.next_to_ask(), None);
        assert_eq!(
            requests.end(&config),
            Some(RoundResult { compacted: Index(0), is_first_failure: false })
        );
        (0..config.heartbeat_ticks).for_each(|_| requests.tick(config.heartbeat_ticks));
        assert!(requests.is_due());
    }
}
