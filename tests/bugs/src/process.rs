//! Processes whose CPU time, memory and output are limited.

use std::fs::{self, File};
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::Signal;

use super::process_tree;

/// Between two looks at a process.
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// A process that sleeps for so long, and spends nothing, waits for something that never comes. One
/// that a busy machine does not let run is not asleep.
const PATIENCE: Duration = Duration::from_secs(30);

/// The limit for each of standard output and standard error, which the runner reads into memory.
const OUTPUT_MIB_MAX: u64 = 64;

/// The resources that a process may use.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// Without this limit the process may also sleep for any time, as cargo does during a build.
    pub(super) cpu_seconds: Option<f64>,
    /// The resident memory of the process and all its descendants.
    pub(super) memory_mib: u64,
}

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

/// Runs a command within `limits`. Its output goes through files in `scratch`, so that no pipe
/// fills up.
///
/// Exceeding the limit on memory or output is an error and not an [`End`], so that no caller can
/// count it as the detection of a bug.
pub(super) fn run(
    command: &mut Command,
    scratch: &Path,
    limits: Limits,
) -> io::Result<ProcessExit> {
    let (output, errors) = (scratch.join("output"), scratch.join("errors"));
    let files = [File::create(&output)?, File::create(&errors)?];
    command.stdin(Stdio::null()).stdout(files[0].try_clone()?).stderr(files[1].try_clone()?);
    #[cfg(target_os = "linux")]
    process_tree::kill_with_this_thread(command);
    let mut child = command.spawn()?;
    let result = wait(&mut child, &files, limits);
    if child.try_wait()?.is_none() {
        process_tree::kill(child.id());
        child.wait()?;
    }
    let (end, cpu_seconds) = result?;
    let read = |path| fs::read(path).map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    let exit = ProcessExit { end, output: read(&output)?, errors: read(&errors)?, cpu_seconds };
    if is_out_of_memory(&exit) {
        return Err(no_detection("ran out of memory or got SIGKILL"));
    }
    Ok(exit)
}

/// Returns whether the kernel has killed the process, or has refused an allocation.
fn is_out_of_memory(exit: &ProcessExit) -> bool {
    let End::ByItself(status) = exit.end else { return false };
    let got = |signal: Signal| status.signal() == Some(signal.as_raw());
    got(Signal::KILL) || got(Signal::ABORT) && exit.errors.contains("memory allocation of")
}

/// Waits until a process exits or reaches a limit. Also returns its CPU time, with its children's.
fn wait(child: &mut Child, outputs: &[File], limits: Limits) -> io::Result<(End, f64)> {
    let (mut awake, mut spent_then) = (Instant::now(), 0.0);
    loop {
        // The CPU time of a process can be read only until its parent has waited for it.
        let Look { state, cpu_seconds } = look(child.id())?;
        check_size("memory", process_tree::resident_bytes(child.id()), limits.memory_mib)?;
        for output in outputs {
            check_size("output", output.metadata()?.len(), OUTPUT_MIB_MAX)?;
        }
        if state == State::Ended {
            return Ok((End::ByItself(child.wait()?), cpu_seconds));
        }
        if state == State::Awake || cpu_seconds > spent_then {
            (awake, spent_then) = (Instant::now(), cpu_seconds);
        }
        match limits.cpu_seconds {
            Some(_) if awake.elapsed() > PATIENCE => return Ok((End::StoodStill, cpu_seconds)),
            Some(limit) if cpu_seconds > limit => return Ok((End::SpentAll, cpu_seconds)),
            _ => thread::sleep(LOOK_EVERY),
        }
    }
}

fn check_size(resource: &str, bytes: u64, limit_mib: u64) -> io::Result<()> {
    if bytes >> 20 < limit_mib {
        return Ok(());
    }
    Err(no_detection(&format!("killed at the {resource} limit of {limit_mib} MiB")))
}

fn no_detection(cause: &str) -> io::Error {
    let hint = "hint: see \"Limits\" in tests/bugs/README.md";
    io::Error::other(format!("{cause}, which is not a detection\n{hint}"))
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

    fn limits(cpu_seconds: f64) -> Limits {
        Limits { cpu_seconds: Some(cpu_seconds), memory_mib: 64 }
    }

    #[test]
    fn a_descendant_that_exceeds_the_memory_limit_is_killed_and_reported() {
        let scratch = tempfile::tempdir().unwrap();
        let mut command = Command::new("sh");
        // `dd` keeps its buffer, because `sleep` does not read from the pipe.
        command.args(["-c", "sh -c 'echo $$ >&2; exec dd if=/dev/zero bs=128M' | sleep 600"]);
        let error = run(&mut command, scratch.path(), limits(60.0)).unwrap_err();
        assert!(error.to_string().contains("memory limit of 64 MiB"), "{error}");
        let errors = fs::read_to_string(scratch.path().join("errors")).unwrap();
        let descendant = errors.lines().next().unwrap().parse().unwrap();
        let deadline = Instant::now() + PATIENCE;
        while look(descendant).is_ok_and(|look| look.state != State::Ended) {
            assert!(Instant::now() < deadline, "the descendant is still running");
            thread::sleep(LOOK_EVERY);
        }
    }

    #[test]
    fn running_out_of_memory_below_the_limit_is_an_error() {
        let scratch = tempfile::tempdir().unwrap();
        let refused = "ulimit -c 0; echo memory allocation of 9 bytes failed >&2; kill -ABRT $$";
        for script in ["kill -KILL $$", refused] {
            let result = run(Command::new("sh").args(["-c", script]), scratch.path(), limits(60.0));
            assert!(result.unwrap_err().to_string().contains("out of memory"), "{script}");
        }
    }

    #[test]
    fn too_much_output_is_an_error() {
        let scratch = tempfile::tempdir().unwrap();
        let mut command = Command::new("head");
        command.args(["-c", "65M", "/dev/zero"]);
        let error = run(&mut command, scratch.path(), limits(60.0)).err().unwrap();
        assert!(error.to_string().contains("output limit of 64 MiB"), "{error}");
    }

    #[test]
    fn a_process_that_spends_too_much_is_ended_and_what_it_said_is_kept() {
        let scratch = tempfile::tempdir().unwrap();
        let mut spender = Command::new("sh");
        spender.args(["-c", "echo here; while :; do :; done"]);
        let ended = run(&mut spender, scratch.path(), limits(0.3)).unwrap();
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
        let ended = run(&mut quick, scratch.path(), limits(5.0)).unwrap();
        assert!(matches!(ended.end, End::ByItself(status) if status.code() == Some(3)));
        assert_eq!(ended.errors, "no\n");
    }

    #[test]
    fn what_a_process_and_its_children_have_spent_is_known_when_it_has_ended() {
        let scratch = tempfile::tempdir().unwrap();
        let count = "i=0; while [ $i -lt 300000 ]; do i=$((i + 1)); done";
        let mut spender = Command::new("sh");
        spender.args(["-c", &format!("{count}; (sh -c '{count}'); exit 0")]);
        let ended = run(&mut spender, scratch.path(), limits(60.0)).unwrap();
        assert!(matches!(ended.end, End::ByItself(status) if status.success()));
        assert!(ended.cpu_seconds > 0.05, "{ended:?}");
    }
}
