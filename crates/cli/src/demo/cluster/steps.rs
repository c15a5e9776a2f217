//! Frozen time. No clock runs and no Raft message arrives, except in a step. A step makes one
//! request of one server at a time, so the same commands give the same events in the same order.

use std::cell::Cell;

use tokio::time::sleep;

use super::waits::POLL_INTERVAL;
use super::{DemoCluster, check_state};
use crate::demo::control::{Control, Encoded, ServerState};
use crate::demo::experiment::{Action, Switch};
use crate::demo::network::State;
use crate::exit::Exit;
use crate::failure::Failure;

/// The most steps in which the messages in flight are expected to come to an end.
const SETTLING_STEPS_MAX: u32 = 32;

/// A candidate may have to learn the present term in its first attempt.
const ELECTION_ATTEMPTS_MAX: u32 = 3;

impl DemoCluster {
    pub(super) async fn set_frozen(&self, switch: Switch) -> String {
        let _stepping = self.stepping.lock().await;
        if switch == Switch::On {
            self.freeze().await;
            return "time frozen; continue with .step or .freeze off".to_owned();
        }
        let text = self.note("time unfrozen".to_owned());
        // Otherwise new messages would overtake the held ones.
        if self.faults().is_frozen {
            self.settle().await;
        }
        self.change(|faults| faults.is_frozen = false).await;
        text
    }

    pub(super) async fn run_steps(&self, count: u32) -> String {
        let _stepping = self.stepping.lock().await;
        self.freeze().await;
        self.note(if count == 1 { "one step".to_owned() } else { format!("{count} steps") });
        let (mut passed_ms, mut moved, mut lost) = (0, 0, 0);
        for number in 0..count {
            if number > 0 {
                sleep(self.faults().delay()).await;
            }
            match self.network.movable() {
                0 => passed_ms += self.pass_time().await,
                count => {
                    moved += count;
                    lost += self.deliver_in_flight().await;
                }
            }
        }
        let parts = [
            (passed_ms > 0).then(|| format!("{passed_ms} ms have passed")),
            (moved > lost).then(|| format!("delivered: {}", moved - lost)),
            (lost > 0).then(|| format!("lost in the partition: {lost}")),
            self.ticking().is_empty().then(|| "all clocks are stopped".to_owned()),
            Some(self.network.held_in_words()),
        ];
        parts.into_iter().flatten().collect::<Vec<_>>().join("; ")
    }

    /// Lets the election timers of these servers expire.
    pub(super) async fn time_out(&self, ids: &[String]) -> Result<String, Failure> {
        let _stepping = self.stepping.lock().await;
        ids.iter().try_for_each(|id| self.check_has_timer(id))?;
        let text = self.note(format!("election timer expired on {}", ids.join(" ")));
        self.expire(ids).await;
        Ok(match self.faults().is_frozen {
            true => format!("{text}; {}", self.network.held_in_words()),
            false => text,
        })
    }

    /// Lets a server time out, and steps up to the moment in which it wins.
    pub(super) async fn elect(&self, id: &String) -> Result<String, Failure> {
        let _stepping = self.stepping.lock().await;
        self.check_has_timer(id)?;
        self.freeze().await;
        let term = || self.states().get(id).map(|state| state.term);
        for _ in 0..ELECTION_ATTEMPTS_MAX {
            let before = term();
            self.note(format!("election timer expired on {id}"));
            self.expire(std::slice::from_ref(id)).await;
            for _ in 0..SETTLING_STEPS_MAX {
                if self.leads(id) {
                    return Ok(format!("{id} is the leader; {}", self.network.held_in_words()));
                }
                if self.network.movable() == 0 {
                    break;
                }
                sleep(self.faults().delay()).await;
                self.deliver_in_flight().await;
            }
            if term() == before {
                break;
            }
        }
        Err(Failure::new(Exit::Refused, format!("{id} has not won: it lacks a majority"))
            .hint("the events say why a server has refused; time is frozen until .freeze off"))
    }

