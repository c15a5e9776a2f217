//! How the members of a stopped Raft cluster agree on the state from which a new cluster continues.
//!
//! The members of the old cluster are replaced one by one, and each keeps its old log. Until a
//! member is *fenced* it may return to the old program, so its log can still grow. A fenced member
//! cannot, and the old cluster can commit nothing that a fenced majority lacks.
//!
//! The agreement is single-decree Paxos, whose first phase is also a Raft election:
//!
//! 1. A candidate requests promises for a new ballot. A member promises only to a candidate whose
//!    [`Rank`] is at least its own.
//! 2. With the promises of a quorum, the candidate proposes the value that it has accepted before,
//!    or else the state at the end of its own log. By its rank, that is the highest accepted value
//!    in the quorum, or a log with every committed entry (dissertation, section 3.6.1).
//! 3. A value that a quorum has accepted in one ballot is decided.
//!
//! A candidate therefore never needs the data of another member.
//!
//! This module is pure. Before the caller sends the result of a promise or an acceptance, it must
//! fence the member, and make the [`Acceptor`] and the state of its value durable.

#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::node::majority;

/// The ID of a member in the old cluster.
pub type MemberId = u64;

/// One attempt to decide a value. No two candidates have the same ballot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Ballot {
    round: u64,
    candidate: MemberId,
}

/// The position of the last entry of an old log. Positions are ordered by term and then by index,
/// as in Raft's election restriction (dissertation 3.6.1).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogEnd {
    /// Its term.
    pub term: u64,
    /// Its index.
    pub index: u64,
}

/// The voters of each configuration in a log, from one that is known to be committed.
///
/// A log with every committed entry has the last committed configuration among these. Any two
/// quorums of such logs thus share a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quorums(pub Vec<BTreeSet<MemberId>>);

impl Quorums {
    /// Whether `members` include a majority of every configuration.
    #[must_use]
    pub fn is_met_by(&self, members: &BTreeSet<MemberId>) -> bool {
        let is_met = |voters: &BTreeSet<MemberId>| {
            voters.intersection(members).count() >= majority(voters.len())
        };
        !self.0.is_empty() && self.0.iter().all(is_met)
    }

    /// Those of `others` that share a quorum with `member` in which every two members are linked.
    /// Returns `None` if there is no such quorum, without which a new cluster may have no leader.
    ///
    /// A member that campaigns only among these does not wait for a better candidate that cannot
    /// win. Any quorum is safe.
    #[must_use]
    pub fn partners(
        &self,
        member: MemberId,
        others: &BTreeSet<MemberId>,
        is_linked: &dyn Fn(MemberId, MemberId) -> bool,
    ) -> Option<BTreeSet<MemberId>> {
        let linked = Vec::from_iter(others.iter().copied().filter(|it| is_linked(member, *it)));
        let is_partner = |other: &MemberId| self.can_grow(&[member, *other], &linked, is_linked);
        let partners = BTreeSet::from_iter(linked.iter().copied().filter(is_partner));
        (!partners.is_empty() || self.is_met_by(&[member].into())).then_some(partners)
    }

    /// Whether some of `others` make `group` a quorum in which every two members are linked.
    fn can_grow(
        &self,
        group: &[MemberId],
        others: &[MemberId],
        is_linked: &dyn Fn(MemberId, MemberId) -> bool,
    ) -> bool {
        let fits = |other: &MemberId| group.iter().all(|it| it != other && is_linked(*it, *other));
        let fitting = Vec::from_iter(others.iter().copied().filter(fits));
        self.is_met_by(&group.iter().chain(&fitting).copied().collect())
            && fitting.split_first().is_none_or(|(next, rest)| {
                self.can_grow(&[group, &[*next]].concat(), rest, is_linked)
                    || self.can_grow(group, rest, is_linked)
            })
    }
}

/// A state that a member proposes.
pub trait Value {
    /// The quorums of the log from which the state was built.
    fn quorums(&self) -> &Quorums;
}

/// How up to date a member is. An accepted value outranks any log. Accepted values are ordered by
/// ballot, and logs by their last entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Rank {
    accepted: Option<Ballot>,
    log: LogEnd,
}

/// The status that a member sends to the others, whether or not it is fenced. It only guides the
/// choice of a candidate, so safety does not depend on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The member.
    pub member: MemberId,
    rank: Rank,
    promised: Ballot,
}

