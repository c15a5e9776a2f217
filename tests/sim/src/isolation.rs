//! Checks, in a cluster without other faults, when a server reports that it is isolated. A front
//! end refuses calls exactly while it does.

use kvstore::service::Isolation;

use super::agenda::{MILLISECOND, Moment, SECOND};
use super::world::World;
use crate::check::Broken;

/// A partitioned server reports its isolation within this time, however its clock drifts.
const NOTICE_MAX: u64 = 1000 * MILLISECOND;

/// A leader whose disk has recently stalled waits up to four more election timeouts for its quorum.
const STALLED_LEADER_EXTRA: u64 = 2200 * MILLISECOND;

/// The report ends within this time after the partition, which includes new connections.
const RECOVERY_MAX: u64 = 10 * SECOND;

impl World {
    fn is_isolated(&self, server: usize) -> bool {
        let process = self.servers[server].process.as_ref();
        process.is_some_and(|it| it.service.isolation() != Isolation::Connected)
    }

    /// Those of `servers` that vote in the leader's configuration, and follow that leader.
    pub(super) fn running_voters(&self, servers: &[usize]) -> Vec<usize> {
        let Some(leader) = self.leader().and_then(|it| self.servers[it].node()) else {
            return Vec::new();
        };
        let follows = |server: &usize| {
            self.servers[*server].node().is_some_and(|node| {
                leader.configuration().is_voter(node.me()) && node.leader() == leader.leader()
            })
        };
        servers.iter().copied().filter(follows).collect()
    }

    /// Servers that reach a quorum are not isolated while they elect a leader.
    pub(super) fn check_not_isolated(&mut self, servers: &[usize]) -> Result<(), Broken> {
        let Some(server) = servers.iter().find(|it| self.is_isolated(**it)) else { return Ok(()) };
        let what = format!("s{} reaches a quorum: {}", server + 1, self.describe());
        self.checks.switches.judge(Err(Broken::new("an election isolates nobody", what)))
    }

    /// Waits until a server that has been partitioned since `begin` reports it.
    pub(super) fn await_isolation(&mut self, server: usize, begin: Moment) -> Result<(), Broken> {
        let needs_peers = |world: &World| {
            let node = world.servers[server].node();
            node.is_some_and(|it| !it.configuration().quorum().has(|voter| voter.member == it.me()))
        };
        let leads = self.servers[server].process.as_ref().is_some_and(|it| it.leads());
        let deadline = begin + NOTICE_MAX + if leads { STALLED_LEADER_EXTRA } else { 0 };
        while needs_peers(self) && !self.is_isolated(server) {
            if self.now() > deadline {
                let what = format!("s{} is partitioned: {}", server + 1, self.describe());
                return self.checks.switches.judge(Err(Broken::new("isolation is noticed", what)));
            }
            self.step()?;
        }
        Ok(())
    }

    /// Waits until no voter reports that it is isolated.
    pub(super) fn await_no_isolation(&mut self) -> Result<(), Broken> {
        let (all, begin) = (Vec::from_iter(0..self.servers.len()), self.now());
        let is_missing = |world: &World, server: usize| {
            let leader = world.leader().and_then(|it| world.servers[it].node());
            let member = world.servers[server].member();
            world.is_isolated(server)
                && !world.budget.is_lost(member)
                && leader.is_some_and(|it| it.configuration().is_voter(member))
        };
        while let Some(server) = all.iter().find(|it| is_missing(self, **it)) {
            if self.now() > begin + RECOVERY_MAX {
                let what = format!("s{} is connected: {}", server + 1, self.describe());
                return self.checks.switches.judge(Err(Broken::new("isolation ends", what)));
            }
            self.step()?;
        }
        Ok(())
    }

    /// Partitions a server, whatever its role, until it has noticed.
    pub(super) fn isolate_briefly(&mut self, server: usize) -> Result<(), Broken> {
        let begin = self.now();
        self.trace.tell(begin, || format!("s{} is cut off", server + 1));
        self.network.isolated.insert(server);
        self.await_isolation(server, begin)?;
        self.network.isolated.remove(&server);
        self.await_no_isolation()
    }
}
