//! Replicas on links of 8 to 1,000 Mbit/s with up to 150 ms of delay: large writes, a follower that
//! is far behind, and a flood.
//!
//! The ordinary runs cannot check this. Their values are small, and their frames are lost and
//! reordered, which excuses any election and any retransmission. Here, `links` deliver in order and
//! byte by byte, and `cluster` runs replicas with their default timing and without a service.
//!
//! The leader must keep leading, a live connection must carry nothing twice, and each step must end
//! in about the time that its bytes need.

mod cluster;
pub(crate) mod links;

use kvstore::store::command::Command;
use kvstore::store::{Action, Condition, FeatureLevel, Operation};
use wal::sim_disk::Random;

use self::cluster::{Cluster, State};
use self::links::Links;
use crate::check::Broken;
use crate::checks::Checks;
use crate::rng::RandomExt;

const NO_ELECTION: &str = "no election while bytes flow";
const SENT_ONCE: &str = "a live connection carries nothing twice";
const READ_NEEDS_A_MESSAGE: &str = "only a whole message confirms a read";
const LINK_IS_USED: &str = "replication uses the link";

/// One in so many seeds runs on slow links after its cluster has run.
const EVERY_SEEDS: u64 = 8;

/// All sizes and bandwidths are divided by this.
const SCALE: u64 = 64;

const LARGE_BYTES: u64 = 1_400_000 / SCALE;
const MEDIUM_BYTES: u64 = 400_000 / SCALE;
const BACKLOG_BYTES: u64 = 24_000_000 / SCALE;

/// What the callers of a flood have in flight at most.
const FLOOD_BYTES: u64 = 24_000_000 / SCALE;

impl Checks {
    pub(crate) fn check_slow_links(&mut self, seed: u64) -> Result<(), Broken> {
        if seed % EVERY_SEEDS != 5 {
            return Ok(());
        }
        self.switches.judge(Workload::new(seed).run())
    }
}

struct Workload {
    rng: Random,
    cluster: Cluster,
    followers: u64,
    bytes_per_tick: u64,
    round_trip_ticks: u64,
}

impl Workload {
    fn new(seed: u64) -> Workload {
        let mut rng = Random::new(seed);
        let megabits = rng.pick(&[8, 8, 16, 100, 1000, 1000]);
        let (bytes_per_tick, delay_ticks) = (megabits * 625 / SCALE, rng.pick(&[0, 2, 10, 30]));
        let (count, compacts) = (rng.pick(&[3, 3, 5]), rng.permille(500));
        let links = Links::new(bytes_per_tick, delay_ticks);
        let cluster = Cluster::new(count, links, compacts, &mut rng);
        let (followers, round_trip_ticks) = (count as u64 - 1, 2 * (delay_ticks + 1));
        Workload { rng, cluster, followers, bytes_per_tick, round_trip_ticks }
    }

    fn run(&mut self) -> Result<(), Broken> {
        self.wait("the first election", 20_000, Cluster::fix_leader)?;
        self.cluster.write(Action::RaiseLevel(FeatureLevel::SUPPORTED).to_bytes(None));
        self.settle("a small write", 0)?;

        self.cluster.read();
        (0..4).for_each(|_| self.put(LARGE_BYTES));
        self.settle("four large writes", 4 * LARGE_BYTES * self.followers)?;
        self.catch_up()?;
        self.flood()
    }

    /// A follower misses many writes, and gets them as entries or in a snapshot.
    fn catch_up(&mut self) -> Result<(), Broken> {
        self.cluster.set_follower(State::Disconnected);
        // The leader keeps no log for a follower that has been silent for 600 heartbeats.
        self.pass(6100)?;
        (0..BACKLOG_BYTES / MEDIUM_BYTES).for_each(|_| self.put(MEDIUM_BYTES));
        self.settle("writes without one follower", BACKLOG_BYTES * self.followers)?;
        self.cluster.set_follower(State::Running);
        if self.rng.permille(300) {
            let ticks = self.rng.below(BACKLOG_BYTES / self.bytes_per_tick + self.round_trip_ticks);
            self.pass(ticks)?;
            self.cluster.reset_follower();
        }
        (0..2).for_each(|_| self.put(LARGE_BYTES));
        self.settle("catching up", BACKLOG_BYTES + (4 + 2 * self.followers) * LARGE_BYTES)
    }

    /// Callers in a closed loop fill the link. A follower pauses near the end.
    fn flood(&mut self) -> Result<(), Broken> {
        let rate = (self.bytes_per_tick / self.followers)
            .min(FLOOD_BYTES * 2 / self.followers / self.round_trip_ticks);
        let ticks = (8 * self.round_trip_ticks).max(8 * MEDIUM_BYTES / rate);
        self.write_for(ticks)?;
        let written = self.write_for(ticks)?;
        if written < rate * ticks / 2 {
            let what = format!("{written} bytes in {ticks} ticks, of {rate} in each");
            return Err(Broken::new(LINK_IS_USED, what));
        }
        self.cluster.set_follower(State::Paused);
        self.write_for(self.round_trip_ticks)?;
        self.pass(150)?;
        self.cluster.set_follower(State::Running);
        self.settle("the end of a flood", 2 * FLOOD_BYTES * self.followers)
    }

    /// Returns the bytes that were committed.
    fn write_for(&mut self, ticks: u64) -> Result<u64, Broken> {
        let in_flight = FLOOD_BYTES.min(self.bytes_per_tick * (self.round_trip_ticks + 200));
        let mut committed = 0;
        for _ in 0..ticks {
            while self.cluster.pending_writes < in_flight / MEDIUM_BYTES {
                self.put(MEDIUM_BYTES);
            }
            committed += self.cluster.pending_writes;
            self.cluster.tick()?;
            committed -= self.cluster.pending_writes;
        }
        Ok(committed * MEDIUM_BYTES)
    }

    fn put(&mut self, bytes: u64) {
        let value = Vec::from_iter((0..bytes / 8).flat_map(|_| self.rng.draw().to_le_bytes()));
        let key = self.cluster.next_token.to_string();
        let (key, value, condition) = (key.as_bytes(), &value, Condition::None);
        let operation = Operation::Set { key, value, condition };
        self.cluster.write(Command { session: None, operation }.to_bytes());
    }

    fn pass(&mut self, ticks: u64) -> Result<(), Broken> {
        (0..ticks).try_for_each(|_| self.cluster.tick())
    }

    /// Waits for work that needs so many bytes of the leader's uplink.
    fn settle(&mut self, what: &str, bytes: u64) -> Result<(), Broken> {
        let ticks_max = bytes * 3 / 2 / self.bytes_per_tick + 16 * self.round_trip_ticks + 300;
        self.wait(what, ticks_max, |cluster| cluster.is_settled())
    }

    fn wait(
        &mut self,
        what: &str,
        ticks_max: u64,
        is_done: impl Fn(&mut Cluster) -> bool,
    ) -> Result<(), Broken> {
        for _ in 0..ticks_max {
            self.cluster.tick()?;
            if is_done(&mut self.cluster) {
                return Ok(());
            }
        }
        Err(Broken::new(LINK_IS_USED, format!("{what} takes more than {ticks_max} ticks")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_links_are_neither_dead_nor_wasted_with_many_seeds() {
        let failure = |seed| Some((seed, Workload::new(seed).run().err()?));
        assert_eq!(Vec::from_iter(sweep::fault_seeds(0..8).filter_map(failure)), []);
    }
}
