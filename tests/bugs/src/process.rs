//! Processes whose processor time is counted and limited.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::thread;
use std::time::{Duration, Instant};

/// Between two looks at a process.
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// A process that sleeps for so long, and spends nothing, waits for something that never comes. One
/// that a busy machine does not let run is not asleep.
const PATIENCE: Duration = Duration::from_secs(30);

/// Why a process ran no longer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    ByItself(ExitStatus),
    /// It was ended for having spent all that it may.
    SpentAll,
    /// It was ended for standing still.
    StoodStill,
}

/// How a process ended.
#[derive(Debug)]
pub(super) struct ProcessExit {
    pub(super) end: End,
    pub(super) output: String,
    pub(super) errors: String,
    pub(super) cpu_seconds: f64,
}

/// Runs a command for so many seconds of processor time at most. What it prints goes through files
/// in `scratch`, so that no pipe fills up.
pub(super) fn run(command: &mut Command, scratch: &Path, limit: f64) -> io::Result<ProcessExit> {
    let (output, errors) = (scratch.join("output"), scratch.join("errors"));
    let mut child = command
        .stdin(Stdio::null())
        .stdout(File::create(&output)?)
        .stderr(File::create(&errors)?)
        .spawn()?;
    let (end, cpu_seconds) = wait(&mut child, limit)?;
    let read = |path| fs::read(path).map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    Ok(ProcessExit { end, output: read(&output)?, errors: read(&errors)?, cpu_seconds })
}

/// Waits until a process ends, or ends it; says what it has spent, with its children.
fn wait(child: &mut Child, limit: f64) -> io::Result<(End, f64)> {
    let (mut awake, mut spent_then) = (Instant::now(), 0.0);
    loop {
        // What a process has spent can be read until somebody has waited for it.
        let Look { state, cpu_seconds } = look(child.id())?;
        if state == State::Ended {
            return Ok((End::ByItself(child.wait()?), cpu_seconds));
        }
        if state == State::Awake || cpu_seconds > spent_then {
            (awake, spent_then) = (Instant::now(), cpu_seconds);
        }
        let end = match awake.elapsed() > PATIENCE {
            true => End::StoodStill,
            false if cpu_seconds > limit => End::SpentAll,
            false => {
                thread::sleep(LOOK_EVERY);
                continue;
            }
        };
        child.kill()?;
        child.wait()?;
        return Ok((end, cpu_seconds));
    }
}

/// What a process does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Awake,
    /// All its threads sleep.
    Asleep,
    /// It has ended, and nobody has waited for it yet.
    Ended,
}

/// A process at one moment.
#[derive(Clone, Copy, Debug)]
struct Look {
    state: State,
    cpu_seconds: f64,
}

/// Fields of a process's line in `/proc`, counted from the one behind its name.
fn stat(process: &str) -> io::Result<Vec<String>> {
    let line = fs::read_to_string(format!("/proc/{process}/stat"))?;
    let behind_name = line.rsplit_once(')').map_or("", |(_, rest)| rest);
    Ok(behind_name.split_whitespace().map(str::to_string).collect())
}

fn seconds(fields: &[String]) -> f64 {
    let ticks: f64 = fields.iter().filter_map(|field| field.parse::<f64>().ok()).sum();
    ticks / rustix::param::clock_ticks_per_second() as f64
}

fn look(process: u32) -> io::Result<Look> {
    let fields = stat(&process.to_string())?;
    let cpu_seconds = seconds(fields.get(11..15).unwrap_or_default());
    let sleeps = |thread: fs::DirEntry| {
        let thread = thread.file_name().into_string().unwrap_or_default();
        // One that has just ended keeps nobody awake.
        stat(&format!("{process}/task/{thread}")).is_ok_and(|fields| fields[0] == "S")
    };
    let state = match fields.first().is_some_and(|state| state == "Z") {
        true => State::Ended,
        false if fs::read_dir(format!("/proc/{process}/task"))?.flatten().all(sleeps) => {
            State::Asleep
        }
        false => State::Awake,
    };
    Ok(Look { state, cpu_seconds })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_that_spends_too_much_is_ended_and_what_it_said_is_kept() {
        let scratch = tempfile::tempdir().unwrap();
        let mut spender = Command::new("sh");
        spender.args(["-c", "echo here; while :; do :; done"]);
        let ended = run(&mut spender, scratch.path(), 0.3).unwrap();
        assert_eq!(ended.end, End::SpentAll, "it never ends by itself");
        assert_eq!(ended.output, "here\n");
        assert!(ended.cpu_seconds >= 0.25, "{ended:?}");
    }

    #[test]
    fn a_process_sleeps_when_all_its_threads_do() {
        let mut sleeper = Command::new("sleep").arg("60").spawn().unwrap();
        let mut spender = Command::new("sh").args(["-c", "while :; do :; done"]).spawn().unwrap();
        while look(sleeper.id()).unwrap().state != State::Asleep {}
        while look(spender.id()).unwrap().cpu_seconds == 0.0 {}
        assert_eq!(look(spender.id()).unwrap().state, State::Awake);
        for child in [&mut sleeper, &mut spender] {
            child.kill().unwrap();
            child.wait().unwrap();
        }
    }

    #[test]
    fn a_process_that_ends_says_how() {
        let scratch = tempfile::tempdir().unwrap();
        let mut quick = Command::new("sh");
        quick.args(["-c", "echo no >&2; exit 3"]);
        let ended = run(&mut quick, scratch.path(), 5.0).unwrap();
        assert!(matches!(ended.end, End::ByItself(status) if status.code() == Some(3)));
        assert_eq!(ended.errors, "no\n");
    }

    #[test]
    fn what_a_process_and_its_children_have_spent_is_known_when_it_has_ended() {
        let scratch = tempfile::tempdir().unwrap();
        let count = "i=0; while [ $i -lt 300000 ]; do i=$((i + 1)); done";
        let mut spender = Command::new("sh");
        spender.args(["-c", &format!("{count}; (sh -c '{count}'); exit 0")]);
        let ended = run(&mut spender, scratch.path(), 60.0).unwrap();
        assert!(matches!(ended.end, End::ByItself(status) if status.success()));
        assert!(ended.cpu_seconds > 0.05, "{ended:?}");
    }
}
