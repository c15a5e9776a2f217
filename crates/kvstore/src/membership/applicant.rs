//! How a server finds out that it cannot speak for its member, and the applicant's side of a
//! replacement.

use std::time::Duration;

use raft::node::{Configuration, Member};
use raft::storage::SuccessionCause;

use super::{
    Accusation, Action, Cause, Exclusion, Membership, Obstacle, Origin, Own, Standing, State,
};
use crate::wire::standing::LogSummary;

impl Membership {
    /// Acts on a report of a rollback, once a probe of the reporting peer has ended. Returns
    /// whether this incarnation ends.
    ///
    /// A fork is checked first. If this server and a leaderless peer have committed different
    /// entries, the cluster has continued without that peer, and this server must keep its place.
    /// For the same reason, a server that has a leader waits until the peer responds to a probe.
    ///
    /// Otherwise nothing can refute the report, so the server gives up its incarnation at once.
    /// That does not affect the latest directory, which an operator can still put back.
    pub(super) fn judge_accusation(&mut self, own: &Own<'_>, actions: &mut Vec<Action>) -> bool {
        let has_ended = |it: &mut Accusation| self.probes.result(&it.by.address).is_some();
        let Some(accusation) = self.accusation.take_if(has_ended) else { return false };
        let is_left_behind = |peer: &Standing| {
            let has_leader = peer.log.as_ref().is_some_and(|log| log.has_leader);
            peer.state == State::Forked || !has_leader && self.is_forked_from(own, peer)
        };
        match self.probes.result(&accusation.by.address).flatten() {
            Some(peer) if is_left_behind(peer) => {
                self.forked_peers.insert(accusation.by.id);
                return false;
            }
            None if own.server.node.is_some_and(|node| node.leader().is_some()) => return false,
            _ => {}
        }
        let report = format!("{} reports: {}", accusation.by.id, accusation.text);
        // An old directory at another address is most likely a copy whose original still runs.
        if own.server.knows_members() && !own.has_moved() {
            actions.push(Action::Reincarnate(SuccessionCause::Rollback));
            actions.push(Action::ReportRollback(report));
        } else {
            actions.push(Action::Retire(report));
        }
        true
    }

    /// Whether another server has a history that contradicts this one. Its messages must then be
    /// ignored, because its term could depose a leader, and its log could win an election.
    #[must_use]
    pub fn is_forked_from(&self, own: &Own<'_>, other: &Standing) -> bool {
        let logs = self.standing(own).log.zip(other.log.as_ref());
        logs.is_some_and(|(own, other)| own.is_forked_from(other))
    }

    /// A probe has found a leader, which this server does not follow.
    pub(super) fn step_with_leader(
        &mut self,
        own: &Own<'_>,
        leader: &Standing,
        now: Duration,
        actions: &mut Vec<Action>,
    ) {
        let Some(log) = &leader.log else { return };
        if self.is_forked_from(own, leader) {
            return actions.push(Action::RefuseFork(leader.member));
        }
        if let Some(index) = log.members_committed_at {
            actions.extend(self.on_committed_members(own, &log.members, index));
        }
        let me = own.server.me;
        let Some(listed_at) = log.members.address_of_member(me) else {
            return self.step_unlisted(own, log, actions);
        };
        if listed_at != own.address {
            self.step_moved(own, log, now, actions);
        }
    }

    /// The leader lists this incarnation at another address.
    fn step_moved(
        &mut self,
        own: &Own<'_>,
        log: &LogSummary,
        now: Duration,
        actions: &mut Vec<Action>,
    ) {
        let me = own.server.me;
        // If only the leader has another address, an operator has just updated it. The log of a new
        // learner may not list this server at all.
        if own.listed_address() == Some(own.address) {
            return;
        }
        // A single report could describe the process that ran on this directory before.
        let is_heard = log.leadership.as_ref().is_some_and(|it| it.heard.contains(&me));
        self.original_heard_since = is_heard.then(|| self.original_heard_since.unwrap_or(now));
        let is_long = |since: Duration| now - since > 2 * own.election_timeout();
        let is_heard_for_long = self.original_heard_since.is_some_and(is_long);
        if !self.notice_original(own, is_heard_for_long, actions) {
            self.give_up_if_missed(log, (me, Cause::Moved), actions);
        }
    }

    /// Whether this directory has been in use next to its original. It then never takes the
    /// member's place, not even while the original is down.
    pub(super) fn notice_original(
        &mut self,
        own: &Own<'_>,
        is_heard_by_leader: bool,
        actions: &mut Vec<Action>,
    ) -> bool {
        let Some(listed) = own.listed_address().filter(|it| *it != own.address) else {
            return false;
        };
        let is_original = |it: &Standing| it.member == own.server.me && it.address == listed;
        let is_running = is_heard_by_leader || self.probes.found(own).any(is_original);
        if is_running && self.origin != Origin::Duplicate {
            self.origin = Origin::Duplicate;
            actions.push(Action::MarkAsCopy);
        }
        self.obstacle =
            (self.origin == Origin::Duplicate).then(|| Obstacle::Copy(listed.to_owned()));
        self.obstacle.is_some()
    }

    /// The leader does not list this incarnation.
    fn step_unlisted(&mut self, own: &Own<'_>, log: &LogSummary, actions: &mut Vec<Action>) {
        let id = own.server.me.id;
        let Some(listed) = log.members.members().filter(|it| it.id == id).last() else { return };
        let lists_predecessor = own.previous().is_some_and(|it| log.members.contains(it));
        if lists_predecessor && !std::mem::replace(&mut self.is_unlisted, true) {
            actions.push(Action::Announce);
        }
        let is_at_listed_address = log.members.address_of(id) == Some(own.address);
        // A learner can be replaced before its log has the entry that added it.
        if is_at_listed_address
            && self.state(own) == State::Member
            && !own.server.contains(own.server.me)
        {
            self.exclusion.get_or_insert(Exclusion::Replaced);
        }
        let State::Applicant(cause) = self.state(own) else { return };
        if own.server.node.is_some() {
            add_peers(own, &log.members, actions);
        }
        match cause {
            Cause::Replaced => self.give_up_if_missed(log, (listed, cause), actions),
            Cause::Moved if lists_predecessor => {
                self.obstacle = Some(Obstacle::AwaitsLeader(cause));
            }
            _ if is_at_listed_address && self.may_replace(own) => {
                self.obstacle = Some(Obstacle::AwaitsLeader(cause));
            }
            _ => self.obstacle = Some(Obstacle::AwaitsOperator),
        }
    }

    /// An intact directory keeps its incarnation until a leader is ready to replace the listed one.
    /// Until then, an operator can still correct the address or the mount.
    fn give_up_if_missed(
        &mut self,
        log: &LogSummary,
        (listed, cause): (Member, Cause),
        actions: &mut Vec<Action>,
    ) {
        self.obstacle = Some(Obstacle::AwaitsLeader(cause));
        let is_missed = log.leadership.as_ref().is_some_and(|it| it.missed.contains(&listed));
        if is_missed && log.members_committed_at.is_some() && self.probes.is_complete() {
            actions.push(Action::Reincarnate(SuccessionCause::Move));
        }
    }
}

/// Makes this server dial and accept those of `members` that its log does not list.
pub(super) fn add_peers(own: &Own<'_>, members: &Configuration, actions: &mut Vec<Action>) {
    let is_unknown =
        |it: &(Member, &str)| it.0.id != own.server.me.id && !own.server.contains(it.0);
    let unknown = members.addresses().filter(is_unknown);
    actions.extend(unknown.map(|(member, address)| Action::AddPeer(member, address.to_owned())));
}
