//! The job queue in `examples/jobs.rs`, killed with SIGKILL while it works.
//!
//! Cargo does not build examples for `--test`, so the example is a module of this test program,
//! and the test starts that program again as the queue.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::{env, thread};

#[allow(dead_code, reason = "the test calls `execute` instead of `main`")]
#[path = "../../examples/jobs.rs"]
mod example;

const TEST: &str = "jobs::every_acknowledged_job_survives_kill_9";

/// Jobs by number, for each word that the queue prints.
#[derive(Default)]
struct Output {
    queued: BTreeMap<u64, String>,
    done: BTreeMap<u64, String>,
    pending: BTreeMap<u64, String>,
}

/// Runs the queue. With `kill_after`, it gets endless input and is killed after so many jobs.
fn queue(command: &str, directory: &Path, kill_after: Option<usize>) -> Output {
    let mut child = Command::new(env::current_exe().unwrap())
        .args(["--exact", TEST, "--nocapture", "--quiet"])
        .env("JOBS_COMMAND", command)
        .env("JOBS_DIRECTORY", directory)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let (mut input, id) = (child.stdin.take().unwrap(), child.id());
    let feeder = thread::spawn(move || {
        // The jobs are large enough to fill several segments.
        let mut jobs = (0..).take_while(|_| kill_after.is_some());
        jobs.try_for_each(|job| writeln!(input, "{id}-{job}-{}.", "x".repeat(8000)))
    });
    let mut output = Output::default();
    for line in BufReader::new(child.stdout.take().unwrap()).lines() {
        let line = line.unwrap();
        // The kill can cut the last line short.
        let [word, number, job] = line.splitn(3, ' ').collect::<Vec<_>>()[..] else { continue };
        let jobs = match word {
            "queued" if job.ends_with('.') => &mut output.queued,
            "done" if job.ends_with('.') => &mut output.done,
            "pending" => &mut output.pending,
            _ => continue,
        };
        assert_eq!(jobs.insert(number.parse().unwrap(), job.to_owned()), None);
        if Some(output.queued.len()) == kill_after {
            child.kill().unwrap();
        }
    }
    let status = child.wait().unwrap();
    assert_eq!(feeder.join().unwrap().is_err(), kill_after.is_some());
    assert!(if kill_after.is_some() { status.signal() == Some(9) } else { status.success() });
    output
}

#[test]
fn every_acknowledged_job_survives_kill_9() {
    if let (Ok(command), Ok(directory)) = (env::var("JOBS_COMMAND"), env::var("JOBS_DIRECTORY")) {
        return example::execute(&command, Path::new(&directory)).unwrap();
    }
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("queue");
    let mut all = Output::default();
    for (command, count) in [("add", 1), ("run", 150), ("add", 200), ("run", 40)] {
        let Output { queued, done, .. } = queue(command, &path, Some(count));
        assert!(queued.len() >= count);
        for (number, job) in queued {
            assert_eq!(all.queued.insert(number, job), None, "number {number} was used twice");
        }
        all.done.extend(done);
        all.pending = queue("list", &path, None).pending;
        for (number, job) in &all.queued {
            let found = all.pending.get(number).or(all.done.get(number));
            assert!(found == Some(job), "job {number} is neither pending nor done");
        }
    }
    assert!(queue("run", &path, None).done == all.pending, "the pending jobs are done");
    assert!(queue("list", &path, None).pending.is_empty());
}
