//! Decides which start of a member counts in quorums.
//!
//! A copy of a data directory has the same incarnation as its original. If both counted, one member
//! could vote twice in a term, and quorums would no longer intersect. Normally the address
//! identifies the start that counts: the owner of a node dials each member, and delivers only the
//! messages of the start that it reaches there. If a link works in only one direction, the owner
//! also delivers the messages of a start that it cannot dial. Such a start receives the log, but it
//! counts only in these two cases:
//!
//! - **The configuration records it.** The leader records a start with a configuration change,
//!   which the other voters commit. Like a new member, that start then does not need to remember
//!   the promises of an earlier start. If the leader could not dial it either, the record is
//!   *exclusive*: the start may be a copy, so the original may lack the entries that it
//!   acknowledges. No other start of that member counts until the leader records it.
//! - **All voters agree,** and the voters that may be copies do not form a quorum by themselves.
//!   Any other quorum then includes a voter that was not copied. This lets a cluster elect a leader
//!   even if no majority of its members can dial each other. A candidate that cannot dial a quorum
//!   asks the possible copies which members they have dialed. Of any two connected voters, one has
//!   dialed the other, so at most one of the two remains a possible copy.
//!
//! These rules have two limits. After a restart, a member that cannot be dialed does not count
//! until one of the two cases applies again. Two leaders are possible if a majority of the members
//! each run twice and one of the copies has an exclusive record. To prevent that, a cluster would
//! have to stay without a leader whenever a majority with exclusive records restarts.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::node::Node;
use crate::node::membership::{ChangeError, Configuration, Voter};
use crate::node::message::Message;
use crate::node::quorum::Quorum;
use crate::node::replication::Progress;
use crate::node::role::Role;
use crate::node::types::Member;

/// With more starts than this, a node forgets those of servers that are not members.
const KNOWN_STARTS_MAX: usize = 4 * Configuration::MEMBERS_MAX as usize;

/// The number of election timeouts within which a server expects a new start to be recorded.
const RECORD_TIMEOUTS: u32 = 3;

/// The start of a member that is sending messages to this server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Start {
    /// The random number that identifies the start.
    pub nonce: u64,
    /// Whether this server has reached it at the member's address.
    pub is_dialed: bool,
}

/// A start that counts even where it cannot be dialed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RecordedStart {
    /// The member that was started.
    pub member: Member,
    /// The random number that identifies the start.
    pub nonce: u64,
    /// No other start of this member counts, even if it is dialed.
    pub is_exclusive: bool,
}

impl Configuration {
    /// The recorded starts, in the order of the members.
    #[must_use]
    pub fn starts(&self) -> &[RecordedStart] {
        self.starts.as_deref().map_or(&[], Vec::as_slice)
    }

    /// This configuration with those of `starts` that belong to its members.
    #[must_use]
    pub fn with_starts(mut self, starts: &[RecordedStart]) -> Self {
        let of_member = |member| starts.iter().find(|it| it.member == member).copied();
        let starts = Vec::from_iter(self.members().filter_map(of_member));
        self.starts = (!starts.is_empty()).then(|| Arc::new(starts));
        self
    }

    fn start_of(&self, member: Member) -> Option<RecordedStart> {
        self.starts().iter().find(|it| it.member == member).copied()
    }

    /// Whether this start of a member counts. An owner that reports no starts dials all members.
    fn counts(&self, member: Member, start: Option<Start>) -> bool {
        match self.start_of(member) {
            Some(recorded) if start.is_some_and(|it| it.nonce == recorded.nonce) => true,
            Some(recorded) if recorded.is_exclusive => false,
            _ => start.is_none_or(|it| it.is_dialed),
        }
    }
}

