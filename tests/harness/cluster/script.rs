//! Lines of `sh` as a user types them, in the foreground or the background.

use std::path::Path;
use std::process::{Child, Command, Stdio};

use rustix::process::Signal;

use super::run::RUN_LIMIT;
use super::signal::send_signal;
use super::{COMMAND_TIMEOUT, Cluster, EventStream, Run, clean_command, eventually, run};

/// A line of `sh` in a directory, with `program` as `kvctl`.
///
/// # Panics
/// If the directory cannot be written to.
pub fn shell_command(program: &str, directory: &Path, line: &str) -> Command {
    let link = directory.join("kvctl");
    assert!(std::os::unix::fs::symlink(program, &link).is_ok() || link.exists(), "no {link:?}");
    let (mut command, path) = (clean_command("sh"), std::env::var("PATH").unwrap_or_default());
    command.env("PATH", format!("{}:{path}", directory.display()));
    command.env("KVCTL_TIMEOUT", COMMAND_TIMEOUT).current_dir(directory).args(["-c", line]);
    command
}

impl Cluster {
    /// Runs a line beside the cluster's `kv.toml`.
    pub fn sh(&self, line: &str) -> Run {
        run(shell_command(&self.program, self.directory(), line), &[""; 0], b"")
    }

    /// Starts one command there.
    pub fn background(&self, line: &str) -> Background {
        Background::start(&self.program, self.directory(), line)
    }

    /// A patient client that knows all servers, and asks this one first.
    ///
    /// # Panics
    /// If the cluster has no server.
    pub fn client_at(&self, first: &str) -> kvstore::Client {
        let mut servers: Vec<_> = self.servers.iter().collect();
        servers.sort_by_key(|server| server.id() != first);
        let addresses: Vec<String> = servers.iter().map(|it| it.address().to_string()).collect();
        let builder = kvstore::Client::builder().endpoints([&*addresses.join(",")]);
        builder.timeout(RUN_LIMIT).build().expect("the addresses are right")
    }
}

/// A command in the background, which ends with the test. Its methods panic if it is gone too
/// early, or what they wait for does not come.
#[derive(Debug)]
pub struct Background {
    /// Its process, with pipes for standard input and output.
    pub child: Child,
    /// What it says on stderr.
    pub stderr: EventStream,
}

impl Background {
    /// Starts one command, as [`shell_command`] runs it.
    pub fn start(program: &str, directory: &Path, line: &str) -> Background {
        let mut command = shell_command(program, directory, &format!("exec {line}"));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("sh can be started");
        let stderr = EventStream::follow(child.stderr.take().expect("stderr is piped"));
        Background { child, stderr }
    }

    /// Sends it a signal.
    pub fn signal(&self, signal: Signal) {
        send_signal(&self.child, signal);
    }

    /// Waits for its exit code.
    pub fn wait(&mut self) -> Option<i32> {
        eventually("the command to end", RUN_LIMIT, || self.child.try_wait().ok()?).code()
    }

    /// Waits for a line on stderr with these words.
    pub fn wait_for_text(&self, words: &str) -> String {
        eventually(words, RUN_LIMIT, || {
            self.stderr.lines().into_iter().find(|it| it.contains(words))
        })
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            eprintln!("--- process {}\n{}", self.child.id(), self.stderr.lines().join("\n"));
        }
    }
}
