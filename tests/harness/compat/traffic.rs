//! Clients that go on while servers are exchanged under them. Each runs a program of its own
//! version for every request, as a script does, and notes what it was told.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use super::history::{Ask, History, Told};
use crate::cluster::{clean_command, eventually, run};

/// Keys that are in use at the same time.
const KEYS: u64 = 4;
/// Operations of one client before it goes on to other keys, so that no history grows too long.
const OPERATIONS_BY_KEYS: u64 = 200;
/// No request takes longer, whatever happens to the servers.
pub(super) const PATIENCE: &str = "30s";
/// How long a client may go without a response.
const LIMIT: Duration = Duration::from_secs(120);
/// The pause after each operation, which leaves CPU time to the servers.
pub(super) const PAUSE: Duration = Duration::from_millis(100);

/// A client, and what it has seen.
struct Client {
    name: String,
    program: PathBuf,
    config: PathBuf,
    begun: Instant,
    chance: u64,
    history: History,
    longest: Duration,
}

/// Clients of several versions.
#[derive(Debug)]
pub struct Traffic {
    stop: Arc<AtomicBool>,
    answered: Vec<Arc<AtomicU64>>,
    threads: Vec<JoinHandle<(History, Duration)>>,
}

impl Traffic {
    /// Starts a client for each of these programs, which finds the servers by a configuration.
    pub fn start(programs: &[&Path], config: &Path) -> Traffic {
        let (stop, begun) = (Arc::new(AtomicBool::new(false)), Instant::now());
        let mut traffic = Traffic { stop, answered: Vec::new(), threads: Vec::new() };
        for (number, program) in (1..).zip(programs) {
            let mut client = Client {
                name: format!("c{number}"),
                program: program.to_path_buf(),
                config: config.to_owned(),
                begun,
                chance: number,
                history: History::default(),
                longest: Duration::ZERO,
            };
            let (stop, answered) = (Arc::clone(&traffic.stop), Arc::new(AtomicU64::new(0)));
            traffic.answered.push(Arc::clone(&answered));
            traffic.threads.push(thread::spawn(move || {
                for number in 0.. {
                    if stop.load(Ordering::Relaxed) {
                        break;
                    }
                    if client.operate(number) {
                        answered.fetch_add(1, Ordering::Relaxed);
                    }
                    thread::sleep(PAUSE);
                }
                (client.history, client.longest)
            }));
        }
        traffic
    }

    /// Waits until every client was answered so many times more.
    ///
    /// # Panics
    /// If one of them is not, or has panicked.
    pub fn wait_for(&self, answers: u64) {
        let counts = || self.answered.iter().map(|count| count.load(Ordering::Relaxed));
        let before: Vec<u64> = counts().collect();
        // The limit applies to each response, so that a slow machine only takes longer.
        for more in 1..=answers {
            eventually("every client to be answered", LIMIT, || {
                assert!(!self.threads.iter().any(JoinHandle::is_finished), "a client has panicked");
                counts().zip(&before).all(|(count, before)| count >= before + more).then_some(())
            });
        }
    }

    /// Ends all clients. Gives what they saw, and the longest time that one waited for an answer.
    ///
    /// # Panics
    /// If a client was told something that no server may say.
    pub fn stop(self) -> (History, Duration) {
        self.stop.store(true, Ordering::Relaxed);
        let (mut history, mut longest) = (History::default(), Duration::ZERO);
        for thread in self.threads {
            let (seen, waited) = thread.join().expect("a client was told what it can understand");
            history.extend(seen);
            longest = longest.max(waited);
        }
        (history, longest)
    }
}

impl Client {
    /// Asks for something, and returns whether it was answered.
    fn operate(&mut self, number: u64) -> bool {
        let key = format!("upgrade/{}/{}", number / OPERATIONS_BY_KEYS, self.draw(KEYS));
        let value = format!("{}-{number}", self.name);
        let ask = match self.draw(10) {
            0..4 => Ask::Get,
            4..8 => Ask::Set(value),
            8 => Ask::Delete,
            _ => match self.ask(&key, Ask::Get) {
                Some(Told::Value(Some(old))) => Ask::Swap(old, value),
                _ => Ask::Set(value),
            },
        };
        self.ask(&key, ask).is_some()
    }

    fn ask(&mut self, key: &str, ask: Ask) -> Option<Told> {
        let arguments = match &ask {
            Ask::Get => vec!["get", key],
            Ask::Set(value) => vec!["set", key, value],
            Ask::Swap(from, to) => vec!["cas", key, from, to],
            Ask::Delete => vec!["del", key],
        };
        let options = ["--timeout", PATIENCE, "-o", "value"];
        let mut command = clean_command(&self.program.to_string_lossy());
        command.env("KVCTL_CONFIG", &self.config);
        let called = self.begun.elapsed();
        let run = run(command, &[&arguments, &options[..]].concat(), b"");
        let ended = self.begun.elapsed();
        self.longest = self.longest.max(ended - called);
        let told = match (run.code, &ask) {
            (Some(0), Ask::Get) => Some(Told::Value(Some(run.stdout.trim_end().to_owned()))),
            (Some(4), Ask::Get) => Some(Told::Value(None)),
            (Some(0), _) => Some(Told::Done),
            (Some(4), Ask::Delete) | (Some(5), Ask::Swap(..)) => Some(Told::Failed),
            // Nothing happened: refused, no leader, no server, or a read that was not answered.
            (Some(3 | 6 | 7 | 124), _) => return None,
            (Some(8), _) => None,
            _ => panic!("{arguments:?} ended with {:?}: {}", run.code, run.stderr),
        };
        let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        self.history.add(key, ask, micros(called), micros(ended), told.clone());
        told
    }

    /// A number below `end`, another one each time.
    fn draw(&mut self, end: u64) -> u64 {
        self.chance =
            self.chance.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
        (self.chance >> 33) % end
    }
}
