//! Evicts the session of a forwarded write after a snapshot has hidden the write's result.
//!
//! A follower forwards a write and is cut off. The leader applies the write, evicts its session and
//! discards the log. When the follower retries, it cannot know whether the first attempt was
//! applied, so it must not start the write again. The ordinary runs almost never get this far.

use std::time::Duration;

use bytes::Bytes;
use kvstore::service::{Caller, Effect, Host, Operation, Proposal, Request, Routing};
use kvstore::store::command::{self, Command, CommandLimits};
use kvstore::store::{Condition, SessionId, SessionTag};
use raft::driver::Input;
use raft::node::{Node, RoleName};
use wal::sim_disk::Random;

use crate::check::Broken;
use crate::check::forwarding::{ONCE, TRUTH};
use crate::checks::Checks;
use crate::mismatch::cluster::{OPERATOR, Probe, Process, SESSIONS_MAX, create_disks, member};
use crate::rng::RandomExt;
use crate::server::{name_of, number_of};
use crate::stored_values::loaded;

/// One in so many seeds runs this after its cluster has run.
const EVERY_SEEDS: u64 = 8;

/// So many entries of filler take many times the log that a leader keeps.
const ENTRIES_MAX: u64 = 500;

const PATIENCE_TICKS: u64 = 3000;
const KEY: &[u8] = b"key";

impl Checks {
    pub(crate) fn check_evicted_session(&mut self, seed: u64) -> Result<(), Broken> {
        if seed % EVERY_SEEDS != 4 {
            return Ok(());
        }
        self.switches.judge(Scenario::new(seed).run())
    }
}

struct Scenario {
    rng: Random,
    processes: Vec<Process>,
    /// The server that neither sends nor receives.
    isolated: Option<usize>,
    /// What the client of the forwarded write was told: success, or the effect of an error.
    told: Option<Result<(), Effect>>,
}

fn put(session: Option<SessionTag>, value: &[u8]) -> Bytes {
    let operation = command::Operation::Set { key: KEY, value, condition: Condition::None };
    Command { session, operation }.to_bytes()
}

impl Scenario {
    fn new(seed: u64) -> Scenario {
        let mut rng = Random::new(seed);
        let disks = create_disks(3).into_iter().enumerate();
        let start = |(server, disk)| Process::start(&disk, name_of(server), rng.draw());
        Scenario { processes: disks.map(start).collect(), rng, isolated: None, told: None }
    }

    fn run(&mut self) -> Result<(), Broken> {
        self.wait("an election", |it| it.leader().is_some())?;
        let leader = self.leader().expect("there is one");
        let follower = (leader + 1 + self.rng.place(2)) % 3;
        self.commit(leader, put(None, b"first"))?;
        self.wait("replication", |it| it.has_value(follower, b"first"))?;

        self.forward(follower, put(None, b"forwarded"));
        let last = self.node(leader).last().index;
        self.wait("the first attempt", |it| it.node(leader).last().index > last)?;
        self.isolated = Some(follower);
        self.wait("the forwarded write", |it| it.has_value(leader, b"forwarded"))?;
        let start = self.node(leader).applied().0;
        for nonce in 0..SESSIONS_MAX {
            let session = SessionId { start, nonce };
            let tag = SessionTag { session, sequence: 1, lowest_unanswered: 1 };
            self.processes[leader].host.push(Input::propose(OPERATOR, put(Some(tag), b"")));
        }
        while self.node(leader).term_at(last).is_some() {
            if self.node(leader).last().index.0 > last.0 + ENTRIES_MAX {
                return Err(Broken::new("liveness", "the leader does not discard its log"));
            }
            let filler = Vec::from_iter((0..1000).flat_map(|_| self.rng.draw().to_le_bytes()));
            self.commit(leader, put(None, &filler))?;
        }
        self.commit(leader, put(None, b"last"))?;

        self.isolated = None;
        self.wait("the response", |it| it.told.is_some())?;
        match self.told {
            _ if !self.has_value(leader, b"last") => {
                Err(Broken::new(ONCE, "the retry has replaced a later value"))
            }
            Some(Err(Effect::Unknown)) => Ok(()),
            told => Err(Broken::new(TRUTH, format!("a hidden result is reported as {told:?}"))),
        }
    }

    fn forward(&mut self, server: usize, command: Bytes) {
        let proposal = Proposal::new(command, &CommandLimits::default()).expect("it is valid");
        let (process, operation) = (&mut self.processes[server], Operation::Propose(proposal));
        let (now, caller, routing) = (process.now(), Caller::Anonymous, Routing::Forward);
        let deadline = now + Duration::from_secs(60);
        let request = Request { caller, connection: 0, deadline, routing, operation };
        process.service.submit(&mut process.host, now, Probe::ForwardedWrite, request);
    }

    fn commit(&mut self, leader: usize, command: Bytes) -> Result<(), Broken> {
        self.processes[leader].host.push(Input::propose(OPERATOR, command));
        self.tick();
        let last = self.node(leader).last().index;
        self.wait("a write", |it| it.node(leader).applied() >= last)
    }

    fn wait(&mut self, what: &str, holds: impl Fn(&Self) -> bool) -> Result<(), Broken> {
        for _ in 0..PATIENCE_TICKS {
            if holds(self) {
                return Ok(());
            }
            self.tick();
        }
        Err(Broken::new("liveness", format!("{what} takes more than {PATIENCE_TICKS} ticks")))
    }

    fn tick(&mut self) {
        for from in 0..self.processes.len() {
            for (to, packet) in std::mem::take(&mut self.processes[from].host.outbox.0) {
                let to = number_of(to.id);
                if self.isolated.is_none_or(|it| it != from && it != to) {
                    self.processes[to].receive(member(from), packet);
                }
            }
        }
        for (_, result) in self.processes.iter_mut().flat_map(Process::turn) {
            self.told = Some(result.map(drop).map_err(|error| error.effect));
        }
    }

    fn node(&self, server: usize) -> &Node {
        self.processes[server].host.driver.replica().node()
    }

    fn has_value(&self, server: usize, value: &[u8]) -> bool {
        let view = self.processes[server].host.store().expect("no snapshot is damaged").view();
        view.record(KEY).is_some_and(|record| loaded(record).value == value)
    }

    fn leader(&self) -> Option<usize> {
        (0..self.processes.len()).find(|it| self.node(*it).role() == RoleName::Leader)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_with_a_hidden_result_is_not_started_again_in_many_seeds() {
        let failure = |seed| Some((seed, Scenario::new(seed).run().err()?));
        assert_eq!(Vec::from_iter(sweep::fault_seeds(0..8).filter_map(failure)), []);
    }
}
