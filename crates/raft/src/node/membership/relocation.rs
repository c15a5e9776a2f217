//! How a server rejoins after its address has changed.
//!
//! A server at a new address could be a copy of a data directory whose original still runs, and the
//! two must not both vote as one member. The server therefore durably takes a new incarnation and
//! keeps its log. From then on it is a different member, which counts in quorums only once a
//! configuration lists it.
//!
//! If the cluster has a leader, the server replaces its former incarnation in the same way as a
//! server that has lost its disk ([`Change::Replace`](crate::node::Change::Replace)).
//!
//! If all voters have new incarnations, none of the listed voters is left, and joint consensus is
//! impossible. The new incarnations then take these steps:
//!
//! 1. They elect a leader unanimously. Each votes once per term and only for a log that is at least
//!    as up to date as its own, so a term has one leader, and that leader has the newest log.
//! 2. The leader begins its term with a configuration that lists the new members. It commits
//!    nothing until all of them have that entry. Otherwise an older copy of one directory could
//!    appear in a second such list, and each list could have its own majority.
//! 3. The leader confirms the list by appending it a second time. A server that has the
//!    confirmation needs only a majority again.
//!
//! The commit index first advances to the confirmation or to a later entry. The commit index is not
//! durable, so after a restart only the confirmation proves that all voters had the list. If the
//! list were committed without it, a cluster that has acknowledged writes could still need every
//! voter for its next election, and the loss of one server would make it unavailable.

use crate::node::Node;
use crate::node::membership::{Configuration, Voter};
use crate::node::replication::Progress;
use crate::node::role::Role;
use crate::node::types::{EntryKind, Incarnation, Index, NodeId, Payload, Term};

impl Node {
    /// Continues as a new incarnation of this server, in the role of a follower without a leader.
    /// The caller must first record durably that the former incarnation is retired, so that it
    /// sends no more messages, even after a crash.
    pub fn reincarnate(&mut self, incarnation: Incarnation) {
        let timer = self.new_timer();
        self.abandon_leader(timer);
        self.config.me.incarnation = incarnation;
        self.replacements = None;
        self.outbox.clear();
        self.durability.drop_messages();
        self.assert_invariants();
    }

    /// Reports that every listed voter has taken a new incarnation, as listed in `replacements`.
    /// One of them can then be elected unanimously. The call is ignored if `replacements` lists
    /// different servers, or if this server has a leader.
    pub fn set_replacements(&mut self, replacements: Configuration) {
        self.set_replacements_after_rollback(replacements, Term(0), Vec::new());
    }

    /// Like [`set_replacements`](Self::set_replacements), for voters that may have lost the end of
    /// their history. The election uses a term after `term`. The leader appends `commands` before
    /// the list of new voters, so that no later entry can be committed without them.
    pub fn set_replacements_after_rollback(
        &mut self,
        replacements: Configuration,
        term: Term,
        commands: Vec<Payload>,
    ) {
        let current = self.membership.current();
        let is_new = |voter: &Voter| !current.contains(voter.member);
        let replace_all = voting_ids(current) == voting_ids(&replacements)
            && replacements.voting().all(is_new)
            && !replacements.is_joint();
        if !replace_all || self.known_leader().is_some() {
            return;
        }
        // A repeated call must not end the election that an earlier one has begun.
        if self.replacements.as_ref() != Some(&replacements) {
            self.raise_term(term);
        }
        (self.replacements, self.first_commands) = (Some(replacements), commands);
    }

