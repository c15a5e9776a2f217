//! A client that uses transactions, a lease, a lock and a watch while the servers are upgraded.
//!
//! It increments two keys in one transaction, again and again. Its watch must report each increment
//! exactly once, in order, with both keys at one revision. Its lease must outlive every restart.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use serde_json::Value;

use super::traffic::{PATIENCE, PAUSE};
use crate::cluster::{Background, Cluster, Run, eventually, run, shell_command};

/// How long the watch may lag, and a lease may take to expire.
const LIMIT: Duration = Duration::from_secs(60);

/// The TTL of the lease that is kept alive. A shorter one could expire on a slow machine.
const TTL: Duration = Duration::from_secs(60);

/// Runs one version of `kvctl`. All its keys start with its name.
#[derive(Clone, Debug)]
struct Caller {
    name: &'static str,
    program: String,
    directory: PathBuf,
}

/// How many increments were acknowledged, and how many had an unknown outcome.
#[derive(Debug, Default)]
struct Increments {
    acknowledged: usize,
    unknown: usize,
}

/// The load of one client.
#[derive(Debug)]
pub struct FeatureLoad {
    caller: Caller,
    lease: String,
    granted: Instant,
    keep_alive: Background,
    _watch: Background,
    stop: Arc<AtomicBool>,
    writer: JoinHandle<Increments>,
}

impl FeatureLoad {
    /// Starts a client that runs this program.
    ///
    /// # Panics
    /// If the cluster does not serve it.
    pub fn start(name: &'static str, program: &Path, cluster: &Cluster) -> FeatureLoad {
        let directory = cluster.directory().join(name);
        fs::create_dir(&directory).expect("the directory is writable");
        fs::copy(cluster.config(), directory.join("kv.toml")).expect("the directory is writable");
        let caller = Caller { name, program: program.to_string_lossy().into_owned(), directory };
        let lease = caller.value(&format!("lease grant {}s", TTL.as_secs()));
        let granted = Instant::now();
        caller.value(&format!("set {name}/alive 1 --lease {lease}"));
        let first = caller.run(&format!("txn -o json --text '{}'", caller.set_pair(0)));
        let revision = &first.expect_code(0).json()["revision"];
        let background =
            |line: String| Background::start(&caller.program, &caller.directory, &line);
        let keep_alive = background(format!("kvctl lease keep-alive {lease} >/dev/null"));
        let watch = format!("kvctl watch --prefix {name}/pair/ --rev {revision} -o json >events");
        let watch = background(watch);
        let stop = Arc::new(AtomicBool::new(false));
        let (writing, stopped) = (caller.clone(), Arc::clone(&stop));
        let writer = thread::spawn(move || {
            let mut increments = Increments::default();
            while !stopped.load(Ordering::Relaxed) {
                writing.increment(&mut increments);
                thread::sleep(PAUSE);
            }
            increments
        });
        FeatureLoad { caller, lease, granted, keep_alive, _watch: watch, stop, writer }
    }

    /// Stops the client and checks what it observed.
    ///
    /// # Panics
    /// If an increment or an event was lost or duplicated, or a lease ended at the wrong time.
    pub fn finish(mut self) {
        self.stop.store(true, Ordering::Relaxed);
        let Increments { acknowledged, unknown } = self.writer.join().expect("no writer panics");
        let (caller, name) = (&self.caller, self.caller.name);
        let count: usize = caller.value(&format!("get {name}/pair/a")).parse().expect("a number");
        assert!(
            acknowledged > 0 && (acknowledged..=acknowledged + unknown).contains(&count),
            "{name}: the counter is {count} after {acknowledged} increments and {unknown} unknown"
        );
        caller.check_events(count);

        // The lease shows that it was renewed only once its TTL has passed.
        thread::sleep(TTL.saturating_sub(self.granted.elapsed()));
        let exit = self.keep_alive.child.try_wait().expect("it is a child of this process");
        assert_eq!(exit, None, "{name}: the keep-alive has exited");
        drop(self.keep_alive);
        assert_eq!(caller.value(&format!("get {name}/alive")), "1");
        caller.value(&format!("lease revoke {}", self.lease));
        caller.run(&format!("get {name}/alive")).expect_code(4);
        caller.value(&format!("set {name}/brief 1 --ttl 1s"));
        eventually("a lease to expire", LIMIT, || {
            (caller.run(&format!("get {name}/brief")).code == Some(4)).then_some(())
        });
        eprintln!("{name} client: {count} fenced transactions, all watched; its lease survived");
    }
}

impl Caller {
    fn run(&self, arguments: &str) -> Run {
        let line = format!("KVCTL_TIMEOUT={PATIENCE} exec kvctl {arguments}");
        run(shell_command(&self.program, &self.directory, &line), &[""; 0], b"")
    }

    /// The output of a command that must succeed.
    fn value(&self, arguments: &str) -> String {
        self.run(&format!("{arguments} -o value")).expect_code(0).stdout.trim_end().to_owned()
    }

    fn set_pair(&self, count: usize) -> String {
        format!("set {0}/pair/a {count}; set {0}/pair/b {count}", self.name)
    }

    /// Increments both keys under a lock that the clients of all versions share.
    fn increment(&self, increments: &mut Increments) {
        let key = format!("{}/pair/a", self.name);
        let count: usize = self.value(&format!("get {key}")).parse().expect("a number");
        let txn = format!("if value({key}) = {count} then {}", self.set_pair(count + 1));
        let run = self.run(&format!("lock locks/pair -- kvctl txn --text '{txn}'"));
        match run.code {
            Some(0) => increments.acknowledged += 1,
            // The lock can also be lost after the transaction has run.
            Some(8 | 12) => increments.unknown += 1,
            Some(3 | 5 | 6 | 7 | 124) => {}
            _ => panic!("{}: unexpected result of a transaction: {run:?}", self.name),
        }
    }

    /// Waits until the watch has reported the values from 0 to `count`, and checks its events.
    fn check_events(&self, count: usize) {
        let events: Vec<Value> = eventually("the watch to report every increment", LIMIT, || {
            let text = fs::read_to_string(self.directory.join("events")).ok()?;
            let events = text.lines().map_while(|line| serde_json::from_str(line).ok());
            Some(events.collect::<Vec<Value>>()).filter(|events| events.len() >= 2 * (count + 1))
        });
        for (number, pair) in events.chunks(2).enumerate() {
            for (event, key) in pair.iter().zip(["a", "b"]) {
                assert_eq!(event["key"], format!("{}/pair/{key}", self.name), "{pair:?}");
                assert_eq!(event["value"], number.to_string(), "{pair:?}");
                assert_eq!(event["mod_revision"], pair[0]["mod_revision"], "{pair:?}");
            }
        }
    }
}
