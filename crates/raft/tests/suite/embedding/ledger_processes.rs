//! Runs the ledger example as three processes, and kills them with SIGKILL. Each process is this
//! test program, because Cargo does not build examples for a single test target.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::ops::Range;
use std::os::unix::process::parent_id;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

const TEST: &str =
    "embedding::ledger_processes::the_ledger_keeps_acknowledged_transactions_after_kill_9";
/// In a child process, the example's arguments, one per line.
const ARGUMENTS: &str = "LEDGER_ARGUMENTS";
const TIMEOUT: Duration = Duration::from_secs(120);

struct Process {
    child: Child,
    responses: Receiver<String>,
    events: Receiver<String>,
}

fn lines(output: impl Read + Send + 'static) -> Receiver<String> {
    let (sender, receiver) = channel();
    let mut lines = BufReader::new(output).lines().map_while(Result::ok);
    std::thread::spawn(move || lines.try_for_each(|line| sender.send(line)));
    receiver
}

impl Process {
    fn start(directory: &Path, number: usize) -> Process {
        let [_, x, y, z] = std::process::id().to_be_bytes();
        let servers = (0..3).map(|n| format!("s{n}=127.{}.{y}.{z}:{}", x | 128, 17_000 + n));
        let data = directory.join(number.to_string()).display().to_string();
        let arguments: Vec<_> = [format!("s{number}"), data].into_iter().chain(servers).collect();
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args([TEST, "--exact", "--nocapture", "--quiet"])
            .env(ARGUMENTS, arguments.join("\n"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let responses = lines(child.stdout.take().unwrap());
        let events = lines(child.stderr.take().unwrap());
        Process { child, responses, events }
    }

    fn send(&mut self, request: &str) {
        writeln!(self.child.stdin.as_mut().unwrap(), "{request}").unwrap();
    }

    /// Waits for the response to one of `requests`, and returns both.
    fn receive(&self, requests: &BTreeSet<String>) -> (String, String) {
        loop {
            let line = self.responses.recv_timeout(TIMEOUT);
            assert!(line.is_ok(), "no response: {:#?}", self.events.try_iter().collect::<Vec<_>>());
            match line.unwrap().split_once(": ") {
                Some((request, response)) if requests.contains(request) => {
                    return (request.to_owned(), response.to_owned());
                }
                _ => {}
            }
        }
    }

    fn balance(&mut self, account: &str) -> u32 {
        let (request, deadline) = (format!("balance {account}"), Instant::now() + TIMEOUT);
        loop {
            self.send(&request);
            let (_, response) = self.receive(&[request.clone()].into());
            match response.parse() {
                Ok(balance) => return balance,
                Err(_) => pause(deadline, &response),
            }
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn pause(deadline: Instant, response: &str) {
    assert!(response.starts_with("retry") && Instant::now() < deadline, "{response}");
    std::thread::sleep(Duration::from_millis(20));
}

/// Retries on each running process until all requests succeed. Returns the leader.
fn commit(cluster: &mut [Option<Process>], mut requests: BTreeSet<String>) -> usize {
    let (deadline, mut number) = (Instant::now() + TIMEOUT, 0);
    loop {
        number = (number + 1) % cluster.len();
        let Some(process) = &mut cluster[number] else { continue };
        requests.iter().for_each(|request| process.send(request));
        let mut failure = None;
        for _ in 0..requests.len() {
            match process.receive(&requests) {
                (request, response) if response == "ok" => assert!(requests.remove(&request)),
                (_, response) => failure = Some(response),
            }
        }
        match failure {
            Some(response) => pause(deadline, &response),
            None => return number,
        }
    }
}

/// A child must not outlive a test that is killed.
fn exit_with_parent() {
    let parent = parent_id();
    while parent_id() == parent {
        std::thread::sleep(Duration::from_secs(1));
    }
    std::process::exit(1);
}

/// The first entry of the log, if this event reports a snapshot.
fn log_start(event: String) -> Option<u64> {
    event.split_once("log_from: Index(")?.1.split_once(')')?.0.parse().ok()
}

fn transfers(ids: Range<u32>) -> BTreeSet<String> {
    ids.map(|id| format!("transfer t{id} ana bo 1")).collect()
}

#[test]
fn the_ledger_keeps_acknowledged_transactions_after_kill_9() {
    if let Ok(arguments) = std::env::var(ARGUMENTS) {
        let arguments: Vec<String> = arguments.lines().map(str::to_owned).collect();
        std::thread::spawn(exit_with_parent);
        return crate::embedding::ledger::serve(&arguments).unwrap();
    }
    let directory = tempfile::tempdir().unwrap();
    let start = |number| Some(Process::start(directory.path(), number));
    let mut cluster = [0, 1, 2].map(start);
    let leader = commit(&mut cluster, ["deposit d ana 1000000000".to_owned()].into());

    // The leader is killed with transfers in flight. Their retries must count once.
    let mut process = cluster[leader].take().unwrap();
    transfers(0..200).iter().for_each(|request| process.send(request));
    process.receive(&transfers(0..200));
    drop(process);

    // The other two continue until both have compacted the entries that it lacks.
    let (mut acknowledged, mut log_starts) = (0, [0; 3]);
    let deadline = Instant::now() + TIMEOUT;
    while log_starts.iter().filter(|start| **start > 1000).count() < 2 {
        commit(&mut cluster, transfers(acknowledged..acknowledged + 200));
        acknowledged += 200;
        assert!(Instant::now() < deadline, "the logs start at {log_starts:?}");
        for (number, process) in cluster.iter().enumerate() {
            let events = process.iter().flat_map(|process| process.events.try_iter());
            log_starts[number] = events.filter_map(log_start).last().unwrap_or(log_starts[number]);
        }
    }

    let mut process = start(leader).unwrap();
    assert_eq!(process.balance("bo"), acknowledged);
    let mut events = std::iter::from_fn(|| process.events.recv_timeout(TIMEOUT).ok());
    assert!(events.any(|event| event.starts_with("Received")), "it needs a snapshot");
    cluster[leader] = Some(process);

    cluster.fill_with(|| None);
    let mut cluster = [0, 1, 2].map(start);
    for process in cluster.iter_mut().flatten() {
        assert_eq!(process.balance("bo"), acknowledged);
        assert_eq!(process.balance("ana"), 1_000_000_000 - acknowledged);
    }
}
