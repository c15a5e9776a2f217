//! Decides whether the voters may continue without a quorum, after too many of them have moved or
//! were rolled back. `raft/src/node/membership/relocation.rs` has the election itself.
//!
//! 1. Each voter finds a process for every other voter, and reports that it is ready.
//! 2. When all are ready, each takes a new incarnation. Until then, an operator can still return
//!    the servers to their addresses, or put back their latest directories.
//! 3. When all have new incarnations, they elect a leader.
//!
//! If the servers move again before that election is confirmed, some log lists the new incarnations
//! already. The steps then start over with further incarnations.

use std::collections::BTreeSet;
use std::time::Duration;

use raft::node::{Configuration, ConfigurationParts, Member, NodeId, Position, Voter};
use raft::storage::SuccessionCause;

use super::applicant::add_peers;
use super::standing::rank;
use super::{Action, Blocker, Cause, Membership, Obstacle, Others, Own, Standing, State};
use crate::wire::standing::LogSummary;

/// How long all voters must be present before a move. Connections that a partition has ended come
/// back within this time.
const PRESENT_MIN: Duration = Duration::from_millis(1500);

/// The same before a rollback, which can lose writes. A leader that none of the copies lists has
/// this time to dial them.
const PRESENT_MIN_AFTER_ROLLBACK: Duration = Duration::from_secs(5);

/// How long the other voters may take to become ready before this server names them.
const READY_WITHIN: Duration = Duration::from_secs(5);

/// The reports of a cluster without a leader.
struct Survey<'a> {
    /// This server's own report comes first.
    standings: Vec<&'a Standing>,
    /// The log that would win an election. A former leader can have a longer log, but an outdated
    /// member list.
    newest: &'a LogSummary,
}

type Blocked = (Blocker, Vec<NodeId>);

impl Membership {
    /// No probe has found a leader.
    pub(super) fn step_without_leader(
        &mut self,
        own: &Own<'_>,
        others: &Others<'_>,
        (all_present_since, now): (Option<Duration>, Duration),
        actions: &mut Vec<Action>,
    ) {
        if self.notice_original(own, false, actions) || !self.probes.is_complete() {
            return;
        }
        let own_standing = self.standing(own);
        let survey = Survey::new([&own_standing].into_iter().chain(self.probes.found(own)));
        let Some(survey) = survey.filter(Survey::lacks_quorum) else { return };
        let (voters, cause) = match survey.participants(others) {
            Ok(participants) => participants,
            Err((blocker, ids)) => {
                self.obstacle = Some(Obstacle::NoQuorum(blocker, ids));
                return;
            }
        };
        if !voters.contains(&&own_standing) {
            return;
        }
        let since = *self.all_present_since.insert(all_present_since.unwrap_or(now));
        let ready_at = since
            + match cause {
                SuccessionCause::Move => PRESENT_MIN,
                SuccessionCause::Rollback => PRESENT_MIN_AFTER_ROLLBACK,
            };
        self.is_ready = now >= ready_at;
        let unready =
            ids_of(voters.iter().copied().filter(|it| !it.is_ready && **it != own_standing));
        if now >= ready_at + READY_WITHIN && !unready.is_empty() {
            self.obstacle = Some(Obstacle::NoQuorum(Blocker::Unready, unready));
        } else if !self.is_ready || !unready.is_empty() {
            // The other voters need a moment to find this one.
        } else if survey.is_listed_anywhere(own.server.me) {
            actions.push(Action::Reincarnate(cause));
        } else if !voters.iter().any(|it| survey.is_listed_anywhere(it.member))
            && let Some(successors) = successors(&voters, &survey.newest.members, cause)
        {
            add_peers(own, &successors, actions);
            actions.push(Action::Elect(successors, cause));
        }
    }

    /// The only voter needs no other server to move, so it does not wait.
    pub(super) fn move_sole_voter(&self, own: &Own<'_>) -> Option<Action> {
        let members = own.server.members().filter(|_| own.server.knows_members())?;
        let is_only = |member| members.voting().all(|voter| voter.member == member);
        if self.state(own) != State::Applicant(Cause::Moved) {
            None
        } else if is_only(own.server.me) {
            Some(Action::Reincarnate(SuccessionCause::Move))
        } else if own.has_moved() && own.previous().is_some_and(is_only) {
            let successors = successors(&[&self.standing(own)], members, SuccessionCause::Move)?;
            Some(Action::Elect(successors, SuccessionCause::Move))
        } else {
            None
        }
    }
}