    /// Transfers leadership, with as many steps as that and the followers' catching up need.
    pub(super) async fn make_frozen_leader(&self, id: &str) -> Result<(), Failure> {
        let _stepping = self.stepping.lock().await;
        if self.ticking().is_empty() {
            return Err(Failure::new(
                Exit::Refused,
                "a transfer of leadership needs running clocks",
            )
            .hint("start them: .clock start"));
        }
        let has_ended = Cell::new(false);
        let transfer = async {
            let mut result = self.make_leader(id).await;
            if result.is_ok() && self.faults().sides.is_empty() {
                result = self.wait_for_catch_up().await.map(drop);
            }
            has_ended.set(true);
            result
        };
        let steps = async {
            while !has_ended.get() {
                if self.network.movable() == 0 {
                    self.pass_time().await;
                }
                self.deliver_in_flight().await;
                sleep(POLL_INTERVAL).await;
            }
            // The followers may still lack a commit index, which the leader sends after a tick.
            self.settle().await;
            self.pass_time().await;
            self.settle().await;
        };
        tokio::join!(transfer, steps).0
    }

    /// The leader of the latest term. Waiting for one would be useless.
    pub(super) fn frozen_leader(&self) -> Result<String, Failure> {
        let (states, faults) = (self.states(), self.faults());
        let leaders = states.iter().filter(|(id, _)| faults.state(id) == State::Running);
        let leader = leaders.filter(|(id, _)| self.leads(id)).max_by_key(|(_, state)| state.term);
        leader.map(|(id, _)| id.clone()).ok_or_else(|| {
            Failure::new(Exit::NoLeader, "the cluster has no leader, and time is frozen")
                .hint("hold an election with .elect ID, or continue with .freeze off")
        })
    }

    async fn freeze(&self) {
        if !self.faults().is_frozen {
            self.network.clear_held();
            self.note("time frozen".to_owned());
        }
        // This also brings the servers' reports up to date.
        self.change(|faults| faults.is_frozen = true).await;
    }

    /// Lets time pass up to the next timer, and returns that time in milliseconds.
    async fn pass_time(&self) -> u64 {
        let ticking = self.ticking();
        let Some((_, first)) = ticking.iter().min_by_key(|(_, state)| state.due_ticks) else {
            return 0;
        };
        for (id, _) in &ticking {
            self.request(id, Control::Advance(first.due_ticks)).await;
        }
        u64::from(first.due_ticks) * first.tick_ms
    }

    /// Returns how many messages were lost. Those that the others cause stay in flight.
    async fn deliver_in_flight(&self) -> usize {
        let mut lost = 0;
        for _ in 0..self.network.movable() {
            match self.network.take_held() {
                Some(envelope) => {
                    let to = envelope.to.id;
                    self.request(to.as_str(), Control::Deliver(Encoded::new(envelope))).await;
                }
                None => lost += 1,
            }
        }
        lost
    }

    /// Delivers messages until none is in flight.
    async fn settle(&self) {
        for _ in 0..SETTLING_STEPS_MAX {
            self.deliver_in_flight().await;
        }
    }

    async fn expire(&self, ids: &[String]) {
        let faults = self.faults();
        // A follower refuses to vote soon after a heartbeat. The time until a timeout passes for
        // it too, so it no longer counts on a leader that it cannot hear.
        for (id, state) in self.states().into_iter().filter(|_| faults.is_frozen) {
            let is_heard = |leader: &String| {
                faults.state(leader) == State::Running
                    && !faults.separates(&id, leader)
                    && self.leads(leader)
            };
            if !ids.contains(&id) && state.leader.as_ref().is_some_and(|it| !is_heard(it)) {
                self.request(&id, Control::PassShortestTimeout).await;
            }
        }
        for id in ids {
            self.request(id, Control::TimeOut).await;
        }
    }

    /// The running servers whose clocks are not stopped.
    fn ticking(&self) -> Vec<(String, ServerState)> {
        let faults = self.faults();
        let ticks =
            |id: &String| faults.state(id) == State::Running && !faults.stopped_clocks.contains(id);
        self.states().into_iter().filter(|(id, _)| ticks(id)).collect()
    }

    fn leads(&self, id: &str) -> bool {
        self.states().get(id).is_some_and(|state| state.leader.as_deref() == Some(id))
    }

    fn check_has_timer(&self, id: &str) -> Result<(), Failure> {
        check_state(Action::Lead, id, &self.faults())?;
        match self.leads(id) {
            true => Err(Failure::usage(format!("{id} is a leader, and has no election timer"))
                .hint("name a follower")),
            false => Ok(()),
        }
    }
}