/// The Paxos acceptor state of one member.
///
/// Invariant: `promised` never decreases, and is at least the ballot in `accepted`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acceptor<V> {
    member: MemberId,
    log: LogEnd,
    quorums: Quorums,
    promised: Ballot,
    accepted: Option<(Ballot, V)>,
}

impl<V: Value> Acceptor<V> {
    /// The state of a member that is not fenced yet, with its current log.
    #[must_use]
    pub fn new(member: MemberId, log: LogEnd, quorums: Quorums) -> Acceptor<V> {
        Acceptor { member, log, quorums, promised: Ballot::default(), accepted: None }
    }

    /// The status to send to the other members.
    #[must_use]
    pub fn status(&self) -> Status {
        let rank = Rank { accepted: self.accepted.as_ref().map(|it| it.0), log: self.log };
        Status { member: self.member, rank, promised: self.promised }
    }

    /// The value that this member accepted last. As a candidate it must propose that value, which
    /// may already be decided.
    #[must_use]
    pub fn accepted(&self) -> Option<&V> {
        self.accepted.as_ref().map(|(_, value)| value)
    }

    /// The quorums of the value that this member would propose.
    #[must_use]
    pub fn quorums(&self) -> &Quorums {
        self.accepted().map_or(&self.quorums, V::quorums)
    }

    /// Starts a ballot if the responding members form a quorum and this member has the highest rank
    /// among them. The member then counts as having promised that ballot.
    pub fn campaign(&mut self, others: &[Status]) -> Option<Campaign> {
        let own = self.status();
        let all = || others.iter().chain([&own]);
        let best = all().max_by_key(|status| (status.rank, Reverse(status.member)))?;
        let responding = all().map(|status| status.member).collect();
        if best.member != self.member || !self.quorums().is_met_by(&responding) {
            return None;
        }
        let round = all().map(|status| status.promised.round).max()?.checked_add(1)?;
        self.promised = Ballot { round, candidate: self.member };
        Some(Campaign {
            ballot: self.promised,
            rank: own.rank,
            quorums: self.quorums().clone(),
            promised: BTreeSet::from([self.member]),
            accepted: BTreeSet::new(),
        })
    }

    /// Handles phase 1 of Paxos. Returns whether this member promises to accept no ballot below
    /// `ballot`.
    ///
    /// A candidate of lower rank is refused. It proposes only its own value, and may lack a decided
    /// value or a committed entry that this member has.
    #[must_use]
    pub fn promise(&mut self, ballot: Ballot, candidate: Rank) -> bool {
        let is_granted = ballot > self.promised && candidate >= self.status().rank;
        if is_granted {
            self.promised = ballot;
        }
        is_granted
    }

    /// Handles phase 2 of Paxos. Returns whether this member accepts `value`, which it does unless
    /// it has promised a higher ballot.
    #[must_use]
    pub fn accept(&mut self, ballot: Ballot, value: V) -> bool {
        let is_accepted = ballot >= self.promised;
        if is_accepted {
            (self.promised, self.accepted) = (ballot, Some((ballot, value)));
        }
        is_accepted
    }
}

/// The promises and acceptances that a candidate has received for one ballot. This state is not
/// durable.
#[derive(Clone, Debug)]
pub struct Campaign {
    /// The ballot.
    pub ballot: Ballot,
    /// The candidate's rank when it began.
    pub rank: Rank,
    quorums: Quorums,
    promised: BTreeSet<MemberId>,
    accepted: BTreeSet<MemberId>,
}

impl Campaign {
    /// Records that a member has promised this ballot.
    pub fn on_promise(&mut self, member: MemberId) {
        self.promised.insert(member);
    }

    /// Whether the candidate may propose. It must accept the value itself before it sends it.
    #[must_use]
    pub fn may_propose(&self) -> bool {
        self.quorums.is_met_by(&self.promised)
    }

    /// Records that a member, which may be the candidate, has accepted the value in this ballot.
    pub fn on_accept(&mut self, member: MemberId) {
        self.accepted.insert(member);
    }

    /// Whether the value is decided.
    #[must_use]
    pub fn is_decided(&self) -> bool {
        self.quorums.is_met_by(&self.accepted)
    }
}
