//! Runs the experiments. The shell and the page may each have some in progress, so nothing is
//! borrowed across an await.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use kvstore::wire::response::{ServerRole, StatusReport};
use rustix::process::Signal;
use tokio::time::{Instant, sleep};

use super::experiment::{Action, Experiment, Switch, complete_sides};
use super::layout::{Layout, Place};
use super::network::{Faults, Network, State};
use super::process::SLOWDOWN;
use super::servers::Server;
use super::timeline::Timeline;
use crate::context::CommandContext;
use crate::exit::Exit;
use crate::failure::Failure;

/// How long an election, a start or a stop may take on a busy machine, at normal speed.
const WAIT_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(super) struct Lab {
    // Declared before the layout, so that the processes end before their data is deleted.
    servers: RefCell<BTreeMap<String, Server>>,
    pub(super) layout: Layout,
    pub(super) network: Network,
    pub(super) timeline: Timeline,
    context: CommandContext,
}

impl Lab {
    pub(super) fn new(layout: Layout, context: CommandContext) -> Lab {
        let network = Network::new();
        let timeline = Timeline::new(network.faults.subscribe());
        Lab { servers: RefCell::default(), layout, network, timeline, context }
    }

    /// Starts all servers, and waits for their first leader.
    pub(super) async fn begin(&self) -> Result<(), Failure> {
        self.layout.servers.iter().try_for_each(|place| self.spawn(place))?;
        self.leader().await?;
        self.timeline.begin_lessons();
        Ok(())
    }

    /// Returns the faults that are in effect. A process that has exited by itself is noticed here.
    pub(super) fn faults(&self) -> Faults {
        self.servers.borrow_mut().retain(|id, server| {
            let has_exited = server.has_exited();
            if has_exited {
                self.network
                    .faults
                    .send_modify(|it| _ = it.states.insert(id.clone(), State::Stopped));
            }
            !has_exited
        });
        self.network.faults.borrow().clone()
    }

    /// Runs an experiment, and returns its result in one line.
    pub(super) async fn run(&self, experiment: Experiment) -> Result<String, Failure> {
        match experiment {
            Experiment::Server(action, name) => self.act(action, self.resolve(&name).await?).await,
            Experiment::Cut(names) => {
                let mut sides = Vec::new();
                for side in &names {
                    sides.push(self.resolve_all(side).await?);
                }
                let sides = complete_sides(sides, self.layout.ids())?;
                let text = sides.iter().map(|side| side.join(" ")).collect::<Vec<_>>().join(" | ");
                self.change(|faults| faults.sides = sides);
                Ok(self.note(format!("network partitioned: {text}")))
            }
            Experiment::Heal => self.heal().await,
            Experiment::Slow(switch) => {
                self.change(|faults| faults.is_slow = switch == Switch::On);
                Ok(self.note(match switch {
                    Switch::On => "slow motion on".to_owned(),
                    Switch::Off => "slow motion off".to_owned(),
                }))
            }
            Experiment::Clock(switch, names) => {
                let mut ids = self.resolve_all(&names).await?;
                if ids.is_empty() {
                    ids.extend(self.layout.ids().map(str::to_owned));
                }
                self.change(|faults| match switch {
                    Switch::On => faults.stopped_clocks.retain(|id| !ids.contains(id)),
                    Switch::Off => faults.stopped_clocks.extend(ids.iter().cloned()),
                });
                let verb = if switch == Switch::On { "started" } else { "stopped" };
                Ok(self.note(format!("clock {verb} on {}", ids.join(" "))))
            }
        }
    }

    /// Returns the server that a name stands for.
    pub(super) async fn resolve(&self, name: &str) -> Result<&Place, Failure> {
        match name {
            "leader" => self.layout.find(&self.leader().await?),
            id => self.layout.find(id),
        }
    }

    async fn resolve_all(&self, names: &[String]) -> Result<Vec<String>, Failure> {
        let mut ids = Vec::new();
        for name in names {
            ids.push(self.resolve(name).await?.id.clone());
        }
        Ok(ids)
    }

    /// Whether the server `id` reaches a majority of the demo's servers.
    pub(super) fn has_majority(&self, faults: &Faults, id: &str) -> bool {
        faults.reached_by(id, self.layout.ids()) > self.layout.servers.len() / 2
    }

