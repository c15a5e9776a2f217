//! A leader counts on a follower only for what is on the follower's disk: what it takes for
//! matched is never above the follower's durable prefix. And no start forgets of that prefix what
//! was committed.

use std::collections::{BTreeMap, BTreeSet};

use raft::node::{Index, Member, Node, RoleName, Term};

use super::Broken;
use super::committed::Committed;

/// The end of a log, which was durable and is gone.
#[derive(Clone, Debug, Default)]
struct Lost {
    /// Up to where the log reached.
    last: Index,
    /// Those who know that its server has started again, and must not count on what it had before.
    /// All of it is committed, so whoever does not know yet does no harm.
    told: BTreeSet<Member>,
}

/// What is on whose disk.
#[derive(Clone, Debug, Default)]
pub struct DurablePrefix {
    /// The end of each member's durable prefix when it was last seen, and its term then.
    durable: BTreeMap<Member, (Term, Index)>,
    /// Up to where each member's disk holds what it knows to be committed.
    kept: BTreeMap<Member, Index>,
    /// What a disk has lost, until it holds that again.
    lost: BTreeMap<Member, Lost>,
    /// How often it was checked that nothing unwritten is counted on.
    pub checked: u64,
    /// How often it was checked that a start has forgotten nothing.
    pub starts_checked: u64,
}

impl DurablePrefix {
    /// A disk has lost entries up to `last` that it had called durable. What it holds is known
    /// again when its server is seen.
    pub fn on_end_lost(&mut self, member: Member, last: Index) {
        self.kept.remove(&member);
        // A leader may not know yet of the last time that this happened.
        let before = self.lost.get(&member).map_or(last, |lost| lost.last);
        self.lost.insert(member, Lost { last: last.max(before), told: BTreeSet::new() });
    }

    /// A server hears that another one has started again.
    pub fn on_restart_seen(&mut self, by: Member, of: Member) {
        if let Some(lost) = self.lost.get_mut(&of) {
            lost.told.insert(by);
        }
    }

    /// A server is seen.
    ///
    /// # Errors
    /// It takes for durable what its log does not hold; or it leads, and counts on more than a
    /// follower has.
    pub fn on_seen(&mut self, member: Member, node: &Node) -> Result<(), Broken> {
        let (term, durable) = (node.term(), node.durable());
        if durable > node.last().index {
            let what = format!("{member} has {durable} on its disk, and a log to {}", node.last());
            return Err(Broken::new("what is durable is in the log", what));
        }
        self.durable.insert(member, (term, durable));
        self.lost.retain(|it, lost| *it != member || durable < lost.last);
        let kept = self.kept.entry(member).or_default();
        *kept = durable.min(node.commit()).max(*kept);
        if node.role() != RoleName::Leader {
            return Ok(());
        }
        for follower in node.followers().filter(|follower| follower.member != member) {
            let Some((at, durable)) = self.durable.get(&follower.member) else { continue };
            self.checked += 1;
            let lost = self.lost.get(&follower.member).filter(|lost| !lost.told.contains(&member));
            let had = lost.map_or(Index(0), |lost| lost.last);
            if *at == term && follower.matched > had.max(*durable) {
                let (other, matched) = (follower.member, follower.matched);
                let what = format!("{member} counts on {other} up to {matched}, and {durable} is");
                return Err(Broken::new("match index within the durable prefix", what));
            }
        }
        Ok(())
    }

    /// A process has started.
    ///
    /// # Errors
    /// Its log lacks an entry that was on its disk and is committed.
    pub fn on_started(
        &mut self,
        member: Member,
        node: &Node,
        committed: &Committed,
    ) -> Result<(), Broken> {
        let Some(kept) = self.kept.get(&member).copied() else { return Ok(()) };
        self.starts_checked += 1;
        let is_there = kept <= node.log_start().index
            || kept <= node.last().index
                && committed.term_at(kept).is_none_or(|term| node.term_at(kept) == Some(term));
        if is_there {
            return Ok(());
        }
        let what = format!("{member} starts with a log up to {}, and had {kept}", node.last());
        Err(Broken::new("what was durable stays", what))
    }
}
