//! What slow disks may cost, and where priorities move the leadership.
//!
//! The ordinary runs check that both are safe, but their other faults excuse any delay and any
//! election. Here, the network is reliable, and replicas run with their default timing.

mod cluster;

use raft::node::{Term, TransferReason};
use wal::sim_disk::Random;

use self::cluster::{Cluster, WRITE_EVERY};
use crate::check::Broken;
use crate::checks::Checks;
use crate::rng::RandomExt;
use crate::slow_links::links::Links;

pub(crate) const NO_DELAY: &str = "one slow disk delays no client";
pub(crate) const SLOW_CLUSTER_SERVES: &str = "slow disks keep and elect a leader";
pub(crate) const PURGED: &str = "a purge removes what was replaced before it";
pub(crate) const GIVES_WAY: &str = "a slow leader gives way to a faster voter";
pub(crate) const PREFERRED_LEADS: &str = "the preferred voter leads once it is healthy";
pub(crate) const NO_FLAPPING: &str = "an unsteady voter does not take the leadership again";

/// One in so many seeds runs this after its cluster has run.
const EVERY_SEEDS: u64 = 8;

/// The shortest election timeout, in ticks.
const TIMEOUT: u64 = 100;

impl Checks {
    pub(crate) fn check_slow_disks(&mut self, seed: u64) -> Result<(), Broken> {
        if seed % EVERY_SEEDS != 1 {
            return Ok(());
        }
        self.switches.judge(run(seed))
    }
}

fn run(seed: u64) -> Result<(), Broken> {
    let mut rng = Random::new(seed);
    let (count, delay_ticks) = (rng.pick(&[3, 3, 5]), rng.pick(&[0, 1, 4]));
    let scenario = rng.pick(&[
        Workload::one_slow_follower,
        Workload::purge_of_a_slow_follower,
        Workload::slow_leader,
        Workload::all_slow,
        Workload::slow_voter_is_needed,
        Workload::all_stall_once,
        Workload::preferred_voter,
    ]);
    let cluster = Cluster::new(count, Links::new(1 << 20, delay_ticks), rng)?;
    let mut workload = Workload { cluster, round_trip: 2 * (delay_ticks + 1) };
    workload.await_write("liveness", 20 * TIMEOUT)?;
    workload.pass(TIMEOUT);
    scenario(&mut workload)
}

struct Workload {
    cluster: Cluster,
    round_trip: u64,
}

impl Workload {
    /// The follower applies and reads as fast as the others, and loses power while it is ahead of
    /// its log.
    fn one_slow_follower(&mut self) -> Result<(), Broken> {
        let (follower, sync_ticks) = (self.follower(), self.cluster.rng.pick(&[60, 240, 2000]));
        for _ in 0..3 {
            self.cluster.servers[follower].sync_ticks = sync_ticks;
            for _ in 0..self.cluster.rng.between(5, 60) {
                self.await_write(NO_DELAY, WRITE_EVERY + 2 * self.round_trip)?;
                let (index, _) = self.cluster.acknowledged;
                let has_applied =
                    |it: &Cluster| it.node(follower).is_some_and(|it| it.applied() >= index);
                self.wait(NO_DELAY, "applying", WRITE_EVERY + self.round_trip, has_applied)?;
                self.await_read(NO_DELAY, follower)?;
            }
            self.cluster.cut_power(follower);
            self.cluster.servers[follower].sync_ticks = 0;
            self.cluster.start(follower)?;
            self.pass(TIMEOUT);
        }
        Ok(())
    }

    /// A value is written and replaced while both entries wait for the follower's disk.
    fn purge_of_a_slow_follower(&mut self) -> Result<(), Broken> {
        let follower = self.follower();
        self.cluster.servers[follower].stalled_until = self.cluster.now() + TIMEOUT;
        let written_at = (self.cluster.now() + TIMEOUT / 4).next_multiple_of(WRITE_EVERY);
        self.pass(3 * TIMEOUT / 4);
        self.cluster.purge(follower);
        self.wait("liveness", "the purge", 50 * TIMEOUT, |it| !it.is_purging(follower))?;
        match [follower, self.leader().0].map(|it| self.cluster.has_on_disk(it, written_at)) {
            [false, true] => Ok(()),
            found => Err(Broken::new(PURGED, format!("follower and leader have it: {found:?}"))),
        }
    }

    /// The writes continue, and then a faster voter leads and keeps leading.
    fn slow_leader(&mut self) -> Result<(), Broken> {
        let (leader, _) = self.leader();
        self.cluster.servers[leader].sync_ticks = self.cluster.rng.pick(&[120, 240, 100_000]);
        self.await_write(NO_DELAY, WRITE_EVERY + 2 * self.round_trip)?;
        let is_replaced = |it: &Cluster| it.leader().is_some_and(|(new, _)| new != leader);
        self.wait(GIVES_WAY, "the transfer", 2 * TIMEOUT, is_replaced)?;
        self.await_write(GIVES_WAY, TIMEOUT)?;
        self.keep_leader(GIVES_WAY, 15 * TIMEOUT)
    }

    fn all_slow(&mut self) -> Result<(), Broken> {
        let sync_ticks = self.cluster.rng.pick(&[60, 120, 240, 700]);
        for server in &mut self.cluster.servers {
            server.sync_ticks = sync_ticks + self.cluster.rng.below(sync_ticks / 4);
        }
        self.keep_leader(SLOW_CLUSTER_SERVES, 5 * sync_ticks)?;
        // Even a transfer that fails delays the writes.
        if self.cluster.transfers(TransferReason::SlowDisk) > 0 {
            return Err(Broken::new(SLOW_CLUSTER_SERVES, "a transfer to a slow voter has begun"));
        }
        self.await_write(SLOW_CLUSTER_SERVES, 2 * sync_ticks)?;
        self.await_read(SLOW_CLUSTER_SERVES, self.leader().0)?;
        self.replace_leader(sync_ticks)?;
        self.keep_leader(SLOW_CLUSTER_SERVES, 5 * sync_ticks)
    }

