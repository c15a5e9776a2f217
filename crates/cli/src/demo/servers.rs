//! The server processes of a demo. They end with the demo, however it ends: each of them asks the
//! kernel to be killed with its parent, and dropping a [`Server`] kills it too.

use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use super::layout::ServerLayout;
use super::network::{Network, Proxy};
use super::process::{Clock, PROGRAM_NAME};
use super::timeline::Timeline;
use crate::exit::Exit;
use crate::failure::Failure;

/// A running or paused server.
pub(super) struct Server {
    id: String,
    child: Child,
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
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut child = command.spawn().map_err(failed)?;
        if let Some(stderr) = child.stderr.take() {
            timeline.follow(&id, stderr);
        }
        Ok(Server { id, child, _proxy })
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

    /// Tells the process that an experiment has begun, and which clock to use from now on. It must
    /// not be paused, or its pipe could fill up.
    pub(super) fn notify(&mut self, clock: Clock) {
        if let Some(stdin) = &mut self.child.stdin {
            // This fails only if the process has exited.
            let _ = stdin.write_all(&[clock as u8]);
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
