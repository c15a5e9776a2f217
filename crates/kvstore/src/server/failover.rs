//! How long writes stopped when a leader was lost. The server that leads next measures it: from the
//! last sign of the old leader until an entry of its own term is committed.

use std::time::Duration;

use raft::node::{self, CampaignReason, RoleName};
use tokio::time::Instant;

use super::events::Event;

/// What a follower knows of the end of its leader.
#[derive(Debug, Default)]
pub(super) struct Failover {
    /// Whether it has heard a leader since it last led itself.
    has_followed: bool,
    /// When the leader closed its connection, if a dial has shown that it is gone.
    closed: Option<Instant>,
    /// When the leader was last there. `None` while there is one.
    lost: Option<Instant>,
}

impl Failover {
    /// The process that led is gone; its connection was closed at this time.
    pub(super) fn on_leader_crashed(&mut self, closed: Instant) {
        self.closed = Some(closed);
    }

    /// Takes note of what the node did. Says once that writes go on.
    pub(super) fn observe(
        &mut self,
        events: &[node::Event],
        tick: Duration,
        node: &node::Node,
    ) -> Option<Event> {
        let now = Instant::now();
        events.iter().for_each(|event| self.on_event(event, tick, now));
        self.end(node, now)
    }

    fn on_event(&mut self, event: &node::Event, tick: Duration, now: Instant) {
        let lost = match event {
            node::Event::BecameFollower { leader: Some(_), .. } => {
                *self = Failover { has_followed: true, ..Failover::default() };
                return;
            }
            // Nothing failed: the old leader chose its successor.
            node::Event::ElectionStarted { reason: CampaignReason::Transfer, .. } => {
                *self = Failover::default();
                return;
            }
            node::Event::LeaderCrashed { .. } => self.closed.take().unwrap_or(now),
            node::Event::PreVoteStarted { silent_ticks, .. }
            | node::Event::ElectionStarted { silent_ticks, .. } => {
                now.checked_sub(tick * *silent_ticks).unwrap_or(now)
            }
            _ => return,
        };
        if self.has_followed {
            self.lost.get_or_insert(lost);
        }
    }

    /// Writes go on when this server leads and an entry of its term is committed.
    fn end(&mut self, node: &node::Node, now: Instant) -> Option<Event> {
        let lost = self.lost?;
        let term = node.term();
        let commits = node.role() == RoleName::Leader && node.term_at(node.commit()) == Some(term);
        commits.then(|| {
            *self = Failover::default();
            Event::WritesResumed { term: term.0, stopped: now.duration_since(lost) }
        })
    }
}

#[cfg(test)]
mod tests {
    use raft::node::{NodeId, Term};

    use super::*;

    const TICK: Duration = Duration::from_millis(5);

    fn follows(leader: Option<&str>) -> node::Event {
        let leader = leader.map(|id| NodeId::new(id).unwrap());
        node::Event::BecameFollower { term: Term(2), leader, timeout_ticks: 100 }
    }

    fn asks(silent_ticks: u32) -> node::Event {
        node::Event::PreVoteStarted { campaign: Term(3), silent_ticks, asked: Vec::new() }
    }

    /// For how long the leader has been lost after these events.
    fn lost(events: &[node::Event]) -> Option<Duration> {
        let mut failover = Failover::default();
        let now = Instant::now() + Duration::from_secs(1);
        events.iter().for_each(|event| failover.on_event(event, TICK, now));
        failover.lost.map(|lost| now - lost)
    }

    #[test]
    fn a_leader_is_lost_since_it_was_last_heard() {
        assert_eq!(lost(&[follows(Some("s1")), asks(100)]), Some(Duration::from_millis(500)));
        let again = [follows(Some("s1")), asks(100), follows(None), asks(120)];
        assert_eq!(lost(&again), Some(Duration::from_millis(500)), "the first campaign counts");
    }

    #[test]
    fn a_leader_whose_process_ended_is_lost_since_its_connection_closed() {
        let gone = node::Event::LeaderCrashed { leader: NodeId::new("s1").unwrap(), term: Term(2) };
        let (mut failover, now) = (Failover::default(), Instant::now());
        failover.on_event(&follows(Some("s1")), TICK, now);
        failover.on_leader_crashed(now);
        let later = now + Duration::from_millis(3);
        for event in [gone, follows(None), asks(1)] {
            failover.on_event(&event, TICK, later);
        }
        assert_eq!(failover.lost, Some(now));
    }

    #[test]
    fn nothing_is_lost_where_there_was_no_leader_or_there_is_another() {
        assert_eq!(lost(&[asks(100)]), None, "a new cluster");
        assert_eq!(lost(&[follows(Some("s1")), asks(100), follows(Some("s2"))]), None);
    }

    #[test]
    fn a_transfer_is_no_failover() {
        let reason = CampaignReason::Transfer;
        let event = node::Event::ElectionStarted {
            term: Term(3),
            silent_ticks: 1,
            reason,
            asked: Vec::new(),
        };
        assert_eq!(lost(&[follows(Some("s1")), event]), None);
    }
}
