//! A follower acknowledges what its leader's log holds, and nothing else (dissertation 3.5): what
//! an earlier leader left at the end of a log looks the same by its index. And a leader counts only
//! what it was told in its own term: what was true of an earlier log may be so no more.

use std::collections::BTreeMap;

use raft::node::{Index, Member, Message, Node, RoleName, Term};

use super::Broken;

/// What was acknowledged.
#[derive(Clone, Debug, Default)]
pub struct Acknowledgements {
    /// The latest term in which each member has spoken, and up to where it has acknowledged then.
    told: BTreeMap<Member, (Term, Index)>,
    /// How often it was checked that a follower holds what it acknowledges.
    pub checked: u64,
    /// How often it was checked that a leader counts only what it was told.
    pub counts_checked: u64,
}

impl Acknowledgements {
    /// A follower tells the leader of a term that both logs are the same up to an index.
    ///
    /// # Errors
    /// They are not.
    pub fn on_spoken(
        &mut self,
        term: Term,
        same_to: Index,
        follower: &Node,
        leader: &Node,
    ) -> Result<(), Broken> {
        let leads = leader.role() == RoleName::Leader && leader.term() == term;
        if !leads || follower.term() != term {
            // What it said then it may have given up since.
            return Ok(());
        }
        self.checked += 1;
        let (has, led) = (follower.term_at(same_to), leader.term_at(same_to));
        // Of what either has let go of only the index is known.
        let is_same = has == led || has.is_none() || led.is_none();
        if is_same && same_to <= leader.last().index {
            return Ok(());
        }
        let (me, other) = (follower.me(), leader.me());
        let what = format!("{me} has {same_to} of {has:?}, and {other}, which leads, of {led:?}");
        Err(Broken::new("what is acknowledged is the leader's", what))
    }

    /// A member says something.
    pub fn on_said(&mut self, member: Member, term: Term, message: &Message) {
        let matched = match message {
            Message::AppendAccepted { matched } | Message::AppendAcceptedInPart { matched, .. } => {
                *matched
            }
            _ => Index(0),
        };
        let told = self.told.entry(member).or_default();
        *told = (*told).max((term, matched));
    }

    /// A server is seen.
    ///
    /// # Errors
    /// It leads, and counts on more than a follower has acknowledged in its term.
    pub fn on_seen(&mut self, node: &Node) -> Result<(), Broken> {
        if node.role() != RoleName::Leader {
            return Ok(());
        }
        let (me, term) = (node.me(), node.term());
        for follower in node.followers().filter(|it| it.member != me && it.matched > Index(0)) {
            let (other, matched) = (follower.member, follower.matched);
            self.counts_checked += 1;
            let told = self.told.get(&other).copied().unwrap_or_default();
            if told < (term, matched) {
                let what = format!("{me} counts on {other} up to {matched}, and was told {told:?}");
                return Err(Broken::new("a leader counts what it was told", what));
            }
        }
        Ok(())
    }
}