impl<'a> Survey<'a> {
    /// Returns `None` if no server has a log, or if one follows a leader that no probe has reached.
    fn new(standings: impl Iterator<Item = &'a Standing>) -> Option<Survey<'a>> {
        let standings = Vec::from_iter(standings.filter(|it| it.state != State::Removed));
        let logs = || standings.iter().copied().filter_map(|it| it.log.as_ref());
        let newest = logs().max_by_key(|log| (rank(log.last), log.committed.index))?;
        let has_leader = logs().any(|log| log.has_leader);
        (!has_leader).then_some(Survey { standings, newest })
    }

    /// Whether the listed voters could elect no leader, even if all that do not respond are intact.
    fn lacks_quorum(&self) -> bool {
        let may_count = |voter: &Voter| {
            let mut processes = self.processes_of(voter.member.id).peekable();
            processes.peek().is_none()
                || processes.any(|it| {
                    (it.member, &it.address) == (voter.member, &voter.address)
                        && !matches!(it.state, State::Forked | State::Applicant(Cause::RolledBack))
                })
        };
        let members = &self.newest.members;
        match self.newest.needs_all_voters {
            true => !members.voting().all(may_count),
            false => !members.quorum().has(may_count),
        }
    }

    /// One process for each voter, and whether writes may have been lost.
    fn participants(
        &self,
        others: &Others<'_>,
    ) -> Result<(Vec<&'a Standing>, SuccessionCause), Blocked> {
        let members = &self.newest.members;
        let ids = BTreeSet::from_iter(members.voting().map(|voter| voter.member.id));
        let heirs = |id| self.processes_of(id).filter(|it| self.has_place(it));
        let block = |blocker, is_it: &dyn Fn(NodeId) -> bool| {
            refuse(blocker, ids.iter().copied().filter(|id| is_it(*id)).collect())
        };
        let is_missing = |id| heirs(id).next().is_none();
        let contradicts = |one: &Standing, other: &Standing| {
            one.log.as_ref().zip(other.log.as_ref()).is_some_and(|(a, b)| a.is_forked_from(b))
        };
        let is_forked = |it: &&Standing| {
            it.state == State::Forked || self.standings.iter().any(|other| contradicts(it, other))
        };
        refuse(Blocker::Forked, ids_of(self.standings.iter().copied().filter(is_forked)))?;
        block(Blocker::Lost, &|id| {
            is_missing(id) && self.processes_of(id).any(|it| it.log.is_none())
        })?;
        block(Blocker::Hidden, &|id| is_missing(id) && self.processes_of(id).next().is_some())?;
        block(Blocker::Duplicate, &|id| {
            heirs(id).nth(1).is_some() || heirs(id).any(|it| it.state == State::Copy)
        })?;
        // Such a server has not been told of its rollback, because it has also moved.
        let is_outdated = |it: &Standing| {
            it.state == State::Applicant(Cause::RolledBack) && it.predecessor.is_none()
        };
        block(Blocker::Outdated, &|id| heirs(id).any(is_outdated))?;
        block(Blocker::Absent, &is_missing)?;
        let voters = Vec::from_iter(ids.iter().copied().flat_map(heirs));
        let is_rolled_back =
            |it: &&Standing| it.predecessor.is_some_and(|it| it.cause == SuccessionCause::Rollback);
        if !voters.iter().any(is_rolled_back) {
            // The successor of a sole voter may lack entries that the voter has committed alone.
            let has_successor = |id| members.members().filter(|it| it.id == id).count() > 1;
            block(Blocker::Absent, &|id| ids.len() == 1 && has_successor(id))?;
            self.check_none_is_ahead(&voters, |log| log.committed)?;
            return Ok((voters, SuccessionCause::Move));
        }
        block(Blocker::SoleVoter, &|_| ids.len() == 1)?;
        // A member that was added after the copies were made may have the lost writes.
        let is_unknown = |id: &NodeId| {
            members.address_of(*id).is_none() && self.processes_of(*id).next().is_none()
        };
        refuse(Blocker::Absent, others.peers.iter().map(|it| it.id).filter(is_unknown).collect())?;
        self.check_none_is_ahead(&voters, |log| log.last)?;
        refuse(Blocker::HoldLevel, ids_of(voters.iter().copied().filter(|it| it.holds_level)))?;
        Ok((voters, SuccessionCause::Rollback))
    }

    /// Fails if a server has an entry that follows the logs of all voters.
    fn check_none_is_ahead(
        &self,
        voters: &[&Standing],
        entry_of: fn(&LogSummary) -> Position,
    ) -> Result<(), Blocked> {
        let best = voters.iter().filter_map(|it| Some(rank(it.log.as_ref()?.last))).max();
        let is_ahead = |it: &&Standing| it.log.as_ref().map(|log| rank(entry_of(log))) > best;
        refuse(Blocker::Ahead, ids_of(self.standings.iter().copied().filter(is_ahead)))
    }

    fn processes_of(&self, id: NodeId) -> impl Iterator<Item = &'a Standing> {
        self.standings.iter().copied().filter(move |it| it.member.id == id)
    }

    /// Whether a process has the log of a listed incarnation.
    fn has_place(&self, process: &Standing) -> bool {
        let previous = process.predecessor.map(|it| it.incarnation);
        let incarnations = previous.into_iter().chain([process.member.incarnation]);
        let mut lineage = incarnations.map(|incarnation| Member { incarnation, ..process.member });
        process.log.is_some() && lineage.any(|it| self.newest.members.contains(it))
    }

    fn is_listed_anywhere(&self, member: Member) -> bool {
        self.standings.iter().filter_map(|it| it.log.as_ref()).any(|it| it.members.contains(member))
    }
}

/// The configuration that the elected leader appends. After a rollback it has no learners, because
/// they may have applied entries that no voter has any more.
fn successors(
    voters: &[&Standing],
    members: &Configuration,
    cause: SuccessionCause,
) -> Option<Configuration> {
    let mut learners = members.learners().to_vec();
    learners.retain(|learner| {
        cause == SuccessionCause::Move && voters.iter().all(|it| it.member.id != learner.member.id)
    });
    let voter = |it: &&Standing| Voter { member: it.member, address: it.address.clone() };
    let voters = voters.iter().map(voter).collect();
    Configuration::from_parts(ConfigurationParts { voters, outgoing: Vec::new(), learners }).ok()
}

fn refuse(blocker: Blocker, ids: Vec<NodeId>) -> Result<(), Blocked> {
    if ids.is_empty() { Ok(()) } else { Err((blocker, ids)) }
}

fn ids_of<'a>(standings: impl Iterator<Item = &'a Standing>) -> Vec<NodeId> {
    BTreeSet::from_iter(standings.map(|it| it.member.id)).into_iter().collect()
}
