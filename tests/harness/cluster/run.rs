//! One run of `kvctl` from beginning to end, with a bound on how long it may take.

use std::ffi::OsStr;
use std::io::{Read, Write};
use std::process::{Child, Command, Stdio};
use std::sync::{Once, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;
use tokio::signal::unix::{SignalKind, signal};

/// No command that is run by a suite takes longer than this.
pub(super) const RUN_LIMIT: Duration = Duration::from_secs(60);

/// How a run ended.
#[derive(Clone, Debug)]
pub struct Run {
    /// The exit code; `None` if a signal ended it.
    pub code: Option<i32>,
    /// Standard output, as text.
    pub stdout: String,
    /// Standard error, as text.
    pub stderr: String,
}

impl Run {
    /// The same run, if it ended with this code.
    ///
    /// # Panics
    /// If it ended with another one; the message has all that it printed.
    #[track_caller]
    pub fn expect_code(self, code: i32) -> Run {
        assert_eq!(self.code, Some(code), "stdout:\n{}\nstderr:\n{}", self.stdout, self.stderr);
        self
    }

    /// The same, if it has also said these words on stderr.
    ///
    /// # Panics
    /// If it has not.
    #[track_caller]
    pub fn expect_text(self, code: i32, words: &str) -> Run {
        assert!(self.stderr.contains(words), "`{words}` is not in:\n{}", self.stderr);
        self.expect_code(code)
    }

    /// Checks that it has succeeded, and has printed these words on standard output.
    #[track_caller]
    pub fn expect_output(self, words: &str) -> Run {
        let run = self.expect_code(0);
        assert!(run.stdout.contains(words), "`{words}` is not in:\n{}", run.stdout);
        run
    }

    /// Its standard output, parsed.
    ///
    /// # Panics
    /// If that is not JSON.
    #[track_caller]
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.stdout)
            .unwrap_or_else(|error| panic!("stdout is not JSON ({error}):\n{}", self.stdout))
    }
}

/// Runs a command that retries until its timeout, and expects it to fail with `code`.
///
/// The last response is due shortly before the timeout, however long that is. If it is late, the
/// command reports a timeout or an unknown outcome instead, and is run again.
///
/// # Panics
/// If the command ends in any other way, or never with `code`.
#[track_caller]
pub fn expect_refusal(code: i32, mut command: impl FnMut() -> Run) -> Run {
    let start = Instant::now();
    loop {
        let run = command();
        let may_be_late = run.code != Some(code) && matches!(run.code, Some(3 | 7 | 8 | 124));
        if !may_be_late || start.elapsed() > RUN_LIMIT {
            return run.expect_code(code);
        }
    }
}

/// A command that knows nothing of the machine's configuration, nor of how the tests were started.
/// Only `KVCTL_IO_THREADS` is passed on, so that every suite can run in both modes.
pub fn clean_command(program: &str) -> Command {
    static SIGNALS: Once = Once::new();
    SIGNALS.call_once(pass_on_no_ignored_signal);
    // If a test sets `PATH` for a bare name, std copies this whole process with `fork`, which takes
    // far longer than `posix_spawn`.
    let is_shell = matches!(program, "sh" | "bash");
    let mut command =
        Command::new(if is_shell { format!("/bin/{program}") } else { program.into() });
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("KVCTL_") && name != "KVCTL_IO_THREADS" {
            command.env_remove(name);
        }
    }
    command
}

/// Tests that run in the background of a script, or behind `nohup`, have signals ignored, and would
/// have every command ignore them too. What a process handles, its children do not inherit.
fn pass_on_no_ignored_signal() {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = ignored.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    let kinds = [SignalKind::hangup(), SignalKind::interrupt(), SignalKind::terminate()];
    let is_ignored = |kind: &SignalKind| {
        ignored.is_some_and(|mask| (mask >> (kind.as_raw_value() - 1)) & 1 == 1)
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.expect("a runtime can be made");
    let entered = runtime.enter();
    for kind in kinds.into_iter().filter(is_ignored) {
        // The handler stays when what it was made for is gone.
        let _ = signal(kind).expect("a handler can be set");
    }
    drop(entered);
    // An async test may not wait for the end of a runtime.
    runtime.shutdown_background();
}

/// Runs a command with this input and waits for its end.
///
/// # Panics
/// If it does not end in time; it is killed first.
pub fn run<A: AsRef<OsStr>>(mut command: Command, arguments: &[A], input: &[u8]) -> Run {
    command.args(arguments);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("kvctl can be started");
    let writer = feed(&mut child, input.to_vec());
    let stdout = collect(child.stdout.take().expect("stdout is piped"));
    let stderr = collect(child.stderr.take().expect("stderr is piped"));
    // Both streams end when the process does, so the wait below does not block.
    let outputs = stdout
        .recv_timeout(RUN_LIMIT)
        .and_then(|out| stderr.recv_timeout(RUN_LIMIT).map(|err| (out, err)));
    let Ok((stdout, stderr)) = outputs else {
        let _ = child.kill();
        let _ = child.wait();
        panic!("{command:?} did not end within {RUN_LIMIT:?}");
    };
    let status = child.wait().expect("kvctl can be waited for");
    writer.join().expect("the writer of the input does not panic");
    Run { code: status.code(), stdout, stderr }
}

fn feed(child: &mut Child, input: Vec<u8>) -> thread::JoinHandle<()> {
    let mut stdin = child.stdin.take().expect("stdin is piped");
    thread::spawn(move || {
        // A command that needs no input may end before it has read any.
        let _ = stdin.write_all(&input);
    })
}

/// Reads a stream to its end on a thread of its own.
pub(super) fn collect(mut stream: impl Read + Send + 'static) -> mpsc::Receiver<String> {
    let (done, collected) = mpsc::channel();
    thread::spawn(move || {
        let mut bytes = Vec::new();
        let _ = stream.read_to_end(&mut bytes);
        let _ = done.send(String::from_utf8_lossy(&bytes).into_owned());
    });
    collected
}
