//! Runs the experiments. The shell and the page may each have some in progress, so nothing is
//! borrowed across an await.

mod waits;

use std::cell::RefCell;
use std::collections::BTreeMap;

use rustix::process::Signal;

use super::experiment::{Action, Experiment, Switch, complete_sides};
use super::layout::{Layout, ServerLayout};
use super::network::{Faults, Network, State};
use super::servers::Server;
use super::timeline::Timeline;
use crate::context::CommandContext;
use crate::failure::Failure;

pub(super) struct DemoCluster {
    // Declared before the layout, so that the processes end before their data is deleted.
    servers: RefCell<BTreeMap<String, Server>>,
    pub(super) layout: Layout,
    pub(super) network: Network,
    pub(super) timeline: Timeline,
    context: CommandContext,
}

impl DemoCluster {
    pub(super) fn new(layout: Layout, context: CommandContext) -> DemoCluster {
        let network = Network::new();
        let timeline = Timeline::new(network.faults.subscribe());
        DemoCluster { servers: RefCell::default(), layout, network, timeline, context }
    }

    /// Starts all servers, and waits for their first leader.
    pub(super) async fn begin(&self) -> Result<(), Failure> {
        self.layout.servers.iter().try_for_each(|target| self.spawn(target))?;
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
            Experiment::Servers(action, names) => {
                let (ids, faults) = (self.resolve_all(&names).await?, self.faults());
                ids.iter().try_for_each(|id| check_state(action, id, &faults))?;
                let mut lines = Vec::new();
                for id in &ids {
                    lines.push(self.act(action, self.layout.find(id)?).await?);
                }
                Ok(lines.join(", "))
            }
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
            Experiment::Heal => {
                self.change(|faults| {
                    faults.sides.clear();
                    faults.stopped_clocks.clear();
                });
                let healed = self.note("network healed".to_owned());
                Ok(format!("{healed}; {}", self.wait_for_catch_up().await?))
            }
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
    pub(super) async fn resolve(&self, name: &str) -> Result<&ServerLayout, Failure> {
        match name {
            "leader" => self.layout.find(&self.leader().await?),
            id => self.layout.find(id),
        }
    }

    /// Returns a context whose requests go to the named server and to no other.
    pub(super) async fn context_of(&self, name: &str) -> Result<CommandContext, Failure> {
        self.context.pinned_to(self.resolve(name).await?.endpoint())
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

    async fn act(&self, action: Action, target: &ServerLayout) -> Result<String, Failure> {
        let id = target.id.as_str();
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
                self.spawn(target)?;
                let verb = if action == Action::Start { "started" } else { "restarted" };
                let text = self.note(format!("{id} {verb}"));
                return self.wait_for_recovery(target).await.map(|()| text);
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

    fn spawn(&self, target: &ServerLayout) -> Result<(), Failure> {
        let config = self.layout.config_file();
        let server = Server::start(target, &config, &self.network, &self.timeline)?;
        self.servers.borrow_mut().insert(target.id.clone(), server);
        self.set_state(&target.id, State::Running);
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
                server.notify(faults.clock(id));
            }
        }
    }

    fn note(&self, text: String) -> String {
        self.timeline.add_experiment(&text);
        text
    }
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
