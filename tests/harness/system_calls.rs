//! Counts the system calls of running processes, with `strace -c -f` on each of them. That slows
//! them down; counts repeat all the same.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::cluster::eventually;

/// How long it may take until a process is traced.
const ATTACH_LIMIT: std::time::Duration = std::time::Duration::from_secs(10);

/// What one process has called.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Calls {
    /// Everything.
    pub all: u64,
    /// What waits for the disk.
    pub syncs: u64,
}

/// Tracers, one for each process. They let go when this is dropped.
#[derive(Debug)]
pub struct Tracing {
    tracers: Vec<Tracer>,
    directory: TempDir,
}

#[derive(Debug)]
struct Tracer {
    child: Child,
    counts: PathBuf,
}

/// Why a test that needs strace cannot run; `None` if it can.
#[must_use]
pub fn cannot_trace() -> Option<&'static str> {
    (!is_possible()).then_some("needs a working strace")
}

/// Whether calls can be counted here: there is a tracer, and it may attach to a process that it has
/// not started.
#[must_use]
pub fn is_possible() -> bool {
    let Ok(mut sleeping) = Command::new("sleep").arg("60").spawn() else { return false };
    let mut strace = Command::new("timeout");
    strace.args(["--signal=INT", "0.2", "strace", "-qq", "-o", "/dev/null", "-p"]);
    let attached = strace.arg(sleeping.id().to_string()).stderr(Stdio::null()).status();
    // It ends at once if it may not, and with this number when its time is up.
    let works = attached.is_ok_and(|status| status.code() == Some(124));
    let _ = sleeping.kill();
    let _ = sleeping.wait();
    works
}

/// Begins to count the calls of these processes. Every thread of theirs is traced when this
/// returns.
///
/// # Errors
/// The tracer cannot be started.
///
/// # Panics
/// It does not attach in time.
pub fn count(processes: &[u32]) -> io::Result<Tracing> {
    let mut tracing = Tracing { tracers: Vec::new(), directory: TempDir::new()? };
    for process in processes {
        let counts = tracing.directory.path().join(process.to_string());
        let mut strace = Command::new("strace");
        strace.args(["-c", "-f", "-q", "-p", &process.to_string(), "-o"]).arg(&counts);
        strace.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        tracing.tracers.push(Tracer { child: strace.spawn()?, counts });
    }
    for process in processes {
        eventually("strace to attach", ATTACH_LIMIT, || is_traced(*process).then_some(()));
    }
    Ok(tracing)
}

fn is_traced(process: u32) -> bool {
    let Ok(tasks) = fs::read_dir(format!("/proc/{process}/task")) else { return false };
    // A thread may end meanwhile.
    let status = |path: &Path| fs::read_to_string(path.join("status")).unwrap_or_default();
    let is_free = |path: &Path| status(path).lines().any(|line| line == "TracerPid:\t0");
    tasks.flatten().all(|task| !is_free(&task.path()))
}

impl Tracing {
    /// Ends counting. Returns what each process has called, in their order.
    ///
    /// # Errors
    /// A tracer left no summary.
    pub fn end(mut self) -> io::Result<Vec<Calls>> {
        let tracers = self.tracers.iter_mut();
        tracers
            .map(|tracer| {
                tracer.let_go();
                Ok(parse(&fs::read_to_string(&tracer.counts)?))
            })
            .collect()
    }
}

impl Tracer {
    /// Asked, it leaves its process as it was, and writes its summary.
    fn let_go(&mut self) {
        // It may have ended with its process.
        let _ = kill_process(Pid::from_child(&self.child), Signal::INT);
        let _ = self.child.wait();
    }
}

impl Drop for Tracer {
    fn drop(&mut self) {
        if let Ok(None) = self.child.try_wait() {
            self.let_go();
        }
    }
}

/// All calls and the syncs in a summary of strace's.
fn parse(summary: &str) -> Calls {
    let mut calls = Calls::default();
    for line in summary.lines() {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [_, _, _, count, .., name] = fields[..] else { continue };
        let (Ok(count), false) = (count.parse::<u64>(), name == "total") else { continue };
        calls.all += count;
        if ["fsync", "fdatasync", "msync", "sync_file_range"].contains(&name) {
            calls.syncs += count;
        }
    }
    calls
}

#[cfg(test)]
mod tests {
    use super::{Calls, parse};

    #[test]
    fn a_summary_is_read_whether_calls_failed_or_not() {
        let summary = "\
% time     seconds  usecs/call     calls    errors syscall
------ ----------- ----------- --------- --------- ----------------
 80.10    0.030000           3      1000           fdatasync
 15.00    0.010000           3       200        17 recvfrom
  4.90    0.000001           1         5           msync
------ ----------- ----------- --------- --------- ----------------
100.00    0.040001           3      1205        17 total
";
        assert_eq!(parse(summary), Calls { all: 1205, syncs: 1005 });
    }
}
