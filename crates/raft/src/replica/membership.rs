//! Changes of the membership and of its reservations.

use super::{Completion, Replica, Token};
use crate::node::{
    AddressUrls, Change, Configuration, Index, Member, Payload, ProposeError, ReservationChange,
    Term,
};
use crate::storage::state_machine::StateMachine;

impl<M: StateMachine> Replica<M> {
    /// Campaigns without waiting for an election timeout, because the cluster is new.
    #[doc(hidden)]
    pub fn expect_no_leader(&mut self) {
        self.node.expect_no_leader();
    }

    /// Requests a membership change.
    pub fn change_membership(&mut self, token: Token, change: &Change) {
        let begun = self.node.change_membership(change);
        self.track_change(token, begun);
    }

    /// Requests a change of the reservations. It completes like a membership change.
    pub fn change_reservations(&mut self, token: Token, change: &ReservationChange) {
        let begun = self.node.change_reservations(change);
        self.track_change(token, begun);
    }

    /// See [`Node::claim_reservation`](crate::node::Node::claim_reservation).
    pub fn claim_reservation(&mut self, member: Member, address: &str) -> bool {
        self.node.claim_reservation(member, address)
    }

    /// See [`Node::record_urls`](crate::node::Node::record_urls).
    pub fn record_urls(&mut self, urls: Vec<AddressUrls>) -> bool {
        self.node.record_urls(urls)
    }

    /// See [`Node::raise_term`](crate::node::Node::raise_term).
    pub fn raise_term(&mut self, term: Term) {
        self.node.raise_term(term);
    }

    /// See [`Node::begin_unreported`](crate::node::Node::begin_unreported).
    pub fn begin_unreported(&mut self, change: &Change) -> bool {
        self.node.begin_unreported(change)
    }

    /// See [`Node::remove_learner`](crate::node::Node::remove_learner).
    pub fn remove_learner(&mut self, member: Member) -> bool {
        self.node.remove_learner(member)
    }

    /// See [`Node::remove_recorded_starts`](crate::node::Node::remove_recorded_starts).
    pub fn remove_recorded_starts(&mut self) -> bool {
        self.node.remove_recorded_starts()
    }

    /// Makes this server ignore all messages until it restarts, because `leader` lacks an entry
    /// that is committed here.
    pub fn refuse_fork(&mut self, leader: Member) {
        self.node.refuse_fork(leader);
    }

    /// See [the method of the node](crate::node::Node::set_replacements_after_rollback).
    pub fn set_replacements_after_rollback(
        &mut self,
        replacements: Configuration,
        term: Term,
        commands: Vec<Payload>,
    ) {
        self.node.set_replacements_after_rollback(replacements, term, commands);
    }

    fn track_change(&mut self, token: Token, begun: Result<Index, ProposeError>) {
        match begun {
            Ok(index) => self.changing.push_back((index, token)),
            Err(error) => self.completions.push(Completion::Refused(token, error)),
        }
    }
}
