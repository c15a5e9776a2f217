//! The events of a demo. They are printed as they happen, and the latest are kept for the page.
//!
//! All servers log to one pipe, and each logs an event before anything that follows from it leaves
//! the process. The order in the pipe is therefore an order of causes and effects. The demo reads
//! the pipe to its present end before it adds an event or prints a response.

use std::collections::VecDeque;
use std::io::{self, BufRead, BufReader, PipeReader, PipeWriter, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;

use kvstore::clock;
use serde_json::{Value, json};
use tokio::sync::watch;

use super::lessons::Lessons;
use super::network::Faults;
use super::printer::Printer;
use super::process::AUTH_EVENT;
use crate::output::wrap;

/// The most events that are kept.
const EVENTS_MAX: usize = 200;

/// Ends the line that the demo writes to the pipe to find its present end. The servers escape it.
const MARKER: u8 = 0;

/// The width of an explanation, which is indented like the text of an event.
const EXPLANATION_COLUMNS: usize = 68;

/// Events for operators that say nothing about Raft, or that slow motion and stopped clocks cause.
const HIDDEN: [&str; 9] = [
    "disk-mode",
    "feature-level",
    "follower-back",
    "follower-silent",
    "http",
    "listening",
    "peer-unreachable",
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
    pipe: PipeWriter,
    /// One for each marker in the pipe. Dropping it ends the wait for that marker.
    waiters: Mutex<VecDeque<SyncSender<()>>>,
    printer: Printer,
    events: Mutex<VecDeque<Value>>,
    /// `None` during the first election, which is over before the user looks.
    lessons: Mutex<Option<Lessons>>,
    has_seen_auth: AtomicBool,
    /// Whether writes arrive too fast to be narrated.
    is_skipping: AtomicBool,
}

impl Timeline {
    pub(super) fn new(faults: watch::Receiver<Faults>) -> io::Result<Timeline> {
        let (reader, pipe) = io::pipe()?;
        let timeline = Timeline(Arc::new(Shared {
            begun_ms: now_ms(),
            faults,
            pipe,
            waiters: Mutex::default(),
            printer: Printer::start(),
            events: Mutex::default(),
            lessons: Mutex::default(),
            has_seen_auth: AtomicBool::new(false),
            is_skipping: AtomicBool::new(false),
        }));
        let shared = timeline.clone();
        thread::spawn(move || shared.read(reader));
        Ok(timeline)
    }

    /// The standard error of a server.
    pub(super) fn input(&self) -> io::Result<PipeWriter> {
        self.0.pipe.try_clone()
    }

    pub(super) fn printer(&self) -> &Printer {
        &self.0.printer
    }

    /// Waits until all events so far are printed.
    pub(super) fn flush(&self) {
        self.catch_up();
        self.0.printer.flush();
    }

    pub(super) fn begin_lessons(&self) {
        self.catch_up();
        *lock(&self.0.lessons) = Some(Lessons::default());
    }

    /// Whether auth has ever been enabled in this cluster.
    pub(super) fn has_seen_auth(&self) -> bool {
        self.0.has_seen_auth.load(Ordering::Relaxed)
    }

    /// The latest events, oldest first.
    pub(super) fn events(&self) -> Vec<Value> {
        lock(&self.0.events).iter().cloned().collect()
    }

    /// Records what the user does.
    pub(super) fn add_experiment(&self, text: &str) {
        self.catch_up();
        self.keep(json!({ "time_ms": now_ms(), "event": "experiment", "text": text }));
    }

    /// Records that a client of the demo has received the response to a write.
    pub(super) fn add_acknowledgement(&self) {
        self.catch_up();
        if !self.0.is_skipping.load(Ordering::Relaxed) {
            self.keep(json!({ "time_ms": now_ms(), "event": "acknowledged" }));
            self.announce("acknowledged", "to the client");
        }
    }

    /// Prints a line of the demo itself among the events.
    pub(super) fn announce(&self, label: &str, text: &str) {
        self.catch_up();
        self.0.printer.print(format!("{} -- {label:<11} {text}\n", self.stamp(now_ms())));
    }

    /// Waits until the events in the pipe are kept. Their reader waits for nothing else.
    fn catch_up(&self) {
        let (waiter, signal) = sync_channel(1);
        lock(&self.0.waiters).push_back(waiter);
        if (&self.0.pipe).write_all(&[MARKER, b'\n']).is_ok() {
            let _ = signal.recv();
        }
    }

    fn read(&self, pipe: PipeReader) {
        for line in BufReader::new(pipe).split(b'\n').map_while(Result::ok) {
            match line.last() {
                Some(&MARKER) => drop(lock(&self.0.waiters).pop_front()),
                Some(_) => self.on_line(&String::from_utf8_lossy(&line)),
                None => {}
            }
        }
    }

    fn on_line(&self, line: &str) {
        let event: Value = serde_json::from_str(line).unwrap_or_default();
        let text = |name| event.get(name).and_then(Value::as_str);
        let (Some(id), Some(name), Some(story)) = (text("server"), text("event"), text("story"))
        else {
            // Such as the error that ends a server.
            return self.0.printer.print(format!("{line}\n"));
        };
        if matches!(name, "appended" | "skipping") {
            self.0.is_skipping.store(name == "skipping", Ordering::Relaxed);
        }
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
        self.0.printer.print(output);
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