    async fn act(&self, action: Action, place: &Place) -> Result<String, Failure> {
        let id = place.id.as_str();
        check_state(action, id, &self.faults())?;
        let done = match action {
            Action::Kill => {
                self.remove(id);
                "killed"
            }
            Action::Stop => {
                self.stop(id).await?;
                "stopped"
            }
            Action::Start | Action::Restart => {
                self.remove(id);
                self.spawn(place)?;
                let verb = if action == Action::Start { "started" } else { "restarted" };
                let text = self.note(format!("{id} {verb}"));
                return self.wait_for_recovery(place).await.map(|()| text);
            }
            Action::Pause => {
                self.signal(id, Signal::STOP, State::Paused)?;
                "paused"
            }
            Action::Resume => {
                self.signal(id, Signal::CONT, State::Running)?;
                "resumed"
            }
            Action::Lead => {
                self.make_leader(id).await?;
                "is the leader"
            }
        };
        Ok(self.note(format!("{id} {done}")))
    }

    fn spawn(&self, place: &Place) -> Result<(), Failure> {
        let config = self.layout.config_file();
        let server = Server::start(place, &config, &self.network, &self.timeline)?;
        self.servers.borrow_mut().insert(place.id.clone(), server);
        self.set_state(&place.id, State::Running);
        Ok(())
    }

    fn remove(&self, id: &str) {
        self.set_state(id, State::Stopped);
        self.servers.borrow_mut().remove(id);
    }

    fn signal(&self, id: &str, signal: Signal, state: State) -> Result<(), Failure> {
        self.servers.borrow().get(id).map_or(Ok(()), |server| server.signal(signal))?;
        self.set_state(id, state);
        Ok(())
    }

    /// Asks a server to exit, and kills it if it does not.
    async fn stop(&self, id: &str) -> Result<(), Failure> {
        let pid = || self.servers.borrow().get(id).map(Server::pid);
        let stopping = pid();
        self.signal(id, Signal::CONT, State::Running)?;
        self.signal(id, Signal::TERM, State::Running)?;
        let has_exited =
            async || (self.faults().state(id) == State::Stopped || pid() != stopping).then_some(());
        if self.wait_for(has_exited).await.is_none() {
            self.remove(id);
        }
        Ok(())
    }

    fn set_state(&self, id: &str, state: State) {
        self.change(|faults| _ = faults.states.insert(id.to_owned(), state));
    }

    /// Changes the faults, and tells the running servers about their clocks.
    fn change(&self, change: impl FnOnce(&mut Faults)) {
        self.network.faults.send_modify(change);
        let faults = self.network.faults.borrow().clone();
        for (id, server) in self.servers.borrow_mut().iter_mut() {
            if faults.state(id) == State::Running {
                server.set_clock(faults.clock(id));
            }
        }
    }

    fn note(&self, text: String) -> String {
        self.timeline.add_experiment(&text);
        text
    }

    async fn heal(&self) -> Result<String, Failure> {
        self.change(|faults| {
            faults.sides.clear();
            faults.stopped_clocks.clear();
        });
        let healed = self.note("network healed".to_owned());
        let faults = self.faults();
        let (running, absent): (Vec<&str>, Vec<&str>) =
            self.layout.ids().partition(|id| faults.state(id) == State::Running);
        let absent = absent.join(" ");
        if !running.iter().any(|id| self.has_majority(&faults, id)) {
            return Ok(format!("{healed}, but there is no majority without {absent}"));
        }
        // Under a stream of writes, the followers are never at the leader's latest entry.
        let mut goal = (0, 0);
        let caught_up = self.wait_for(async || {
            let reports = self.reports().await?;
            let leader = latest_leader(&reports)?;
            if goal.0 != leader.term {
                goal = (leader.term, leader.last);
            }
            let is_member = |it: &&StatusReport| leader.members.iter().any(|of| of.id == it.node);
            let mut members = reports.iter().filter(is_member);
            members.all(|it| it.term == goal.0 && it.applied >= goal.1).then(|| leader.node.clone())
        });
        let leader = caught_up.await.ok_or_else(|| {
            Failure::new(Exit::TimedOut, format!("{healed}, but the servers have not caught up"))
                .hint("check the servers: .status")
        })?;
        let except = if absent.is_empty() { absent } else { format!(" except {absent}") };
        Ok(format!("{healed}; all servers{except} have caught up with the leader {leader}"))
    }