impl Node {
    /// Reports that all further messages of `member` come from this start.
    pub fn on_start(&mut self, member: Member, start: Start) {
        if self.starts.len() >= KNOWN_STARTS_MAX {
            let current = self.membership.current();
            self.starts.retain(|member, start| !start.is_dialed || current.contains(*member));
        }
        let earlier = self.starts.insert(member, start);
        if !self.counts(member) {
            self.record_ticks_left = RECORD_TIMEOUTS * self.config.election_ticks_max;
        }
        let Some(earlier) = earlier else { return };
        let last = self.log.last().index;
        // The acknowledgements of a start that did not count must not pass to one that does.
        if earlier.nonce != start.nonce
            && !(earlier.is_dialed && start.is_dialed)
            && let Role::Leader(leader) = &mut self.role
            && let Some(progress) = leader.progress.get_mut(&member)
        {
            *progress = Progress::new(last);
        }
        // What this start has acknowledged so far may complete a quorum now.
        if start.is_dialed && !earlier.is_dialed && matches!(self.role, Role::Leader(_)) {
            self.advance_commit();
        }
    }

    fn start_of(&self, member: Member) -> Option<Start> {
        if member != self.config.me {
            return self.starts.get(&member).copied();
        }
        let is_dialed = !matches!(&self.role, Role::Leader(leader) if leader.is_undialed);
        Some(Start { nonce: self.config.nonce, is_dialed })
    }

    /// Whether the present start of a member counts in a majority. A record excludes other starts
    /// as soon as it is appended, but admits its own only when it is committed. The entry that ends
    /// a joint configuration proves that commit.
    #[must_use]
    pub fn counts(&self, member: Member) -> bool {
        let (start, current) = (self.start_of(member), self.membership.current());
        let is_committed = !current.is_joint() || self.membership.index() <= self.commit;
        current.counts(member, start)
            && (is_committed || self.membership.before().counts(member, start))
    }

    /// Whether a voter has just started, and does not count yet. Until it does, the cluster may not
    /// survive the stop of another member.
    #[must_use]
    pub fn awaits_record(&self) -> bool {
        let is_uncounted =
            |it: &Voter| self.starts.contains_key(&it.member) && !self.counts(it.member);
        self.record_ticks_left > 0 && self.membership.current().voting().any(is_uncounted)
    }

    /// Whether these voters are a quorum: a majority that counts, or all of them.
    pub(in crate::node) fn is_quorum(&self, is_in_it: impl Fn(&Voter) -> bool) -> bool {
        self.reached_by_quorum(|voter| u64::from(is_in_it(voter))) > 0
    }

    /// The highest value that a [quorum](Self::is_quorum) has reached.
    pub(in crate::node) fn reached_by_quorum(&self, at: impl Fn(&Voter) -> u64) -> u64 {
        let current = self.membership.current();
        if current.voting().all(|voter| self.counts(voter.member)) {
            return current.quorum().reached(at).unwrap_or(0);
        }
        let counted = |voter: &Voter| if self.counts(voter.member) { at(voter) } else { 0 };
        let by_all = current.voting().map(&at).min().filter(|_| self.trusts_unanimity());
        current.quorum().reached(counted).max(by_all).unwrap_or(0)
    }

    /// Whether the originals of the voters that may be copies cannot form a quorum. This server is
    /// no copy if it hears an undialed voter, because that voter has reached it at its address.
    pub(in crate::node) fn trusts_unanimity(&self) -> bool {
        let may_be_copy = |voter: &Voter| self.may_be_copy(voter.member);
        let current = self.membership.current();
        let halves = [current.voters(), current.outgoing()];
        !halves.iter().any(|half| Quorum::new(half, &[]).has(may_be_copy))
    }

    fn may_be_copy(&self, member: Member) -> bool {
        let is_reached =
            |it: &Start| it.is_dialed || self.dialed_by_others.get(&member) == Some(&it.nonce);
        self.starts.get(&member).is_some_and(|it| !is_reached(it)) && !self.counts(member)
    }

