//! Leaders that lose the cluster while they have much to do. What they append then nobody else has,
//! or few have: later leaders write something else in its place, and for some time the longest log
//! is not the right one.

use kvstore::store::command::Command;
use kvstore::store::{Condition, Operation};
use raft::driver::Input;
use raft::node::{Node, Payload};
use raft::replica::Token;

use crate::check::Broken;

use super::agenda::MILLISECOND;
use super::client::value_bytes;
use super::happening::Happening;
use super::operator::ChangeKind;
use super::plan::FaultKind;
use super::rng::RandomExt;
use super::world::World;

/// Others have a leader of their own after so long, at least.
const ELECTION_MICROS: u64 = 500 * MILLISECOND;

/// How a leader is cut off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cut {
    /// It is not heard.
    Mute,
    /// It is not heard, and hears nobody.
    Apart,
}

impl World {
    /// The leader is cut off from all others, or from all but one, or stands still; and it is given
    /// commands and perhaps a change. Often the next leader follows it. True if there was one.
    pub(super) fn isolate_leader(&mut self) -> Result<bool, Broken> {
        let Some(leader) = self.leader().filter(|_| !self.has_no_faults) else { return Ok(false) };
        let count = self.servers.len();
        let rng = self.rng.fault(FaultKind::LeaderIsolation);
        let lasts = ELECTION_MICROS / 2 + rng.below(3 * ELECTION_MICROS);
        let friend = rng.permille(400).then(|| rng.place(count));
        let (commands, changes) = (rng.pick(&[0, 3, 20, 60]), rng.permille(400));
        let (is_deaf, is_next) = (rng.permille(700), rng.permille(400));
        let pause = rng.below(ELECTION_MICROS);
        let stands_still = rng.permille(250);
        self.short_reigns = rng.pick(&[0, 0, 1, 2]);
        if stands_still {
            self.stand_still(leader, lasts, FaultKind::LeaderIsolation);
        } else {
            let cut = if is_deaf { Cut::Apart } else { Cut::Mute };
            self.cut_off(leader, friend, cut, lasts);
        }
        self.flood(leader, commands)?;
        if changes {
            let wanted = ChangeKind::draw(self.rng.fault(FaultKind::LeaderIsolation));
            if let Some(change) = self.choose_change(leader, wanted) {
                self.ask(leader, change)?;
            }
        }
        // Before the old leader comes back, the new one may have the longer log.
        let rng = self.rng.fault(FaultKind::LeaderIsolation);
        let more = rng.pick(&[0, 10, 80]);
        let before = lasts.saturating_sub(rng.below(200 * MILLISECOND));
        self.plan_in(before, Happening::Flood(more));
        if is_next {
            self.plan_in(lasts + pause, Happening::LeaderIsolation);
        }
        Ok(count > 1)
    }

    /// A leader is cut off from all but a friend.
    fn cut_off(&mut self, leader: usize, friend: Option<usize>, cut: Cut, lasts: u64) {
        let (life, term) = (self.servers[leader].life, self.servers[leader].node().map(Node::term));
        for other in self.others(leader).filter(|other| Some(*other) != friend) {
            self.cut((leader, other), lasts);
            if cut == Cut::Apart {
                self.cut((other, leader), lasts);
            }
            // In half of the cases, a proxy hides that the leader is unreachable.
            if let Some(term) = term.filter(|_| lasts.is_multiple_of(2)) {
                let suspect = Happening::Suspect { server: other, leader, life, term };
                self.plan_in(ELECTION_MICROS / 2, suspect);
            }
        }
    }

    /// A server was elected. While reigns are short, it is cut off before anybody has its first
    /// entry: then the latest term in a log belongs to what is never committed, and whoever leads
    /// next may hold entries that are older, and count (dissertation, figure 3.7).
    pub(super) fn end_a_reign(&mut self, leader: usize) {
        if self.short_reigns > 0 && !self.has_no_faults {
            self.short_reigns -= 1;
            let more = self.rng.fault(FaultKind::LeaderIsolation).below(4 * ELECTION_MICROS);
            self.cut_off(leader, None, Cut::Apart, 2 * ELECTION_MICROS + more);
        }
    }

    /// A leader that has told another server to take over perhaps hears a little late that it did,
    /// and what was said before that.
    pub(super) fn deafen(&mut self, leader: usize) {
        let (now, count) = (self.now(), self.servers.len());
        let rng = self.rng.fault(FaultKind::LeaderIsolation);
        let (is_deaf, late) = (rng.permille(600), rng.below(80 * MILLISECOND));
        if is_deaf && !self.has_no_faults && self.plan.faults.deafens_leaders {
            (0..count).for_each(|other| self.network.clog((other, leader), now + late));
        }
    }

    /// The leader of the moment is given commands.
    pub(super) fn flood_the_leader(&mut self, commands: u64) -> Result<(), Broken> {
        match self.leader().filter(|_| !self.has_no_faults) {
            Some(leader) => self.flood(leader, commands),
            None => Ok(()),
        }
    }

    /// A leader is given commands, each another one, of which nobody asks what became of them.
    pub(super) fn flood(&mut self, leader: usize, commands: u64) -> Result<(), Broken> {
        for _ in 0..commands {
            self.flooded += 1;
            let value = value_bytes(self.flooded);
            let operation =
                Operation::Set { key: b"flood", value: &value, condition: Condition::None };
            let bytes = Command { session: None, operation }.to_bytes();
            let Some(process) = &mut self.servers[leader].process else { return Ok(()) };
            let token = Token(process.next_name());
            process.orders.insert(token, Some(bytes.clone()));
            self.hand_in(leader, Input::Propose(token, Payload::new(bytes)))?;
        }
        Ok(())
    }
}
