//! The events of a demo's servers. They are printed as they happen, above the prompt on a terminal
//! and on stderr otherwise, and the latest ones are kept for the page.

use std::collections::VecDeque;
use std::io::{BufRead, BufReader, Read, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread;

use kvstore::clock;
use serde_json::{Value, json};
use tokio::sync::watch;

use super::lessons::Lessons;
use super::network::Faults;
use super::process::AUTH_EVENT;
use crate::output::wrap;
use crate::shell::PrintAbove;

/// The most events that are kept.
const EVENTS_MAX: usize = 200;

/// The most events that wait for the terminal. Further ones are not printed.
const UNPRINTED_MAX: usize = 1000;

/// The width of an explanation, which is indented like the text of an event.
const EXPLANATION_COLUMNS: usize = 68;

/// Events for operators that say nothing about Raft, or that slow motion and stopped clocks cause.
const HIDDEN: [&str; 8] = [
    "disk-mode",
    "feature-level",
    "follower-back",
    "follower-silent",
    "http",
    "listening",
    "slow-request",
    "waiting",
];

/// Clones share their state.
#[derive(Clone)]
pub(super) struct Timeline(Arc<Shared>);

struct Shared {
    /// When the demo began, in milliseconds of Unix time.
    begun_ms: u64,
    faults: watch::Receiver<Faults>,
    /// The queue of the thread that prints above the prompt.
    above: OnceLock<SyncSender<String>>,
    events: Mutex<VecDeque<Value>>,
    /// `None` during the first election, which is over before the user looks.
    lessons: Mutex<Option<Lessons>>,
    has_seen_auth: AtomicBool,
}

impl Timeline {
    pub(super) fn new(faults: watch::Receiver<Faults>) -> Timeline {
        Timeline(Arc::new(Shared {
            begun_ms: now_ms(),
            faults,
            above: OnceLock::new(),
            events: Mutex::default(),
            lessons: Mutex::default(),
            has_seen_auth: AtomicBool::new(false),
        }))
    }

    /// The line editor blocks its printer during a completion or a search, so a thread calls it.
    pub(super) fn print_above(&self, above: PrintAbove) {
        let (queue, texts) = sync_channel(UNPRINTED_MAX);
        thread::spawn(move || texts.into_iter().for_each(above));
        self.0.above.get_or_init(|| queue);
    }

    pub(super) fn begin_lessons(&self) {
        *lock(&self.0.lessons) = Some(Lessons::default());
    }

    /// Whether auth has ever been enabled in this cluster.
    pub(super) fn has_seen_auth(&self) -> bool {
        self.0.has_seen_auth.load(Ordering::Relaxed)
    }

    /// The latest events, oldest first.
    pub(super) fn events(&self) -> Vec<Value> {
        let mut events: Vec<Value> = lock(&self.0.events).iter().cloned().collect();
        events.sort_by_key(time_of);
        events
    }

    /// Records what the user has done.
    pub(super) fn add_experiment(&self, text: &str) {
        self.keep(json!({ "time_ms": now_ms(), "event": "experiment", "text": text }));
    }

    /// Prints a line of the demo itself among the events.
    pub(super) fn announce(&self, label: &str, text: &str) {
        self.print(&format!("{} -- {label:<11} {text}\n", self.stamp(now_ms())));
    }

    /// Reads the log of a server until its process ends.
    pub(super) fn follow(&self, id: &str, log: impl Read + Send + 'static) {
        let (timeline, id) = (self.clone(), id.to_owned());
        thread::spawn(move || {
            let lines = BufReader::new(log).lines().map_while(Result::ok);
            lines.for_each(|line| timeline.on_line(&id, &line));
        });
    }

    fn on_line(&self, id: &str, line: &str) {
        let event: Value = serde_json::from_str(line).unwrap_or_default();
        let text = |name| event.get(name).and_then(Value::as_str);
        let (Some(name), Some(story)) = (text("event"), text("story")) else {
            // Such as the error that ends the server.
            return self.print(&format!("{id} {line}\n"));
        };
        if name == AUTH_EVENT {
            return self.0.has_seen_auth.store(true, Ordering::Relaxed);
        }
        // A server in a minority repeats its pre-vote for as long as the experiment lasts.
        if HIDDEN.contains(&name) || event.get("repeated").is_some() {
            return;
        }
        let time_ms = time_of(&event);
        let mut output = format!("{} {id} {story}\n", self.stamp(time_ms));
        let faults = self.0.faults.borrow().clone();
        let lesson = lock(&self.0.lessons).as_mut().and_then(|it| it.after(id, &event, &faults));
        self.keep(event);
        if let Some(text) = lesson {
            let lines = wrap(&text, EXPLANATION_COLUMNS).into_iter();
            output.extend(lines.map(|line| format!("{:>10} {line}\n", "|")));
            self.keep(json!({ "time_ms": time_ms, "event": "explanation", "text": text }));
        }
        self.print(&output);
    }

    /// The seconds since the demo began. The system's clock may have been set back.
    fn stamp(&self, time_ms: u64) -> String {
        let since_ms = time_ms.saturating_sub(self.0.begun_ms);
        format!("{:>4}.{:03}", since_ms / 1000, since_ms % 1000)
    }

    fn keep(&self, event: Value) {
        let mut events = lock(&self.0.events);
        if events.len() == EVENTS_MAX {
            events.pop_front();
        }
        events.push_back(event);
    }

    fn print(&self, text: &str) {
        match self.0.above.get() {
            Some(queue) => drop(queue.try_send(text.to_owned())),
            // If stderr is gone, the user cannot be told.
            None => drop(anstream::stderr().write_all(text.as_bytes())),
        }
    }
}

fn time_of(event: &Value) -> u64 {
    event.get("time_ms").and_then(Value::as_u64).unwrap_or_default()
}

pub(super) fn now_ms() -> u64 {
    u64::try_from(clock::unix_time().as_millis()).unwrap_or_default()
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