    /// Waits for a leader that reaches a majority. One without a majority is about to be replaced.
    async fn leader(&self) -> Result<String, Failure> {
        let faults = self.faults();
        let is_hopeless = !self.layout.ids().any(|id| self.has_majority(&faults, id));
        let found = self.wait_for(async || {
            let (reports, faults) = (self.reports().await.unwrap_or_default(), self.faults());
            let leader = latest_leader(&reports).map(|leader| leader.node.clone());
            let leader = leader.filter(|id| is_hopeless || self.has_majority(&faults, id));
            (leader.is_some() || is_hopeless).then_some(leader)
        });
        found.await.flatten().ok_or_else(|| {
            let failure = Failure::new(Exit::NoLeader, "the cluster has no leader");
            match faults.stopped_clocks.is_empty() || is_hopeless {
                true => failure.hint("check the servers: .status"),
                false => failure.hint("an election needs running clocks: .clock start"),
            }
        })
    }

    async fn make_leader(&self, id: &str) -> Result<(), Failure> {
        if !self.has_majority(&self.faults(), id) {
            return Err(Failure::new(Exit::Refused, format!("{id} cannot reach a majority"))
                .hint("end the partition with .heal, or start the other servers"));
        }
        let leader = self.leader().await?;
        if leader != id {
            let at_leader = self.context.pinned_to(self.layout.find(&leader)?.endpoint())?;
            at_leader.client().cluster().transfer_leadership(Some(id)).await?;
        }
        // Once the new leader has committed its own entry, the transfer has nothing left to do.
        let mut goal = None;
        let leads = self.wait_for(async || {
            let reports = self.reports().await?;
            let leader = latest_leader(&reports).filter(|leader| leader.node == id)?;
            (leader.commit >= *goal.get_or_insert(leader.last)).then_some(())
        });
        leads.await.ok_or_else(|| {
            Failure::new(Exit::TimedOut, format!("{id} has not become the leader"))
                .hint("check the servers: .status")
        })
    }

    async fn wait_for_recovery(&self, place: &Place) -> Result<(), Failure> {
        let has_ended = || self.faults().state(&place.id) != State::Running;
        let responds = self.wait_for(async || {
            let status = self.context.status_of(&place.endpoint()).await;
            // With auth, the server rejects the demo's request.
            let responds = status.is_ok() || self.timeline.has_seen_auth();
            (responds || has_ended()).then_some(responds)
        });
        responds.await.filter(|responds| *responds).map(drop).ok_or_else(|| {
            let text = format!("{} was started but does not respond", place.id);
            Failure::new(Exit::Unreachable, text).hint("check the servers: .status")
        })
    }

    /// The status of every running server, or `None` if one of them does not respond.
    async fn reports(&self) -> Option<Vec<StatusReport>> {
        let faults = self.faults();
        let running =
            self.layout.servers.iter().filter(|it| faults.state(&it.id) == State::Running);
        let status = async |place: &Place| self.context.status_of(&place.endpoint()).await.ok();
        join_all(running.map(status)).await.into_iter().collect()
    }

    async fn wait_for<T>(&self, mut poll: impl AsyncFnMut() -> Option<T>) -> Option<T> {
        let slowdown = if self.faults().is_slow { SLOWDOWN } else { 1 };
        let deadline = Instant::now() + WAIT_TIMEOUT * slowdown;
        loop {
            let found = poll().await;
            if found.is_some() || Instant::now() >= deadline {
                return found;
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

fn latest_leader(reports: &[StatusReport]) -> Option<&StatusReport> {
    let term = reports.iter().map(|report| report.term).max()?;
    reports.iter().find(|report| report.role == ServerRole::Leader && report.term == term)
}

/// Rejects an action that makes no sense in the server's state.
fn check_state(action: Action, id: &str, faults: &Faults) -> Result<(), Failure> {
    let usage = |problem: &str| Failure::usage(format!("{id} is {problem}"));
    let resume = format!("it is paused; resume it: .resume {id}");
    Err(match (action, faults.state(id)) {
        (Action::Start | Action::Restart, State::Stopped) => return Ok(()),
        (_, State::Stopped) => usage("not running").hint(format!("start it: .start {id}")),
        (Action::Start, State::Running) => usage("already running"),
        (Action::Start, State::Paused) => usage("already running").hint(resume),
        (Action::Pause, State::Paused) => usage("already paused"),
        (Action::Lead, State::Paused) => usage("not responding").hint(resume),
        (Action::Resume, State::Running) => {
            let paused = faults.states.iter().filter(|(_, state)| **state == State::Paused);
            paused.fold(usage("not paused"), |it, (id, _)| it.detail(format!("{id} is paused")))
        }
        _ => return Ok(()),
    })
}