    /// Appends the list of new incarnations, if they have elected this leader. Replication to them
    /// starts at the first entry of this term.
    pub(in crate::node) fn append_replacements(&mut self) {
        let (me, Some(replacements)) = (self.config.me, self.replacements.take()) else { return };
        if let Role::Leader(leader) = &mut self.role {
            let last = leader.term_start.previous();
            for member in replacements.members().filter(|member| *member != me) {
                leader.progress.entry(member).or_insert_with(|| Progress::new(last));
            }
            // The former incarnations get no messages. If they still run, the new ones are copies.
            leader.progress.retain(|member, _| replacements.contains(*member));
        }
        for command in std::mem::take(&mut self.first_commands) {
            self.append_own(EntryKind::Command, command);
        }
        // The list has no more members than the one that it replaces, so the reservations stay
        // within the limit.
        let with_reservations = replacements.clone().following(self.membership.current());
        self.append_configuration(with_reservations.unwrap_or(replacements));
    }

    /// Whether the newest configuration replaced all voters, and this server has no proof that all
    /// of the new voters hold it.
    #[must_use]
    pub fn has_unconfirmed_replacements(&self) -> bool {
        self.membership.index() > self.commit && self.has_replaced_all_voters()
    }

    /// Appends the list of new voters a second time, if this server leads and all of them hold it.
    ///
    /// The list is not committed yet, but it can no longer be overwritten, and both entries name
    /// the same voters. So this is safe although two configurations are then uncommitted.
    pub(in crate::node) fn confirm_replacements(&mut self) {
        if self.all_voters_hold_replacements() {
            self.append_configuration(self.membership.current().clone());
        }
    }

    /// Whether the newest configuration is a confirmation, and `index` comes before it. No other
    /// configuration equals its predecessor: every change passes through a joint configuration.
    pub(in crate::node) fn precedes_confirmation(&self, index: Index) -> bool {
        index < self.membership.index() && self.membership.current() == self.membership.before()
    }

    /// Whether this server leads, and knows that every voter holds the newest configuration.
    fn all_voters_hold_replacements(&self) -> bool {
        let index = self.membership.index();
        let Role::Leader(leader) = &self.role else { return false };
        // An entry of an earlier term can still be overwritten even if all voters have it, so they
        // must also have an entry of this term (dissertation 3.6.2).
        let needed = index.max(leader.term_start);
        let holds = |voter: &Voter| match leader.progress.get(&voter.member) {
            Some(progress) => progress.matched() >= needed,
            None => voter.member == self.config.me && self.verified_index() >= needed,
        };
        self.membership.current().voters().iter().all(holds)
    }

    /// Whether the newest configuration has no member in common with the one before it, and was not
    /// confirmed yet.
    pub(in crate::node) fn has_replaced_all_voters(&self) -> bool {
        let (current, before) = (self.membership.current(), self.membership.before());
        let is_new = |voter: &Voter| !before.contains(voter.member);
        !before.voters().is_empty() && current.voting().all(is_new)
    }

    /// The configuration whose voters decide this server's campaign.
    pub(in crate::node) fn electorate(&self) -> &Configuration {
        self.replacements.as_ref().unwrap_or(self.membership.current())
    }

    /// Whether the granted votes elect this server. New incarnations must be unanimous.
    pub(in crate::node) fn is_won(&self, has_voted_yes: impl Fn(&Voter) -> bool) -> bool {
        match &self.replacements {
            Some(replacements) => replacements.voters().iter().all(has_voted_yes),
            None => self.can_decide(has_voted_yes),
        }
    }

    /// Whether the voters that satisfy `is_there` can commit entries. A quorum is normally enough,
    /// but all voters are needed while a replacement of all voters is unconfirmed. If one of them
    /// is unreachable during that time, the cluster has no leader, and the voters can be replaced
    /// again.
    pub(in crate::node) fn can_decide(&self, is_there: impl Fn(&Voter) -> bool) -> bool {
        let current = self.membership.current();
        match self.has_unconfirmed_replacements() {
            true => current.voters().iter().all(is_there),
            false => current.quorum().has(is_there),
        }
    }
}

/// The IDs of the voters, without their incarnations.
fn voting_ids(configuration: &Configuration) -> Vec<NodeId> {
    let mut ids: Vec<NodeId> = configuration.voting().map(|voter| voter.member.id).collect();
    ids.sort();
    ids.dedup();
    ids
}
