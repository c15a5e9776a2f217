//! Shows the checks which disks hold what is committed or acknowledged.

use kvstore::store::Applied;
use raft::node::{Index, Member, Position, Voter};

use crate::check::Broken;
use crate::check::durability::Disks;

use super::budget::Budget;
use super::rng::RandomExt;
use super::server::{Server, number_of};
use super::world::World;

impl World {
    /// Whether to look at something that takes long, so often in a thousand times.
    fn looks_now(&mut self, permille: u64) -> bool {
        self.rng.nodes.permille(permille) || self.plan.looks_closely
    }

    pub(super) fn check_acknowledged(
        &mut self,
        server: usize,
        index: Index,
        reply: Applied,
    ) -> Result<(), Broken> {
        let looks_at_disks = self.looks_now(20);
        let World { servers, budget, checks, .. } = self;
        let Some(process) = &servers[server].process else { return Ok(()) };
        let disks = looks_at_disks.then_some(|voters: &[Voter]| disks_of(servers, budget, voters));
        checks.on_acknowledged(index, reply, process.node(), disks)
    }

    /// Asks who holds what a leader has committed, where nobody took more than `known` for
    /// committed before: always while the members change. Sometimes the disks themselves are read.
    pub(super) fn check_committed(&mut self, server: usize, known: Index) -> Result<(), Broken> {
        let Some(process) = &mut self.servers[server].process else { return Ok(()) };
        let node = process.driver.replica().node();
        let (commit, in_force) = (node.commit(), node.configuration_index());
        let before = std::mem::replace(&mut process.seen, (commit, in_force));
        let is_of_its_term = node.term_at(commit) == Some(node.term());
        if !process.leads() || !is_of_its_term || commit <= known {
            return Ok(());
        }
        let is_joint = process.node().configuration().is_joint();
        let looks_at_disks = self.looks_now(if is_joint { 200 } else { 5 });
        if !looks_at_disks && !is_joint && in_force <= known {
            return Ok(());
        }
        let World { servers, budget, checks, .. } = self;
        let Some(process) = &servers[server].process else { return Ok(()) };
        let node = process.node();
        // One that was appended in this turn may have come after the commit.
        let joint = (in_force == before.1).then(|| node.configuration());
        let joint = joint.filter(|configuration| configuration.is_joint());
        let position = Position { index: commit, term: node.term() };
        checks.on_committed(node, known, joint, |voters| {
            let mut disks = disks_of(servers, budget, voters);
            if !looks_at_disks {
                // Mostly the word of those that hold it will do: disks take long to read.
                let claimed = voters.iter().map(|voter| claims(servers, voter.member, position));
                disks.iter_mut().zip(claimed).for_each(|(disk, it)| *disk = disk.filter(|_| !it));
            }
            disks
        })
    }
}

/// Whether a member that runs says that its disk holds an entry.
fn claims(servers: &[Server], member: Member, position: Position) -> bool {
    let node = servers[number_of(member.id)].node().filter(|node| node.me() == member);
    node.is_some_and(|node| {
        let term = node.term_at(position.index);
        node.durable() >= position.index && term.is_none_or(|term| term == position.term)
    })
}

/// The disks of some voters. One that is damaged says nothing about what it held.
fn disks_of<'a>(servers: &'a [Server], budget: &Budget, voters: &[Voter]) -> Disks<'a> {
    let disk = |voter: &Voter| {
        let machine = &servers[number_of(voter.member.id)];
        let is_whole = !budget.is_harmed(voter.member) && machine.member() == voter.member;
        is_whole.then_some(&machine.disk)
    };
    voters.iter().map(disk).collect()
}