    /// Asks the voters that may be copies whom they have dialed. The next campaign uses the result.
    /// The other voters are not asked, because they may run a release without this message.
    pub(in crate::node) fn request_dials(&mut self) {
        let voters = self.membership.current().voting().map(|voter| voter.member);
        for member in Vec::from_iter(voters.filter(|it| self.may_be_copy(*it))) {
            self.send(member, Message::DialsRequest);
        }
    }

    /// Even a copy can report its dials, because it finds no other copy at a member's address.
    pub(in crate::node) fn on_dials_request(&mut self, from: Member) {
        let dialed = self.starts.iter().filter(|(member, it)| it.is_dialed && **member != from);
        for (member, nonce) in Vec::from_iter(dialed.map(|(member, it)| (*member, it.nonce))) {
            self.send(from, Message::Dialed { member, nonce });
        }
    }

    pub(in crate::node) fn on_dialed(&mut self, member: Member, nonce: u64) {
        let current = self.membership.current();
        if self.starts.get(&member).is_some_and(|it| it.nonce == nonce) {
            self.dialed_by_others.insert(member, nonce);
            self.dialed_by_others.retain(|member, _| current.contains(*member));
        }
    }

    /// Whether this server should let others campaign first, because some of its links work in only
    /// one direction. As the leader, it would create unnecessary exclusive records.
    pub(in crate::node) fn is_hard_to_reach(&self) -> bool {
        let current = self.membership.current();
        let is_dialed = |voter: &Voter| self.start_of(voter.member).is_none_or(|it| it.is_dialed);
        current.start_of(self.config.me).is_some_and(|it| it.is_exclusive)
            || !current.voters().is_empty() && !current.quorum().has(is_dialed)
    }

    /// Requests that the leader record the starts that do not count on this server. Call it
    /// periodically, but only once all members can read such records. Returns whether there is
    /// something to send.
    pub fn record_starts(&mut self) -> bool {
        let Role::Follower(follower) = &self.role else { return self.append_starts(None) };
        let Some(leader) = follower.leader else { return false };
        let voters = self.membership.current().voters().iter().map(|voter| voter.member);
        let is_uncounted = |it: &Member| self.starts.contains_key(it) && !self.counts(*it);
        let uncounted = Vec::from_iter(voters.filter(is_uncounted));
        uncounted.iter().for_each(|&member| self.send(leader, Message::StartRequest { member }));
        !uncounted.is_empty()
    }

    /// On the leader, begins to update the records if they are outdated, or lack `requested`.
    pub(in crate::node) fn append_starts(&mut self, requested: Option<Member>) -> bool {
        let current = self.membership.current();
        let wanted = |member| self.wanted_record(member, requested == Some(member));
        let wanted = Vec::from_iter(current.members().filter_map(wanted));
        let joint = |current: &Configuration| -> Result<_, ChangeError> {
            Ok(current.joint_with(current.clone().into_parts())?.with_starts(&wanted))
        };
        wanted != current.starts() && self.begin_checked(joint).is_ok()
    }

    /// The record that `member` should have. The leader records only the start from which it
    /// receives messages itself, so a follower's request cannot introduce a copy.
    fn wanted_record(&self, member: Member, is_requested: bool) -> Option<RecordedStart> {
        let (recorded, is_me) = (self.membership.current().start_of(member), member == self.me());
        let Role::Leader(leader) = &self.role else { return recorded };
        let is_heard = |progress: &Progress| {
            progress.seq_acked() > 0 && progress.silent_ticks() < self.config.election_ticks_min
        };
        let is_present = is_me || leader.progress.get(&member).is_some_and(is_heard);
        let Some(Start { nonce, is_dialed }) = self.start_of(member).filter(|_| is_present) else {
            return recorded;
        };
        let is_exclusive = match recorded.filter(|it| it.nonce == nonce) {
            // Only a dial by another server shows that this start is at the member's address.
            Some(recorded) => recorded.is_exclusive && (is_me || !is_dialed),
            None if is_dialed && !is_requested => return None,
            None => !is_dialed,
        };
        Some(RecordedStart { member, nonce, is_exclusive })
    }
}
