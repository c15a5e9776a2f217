//! A backup can be put back: a snapshot as a new cluster, JSON lines into one that runs.

mod bad_snapshots;
mod export_import;
mod restore;

use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use verify::cluster::{Cluster, EventStream, Run, Settings, clean_command, eventually, run};

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
const LIMIT: Duration = Duration::from_secs(50);
/// Five keys at revision 19, saved by the first release.
const RELEASED: &[u8] = include_bytes!("../compat/45441be/alone/saved.snapshot");

/// A cluster that does not run yet, with the file `released` in its directory.
fn stopped(servers: u16) -> Cluster {
    let extra = format!("{}\n[wal]\nsegment = \"8MiB\"\n", Settings::default().extra);
    let cluster = Cluster::with(KVCTL, &Settings { servers, extra, parent: None });
    write(&cluster, "released", RELEASED);
    cluster
}

fn started(servers: u16) -> Cluster {
    let mut cluster = stopped(servers);
    cluster.start_all();
    cluster.leader();
    cluster
}

fn write(cluster: &Cluster, name: &str, content: impl AsRef<[u8]>) {
    fs::write(cluster.directory().join(name), content).unwrap();
}

/// A line of `sh` in a directory, with the program under test as `kvctl`.
fn shell_command(directory: &Path, line: &str) -> Command {
    let link = directory.join("kvctl");
    if !link.exists() {
        std::os::unix::fs::symlink(KVCTL, link).unwrap();
    }
    let mut command = clean_command("sh");
    command.env("PATH", format!("{}:{}", directory.display(), std::env::var("PATH").unwrap()));
    command.env("KVCTL_TIMEOUT", "30s").current_dir(directory).args(["-c", line]);
    command
}

fn sh_in(directory: &Path, line: &str) -> Run {
    run(shell_command(directory, line), &[""; 0], b"")
}

/// Runs a line beside the cluster's `kv.toml`.
fn sh(cluster: &Cluster, line: &str) -> Run {
    sh_in(cluster.directory(), line)
}

#[track_caller]
fn assert_fails(run: Run, code: i32, words: &str) -> Run {
    assert!(run.stderr.contains(words), "`{words}` is not in:\n{}", run.stderr);
    run.expect_code(code)
}

/// A command in the background, which ends with the test.
struct Background {
    child: Child,
    stderr: EventStream,
}

impl Background {
    fn start(directory: &Path, line: &str) -> Background {
        let mut command = shell_command(directory, &format!("exec {line}"));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let stderr = EventStream::follow(child.stderr.take().unwrap());
        Background { child, stderr }
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    fn wait(&mut self) -> Option<i32> {
        eventually("the command to end", LIMIT, || self.child.try_wait().unwrap()).code()
    }

    fn wait_for_text(&self, words: &str) {
        eventually(words, LIMIT, || self.stderr.lines().concat().contains(words).then_some(()));
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