    /// No majority remains without a voter whose sync takes several election timeouts.
    fn slow_voter_is_needed(&mut self) -> Result<(), Broken> {
        let ((leader, _), count) = (self.leader(), self.cluster.servers.len());
        let sync_ticks = self.cluster.rng.pick(&[240, 700]);
        self.cluster.servers[(leader + 1) % count].sync_ticks = sync_ticks;
        if count == 5 {
            self.cluster.cut_power((leader + 2) % count);
        }
        self.replace_leader(sync_ticks)
    }

    /// Cuts the power of the leader, and waits until its successor has applied a write.
    fn replace_leader(&mut self, sync_ticks: u64) -> Result<(), Broken> {
        let (leader, term) = self.leader();
        self.cluster.cut_power(leader);
        self.await_write(SLOW_CLUSTER_SERVES, 20 * TIMEOUT + 20 * sync_ticks)?;
        let (_, new_term) = self.leader();
        if new_term.0 > term.0 + 5 {
            let what = format!("the election after term {term} ended in term {new_term}");
            return Err(Broken::new(SLOW_CLUSTER_SERVES, what));
        }
        Ok(())
    }

    /// The writes continue as soon as the stall ends, even if it has silenced some followers.
    fn all_stall_once(&mut self) -> Result<(), Broken> {
        let (leader, end) = (self.leader(), self.cluster.now() + 3 * TIMEOUT);
        for (number, server) in self.cluster.servers.iter_mut().enumerate() {
            server.stalled_until = end + self.cluster.rng.below(10);
            server.is_blocked_by_stalls = number != leader.0 && self.cluster.rng.permille(700);
        }
        self.keep_leader(SLOW_CLUSTER_SERVES, 3 * TIMEOUT)?;
        self.await_write(SLOW_CLUSTER_SERVES, 10 + 2 * self.round_trip)
    }

    fn preferred_voter(&mut self) -> Result<(), Broken> {
        let preferred = self.follower();
        let leads = |it: &Cluster| it.leader().is_some_and(|(leader, _)| leader == preferred);
        let others = self.cluster.rng.pick(&[0, 3]);
        self.cluster.servers.iter_mut().for_each(|it| it.priority = others);
        self.cluster.servers[preferred].priority = 4;

        self.cluster.servers[preferred].sync_ticks = 3 * TIMEOUT;
        self.keep_leader(PREFERRED_LEADS, 15 * TIMEOUT)?;
        self.cluster.cut_power(preferred);
        self.cluster.servers[preferred].sync_ticks = 0;
        let uptime = self.cluster.rng.between(14, 25) * TIMEOUT;
        for _ in 0..3 {
            self.keep_leader(NO_FLAPPING, TIMEOUT)?;
            self.cluster.start(preferred)?;
            self.pass(uptime);
            self.cluster.cut_power(preferred);
            self.await_write("liveness", 20 * TIMEOUT)?;
        }
        match self.cluster.transfers(TransferReason::Priority) {
            0 => return Err(Broken::new(PREFERRED_LEADS, "there was no transfer")),
            1 => {}
            count => return Err(Broken::new(NO_FLAPPING, format!("{count} transfers"))),
        }
        self.cluster.start(preferred)?;
        self.wait(PREFERRED_LEADS, "the transfer", 2 * uptime + 30 * TIMEOUT, leads)?;
        self.keep_leader(PREFERRED_LEADS, 15 * TIMEOUT)
    }

    fn leader(&self) -> (usize, Term) {
        self.cluster.leader().expect("each step ends with a leader")
    }

    fn follower(&self) -> usize {
        (self.leader().0 + 1) % self.cluster.servers.len()
    }

    fn pass(&mut self, ticks: u64) {
        (0..ticks).for_each(|_| self.cluster.tick());
    }

    fn keep_leader(&mut self, invariant: &'static str, ticks: u64) -> Result<(), Broken> {
        let before = self.leader();
        self.pass(ticks);
        match self.cluster.leader() {
            Some(after) if after == before => Ok(()),
            after => Err(Broken::new(invariant, format!("the leader {before:?} became {after:?}"))),
        }
    }

    fn await_write(&mut self, invariant: &'static str, ticks_max: u64) -> Result<(), Broken> {
        let began = self.cluster.now();
        self.wait(invariant, "a write", ticks_max, |it| it.acknowledged.1 > began)
    }

    fn await_read(&mut self, invariant: &'static str, server: usize) -> Result<(), Broken> {
        let before = self.cluster.servers[server].confirmed_reads;
        self.cluster.read(server);
        let is_confirmed = |it: &Cluster| it.servers[server].confirmed_reads > before;
        self.wait(invariant, "a read", 4 * self.round_trip + 2, is_confirmed)
    }

    fn wait(
        &mut self,
        invariant: &'static str,
        what: &str,
        ticks_max: u64,
        is_done: impl Fn(&Cluster) -> bool,
    ) -> Result<(), Broken> {
        for _ in 0..ticks_max {
            self.cluster.tick();
            if is_done(&self.cluster) {
                return Ok(());
            }
        }
        Err(Broken::new(invariant, format!("{what} takes more than {ticks_max} ticks")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_disks_and_priorities_cost_what_they_should_with_many_seeds() {
        let failure = |seed| Some((seed, run(seed).err()?));
        assert_eq!(Vec::from_iter(sweep::fault_seeds(0..24).filter_map(failure)), []);
    }
}
