//! A server whose log has lost its end votes as if it had not, and a server whose log was removed
//! acknowledges nothing more. No other server reports such a loss.

use std::collections::BTreeMap;

use raft::node::{CampaignBlocker, Index, Member, Message, Node, Position, Term};

use super::Broken;

pub(crate) const FLOOR_IS_TRUE: &str = "a floor is committed and durable";
pub(crate) const LOSS_IS_NOTICED: &str = "a log below its floor is noticed";
pub(crate) const REMOVAL_IS_NOTICED: &str = "a removed log acknowledges nothing";

/// What has happened to whose log.
#[derive(Debug, Default)]
pub(crate) struct LostLogs {
    /// The members whose logs have lost their ends, and the floors that their disks had then.
    floors: BTreeMap<Member, Position>,
    /// The members whose logs were removed, and what was durable until then.
    removed: BTreeMap<Member, Index>,
    /// Where the log of each candidate ended, by its term.
    candidates: BTreeMap<(Term, Member), Position>,
}

impl LostLogs {
    pub(crate) fn on_end_lost(&mut self, member: Member, floor: Position) {
        self.floors.insert(member, floor);
    }

    pub(crate) fn on_removed(&mut self, node: &Node) {
        self.removed.insert(node.me(), node.durable());
    }

    pub(crate) fn is_removed(&self, member: Member) -> bool {
        self.removed.contains_key(&member)
    }

    pub(crate) fn on_started(&self, member: Member, node: &Node) -> Result<(), Broken> {
        let misses_entries = node.damaged() == 0
            && matches!(node.status().campaign_blocker, Some(CampaignBlocker::Damaged(_)));
        if misses_entries && !self.floors.contains_key(&member) {
            let what =
                format!("{member} has lost nothing, but misses entries after {}", node.last());
            return Err(Broken::new(FLOOR_IS_TRUE, what));
        }
        Ok(())
    }

    pub(crate) fn on_seen(&mut self, member: Member, node: &Node) -> Result<(), Broken> {
        let Some(&before) = self.removed.get(&member).filter(|it| **it < node.durable()) else {
            return Ok(());
        };
        // A received snapshot has reset the log. A reset is written to a new segment, and makes the
        // removed ones obsolete, so the member has a complete log again.
        if node.log_start().index > before && node.log_start().index == node.durable() {
            self.removed.remove(&member);
            return Ok(());
        }
        let what = format!("{member} lost its log at {before}, and has reached {}", node.durable());
        Err(Broken::new(REMOVAL_IS_NOTICED, what))
    }

    pub(crate) fn on_spoken(
        &mut self,
        (from, to): (Member, Member),
        term: Term,
        message: &Message,
    ) -> Result<(), Broken> {
        let supported = match message {
            Message::PreVoteRequest { last, .. } => Some(*last),
            Message::VoteRequest { last, .. } => {
                self.candidates.insert((term, from), *last);
                Some(*last)
            }
            Message::VoteGranted => self.candidates.get(&(term, to)).copied(),
            _ => None,
        };
        match supported.zip(self.floors.get(&from)) {
            Some((last, floor)) if !last.is_up_to_date_with(*floor) => {
                let what = format!("{from} had {floor}, and supports a log that ends at {last}");
                Err(Broken::new(LOSS_IS_NOTICED, what))
            }
            _ => Ok(()),
        }
    }
}
