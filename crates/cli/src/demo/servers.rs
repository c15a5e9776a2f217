//! The server processes of a demo. They end with the demo, however it ends: each of them asks the
//! kernel to be killed with its parent, and dropping a [`Server`] kills it too.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::thread;

use rustix::process::{Pid, Signal, kill_process};
use tokio::sync::watch;

use super::control::{Control, Report, ServerState, to_line};
use super::layout::ServerLayout;
use super::network::{Network, Proxy};
use super::process::PROGRAM_NAME;
use super::timeline::Timeline;
use crate::exit::Exit;
use crate::failure::Failure;

/// A running or paused server.
pub(super) struct Server {
    id: String,
    child: Child,
    /// How many requests the process was sent.
    sent: u64,
    state: watch::Receiver<ServerState>,
    /// It closes after the process has ended, so that connections are refused as after a crash.
    _proxy: Proxy,
}

impl Server {
    pub(super) fn start(
        layout: &ServerLayout,
        config: &Path,
        network: &Network,
        timeline: &Timeline,
    ) -> Result<Server, Failure> {
        let id = layout.id.clone();
        let failed = |error| Failure::new(Exit::Unexpected, format!("cannot start {id}: {error}"));
        let _proxy = Proxy::start(layout, network).map_err(failed)?;
        let mut command = Command::new(std::env::current_exe().map_err(failed)?);
        command.arg0(PROGRAM_NAME).args(["serve", "--id", &id, "--config"]).arg(config);
        command.arg("--exit-with").arg(std::process::id().to_string());
        for name in ["KVCTL_CONFIG", "KVCTL_DATA", "KVCTL_ENDPOINTS", "KVCTL_OUTPUT"] {
            command.env_remove(name);
        }
        // Ctrl-C at the prompt is for the demo alone, so the servers are in another group.
        command.process_group(0);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child =
            command.stderr(timeline.input().map_err(failed)?).spawn().map_err(failed)?;
        let (reported, state) = watch::channel(ServerState::default());
        if let Some(stdout) = child.stdout.take() {
            let network = network.clone();
            thread::spawn(move || read_reports(stdout, &network, &reported));
        }
        let mut server = Server { id, child, sent: 0, state, _proxy };
        let clock = network.faults.borrow().clock(&server.id);
        drop(server.request(&Control::Clock(clock)));
        Ok(server)
    }

    /// What the process has last reported.
    pub(super) fn state(&self) -> ServerState {
        self.state.borrow().clone()
    }

    pub(super) fn pid(&self) -> Pid {
        Pid::from_child(&self.child)
    }

    pub(super) fn has_exited(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(Some(_)))
    }

    pub(super) fn signal(&self, signal: Signal) -> Result<(), Failure> {
        kill_process(self.pid(), signal).map_err(|error| {
            Failure::new(Exit::Unexpected, format!("cannot signal {}: {error}", self.id))
        })
    }

    /// Sends a request, and returns a future that ends when the request is complete or the process
    /// has exited. The process must not be paused, or its pipe could fill up.
    pub(super) fn request(&mut self, control: &Control) -> impl Future<Output = ()> + use<> {
        if let Some(stdin) = &mut self.child.stdin {
            // This fails only if the process has exited.
            let _ = stdin.write_all(to_line(control).as_bytes());
        }
        self.sent += 1;
        let (sent, mut state) = (self.sent, self.state.clone());
        async move { drop(state.wait_for(|state| state.completed >= sent).await) }
    }
}

fn read_reports(stdout: ChildStdout, network: &Network, state: &watch::Sender<ServerState>) {
    for line in BufReader::new(stdout).lines().map_while(Result::ok) {
        match serde_json::from_str(&line) {
            Ok(Report::Held(message)) => {
                message.decode().into_iter().for_each(|it| network.hold(it))
            }
            Ok(Report::State(new)) => drop(state.send_replace(new)),
            Err(_) => {}
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // Both fail only if the process has exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
