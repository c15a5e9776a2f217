//! Runs the experiments. The shell and the page may each have some in progress, so nothing is
//! borrowed across an await.

mod steps;
mod waits;

use std::cell::RefCell;
use std::collections::BTreeMap;

use futures_util::future::join_all;
use rustix::process::Signal;
use tokio::sync::Mutex;
use tokio::time::timeout;

use self::waits::WAIT_TIMEOUT;
use super::control::{Control, ServerState};
use super::experiment::{Action, Experiment, Switch, complete_sides};
use super::last_reports::LastReports;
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
    pub(super) context: CommandContext,
    pub(super) last_reports: LastReports,
    /// Held during steps, so that those of the shell and of the page do not mix.
    stepping: Mutex<()>,
}

impl DemoCluster {
    pub(super) fn new(layout: Layout, context: CommandContext) -> Result<DemoCluster, Failure> {
        let network = Network::new();
        let timeline = Timeline::new(network.faults.subscribe())?;
        let (servers, last_reports, stepping) = Default::default();
        Ok(DemoCluster { servers, layout, network, timeline, context, last_reports, stepping })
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
                let text = self.note(format!("network partitioned: {text}"));
                self.change(|faults| faults.sides = sides).await;
                Ok(text)
            }
            Experiment::Heal => {
                let healed = self.note("network healed".to_owned());
                self.change(|faults| (faults.sides, faults.stopped_clocks) = Default::default())
                    .await;
                Ok(match self.faults().is_frozen {
                    true => format!("{healed}; time is still frozen"),
                    false => format!("{healed}; {}", self.wait_for_catch_up().await?),
                })
            }
            Experiment::Reset => self.reset().await,
            Experiment::Slow(switch) => {
                let is_slow = switch == Switch::On;
                let text = self.note(format!("slow motion {}", if is_slow { "on" } else { "off" }));
                self.change(|faults| faults.is_slow = is_slow).await;
                Ok(text)
            }
            Experiment::Clock(switch, names) => {
                let mut ids = self.resolve_all(&names).await?;
                if ids.is_empty() {
                    ids.extend(self.layout.ids().map(str::to_owned));
                }
                let verb = if switch == Switch::On { "started" } else { "stopped" };
                let text = self.note(format!("clock {verb} on {}", ids.join(" ")));
                self.change(|faults| match switch {
                    Switch::On => faults.stopped_clocks.retain(|id| !ids.contains(id)),
                    Switch::Off => faults.stopped_clocks.extend(ids.iter().cloned()),
                })
                .await;
                Ok(text)
            }
            Experiment::Freeze(switch) => Ok(self.set_frozen(switch).await),
            Experiment::Step(count) => Ok(self.run_steps(count).await),
            Experiment::TimeOut(names) => self.time_out(&self.resolve_all(&names).await?).await,
            Experiment::Elect(name) => self.elect(&self.resolve(&name).await?.id).await,
        }
    }

    /// Ends all faults and makes s1 the leader, so that a chapter of the tutorial can begin in any
    /// state of the demo.
    async fn reset(&self) -> Result<String, Failure> {
        let text = self.note("all faults ended".to_owned());
        self.change(|faults| {
            (faults.sides, faults.stopped_clocks, faults.is_slow) = Default::default();
        })
        .await;
        for server in &self.layout.servers {
            let action = match self.faults().state(&server.id) {
                State::Running => continue,
                State::Paused => Action::Resume,
                State::Stopped => Action::Start,
            };
            self.act(action, server).await?;
        }
        if self.faults().is_frozen {
            self.set_frozen(Switch::Off).await;
        }
        // A deposed leader must have stepped down before the leadership is transferred.
        self.wait_for_catch_up().await?;
        self.make_leader("s1").await?;
        Ok(format!("{text}; {}", self.wait_for_catch_up().await?))
    }

    /// Returns the server that a name stands for.
    pub(super) async fn resolve(&self, name: &str) -> Result<&ServerLayout, Failure> {
        match name {
            "leader" if self.faults().is_frozen => self.layout.find(&self.frozen_leader()?),
            "leader" => self.layout.find(&self.leader().await?),
            id => self.layout.find(id),
        }
    }

    /// Returns `context` with requests that go to the named server and to no other.
    pub(super) async fn pin(
        &self,
        context: &CommandContext,
        name: &str,
    ) -> Result<CommandContext, Failure> {
        context.pinned_to(self.resolve(name).await?.endpoint())
    }

    /// What each running or paused server has last reported.
    pub(super) fn states(&self) -> BTreeMap<String, ServerState> {
        self.servers.borrow().iter().map(|(id, server)| (id.clone(), server.state())).collect()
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
        // The page may not have asked since the previous experiment, and soon it no longer can.
        let silences = matches!(action, Action::Kill | Action::Stop | Action::Pause);
        if silences && self.faults().state(id) == State::Running {
            self.last_reports.refresh(target).await;
        }
        check_state(action, id, &self.faults())?;
        let done = match action {
            Action::Kill => "killed",
            Action::Stop => "stopped",
            Action::Start => "started",
            Action::Restart => "restarted",
            Action::Pause => "paused",
            Action::Resume => "resumed",
            Action::Lead => {
                self.note(format!("leadership requested for {id}"));
                match self.faults().is_frozen {
                    true => self.make_frozen_leader(id).await?,
                    false => self.make_leader(id).await?,
                }
                return Ok(format!("{id} is the leader"));
            }
        };
        let text = self.note(format!("{id} {done}"));
        match action {
            Action::Kill => self.kill(id),
            Action::Stop => self.stop(id).await?,
            Action::Start | Action::Restart => {
                self.kill(id);
                self.spawn(target)?;
                self.wait_for_recovery(target).await?;
            }
            Action::Pause => self.signal(id, Signal::STOP, State::Paused)?,
            Action::Resume => self.signal(id, Signal::CONT, State::Running)?,
            Action::Lead => {}
        }
        self.send_clocks().await;
        Ok(text)
    }

    fn spawn(&self, target: &ServerLayout) -> Result<(), Failure> {
        let config = self.layout.config_file();
        let server = Server::start(target, &config, &self.network, &self.timeline)?;
        self.servers.borrow_mut().insert(target.id.clone(), server);
        self.set_state(&target.id, State::Running);
        Ok(())
    }

    fn kill(&self, id: &str) {
        self.set_state(id, State::Stopped);
        self.network.faults.send_modify(|faults| _ = faults.killed.insert(id.to_owned()));
        self.servers.borrow_mut().remove(id);
        self.network.forget_stopped();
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
            self.kill(id);
        }
        self.network.forget_stopped();
        Ok(())
    }

    fn set_state(&self, id: &str, state: State) {
        self.network.faults.send_modify(|faults| {
            faults.states.insert(id.to_owned(), state);
            faults.killed.remove(id);
        });
    }

    /// Changes the faults, and waits until the running servers know their clocks.
    async fn change(&self, change: impl FnOnce(&mut Faults)) {
        self.network.faults.send_modify(change);
        self.send_clocks().await;
    }

    /// A server that was paused has missed the changes of its clock.
    async fn send_clocks(&self) {
        let faults = self.faults();
        join_all(self.layout.ids().map(|id| self.request(id, Control::Clock(faults.clock(id)))))
            .await;
    }

    /// Sends a request to a server if it is running. The future ends when the request is complete.
    fn request(&self, id: &str, control: Control) -> impl Future<Output = ()> + use<> {
        let is_running = |id: &str| self.network.faults.borrow().state(id) == State::Running;
        let mut servers = self.servers.borrow_mut();
        let server = servers.get_mut(id).filter(|_| is_running(id));
        let completed = server.map(|server| server.request(&control));
        let (id, mut faults) = (id.to_owned(), self.network.faults.subscribe());
        async move {
            let Some(completed) = completed else { return };
            tokio::select! {
                _ = timeout(WAIT_TIMEOUT, completed) => {}
                _ = faults.wait_for(|faults| faults.state(&id) != State::Running) => {}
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
