//! The path of every record: the logger summarizes repetitions, and passes the result to its sink
//! and to the subscribers.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::broadcast;
use tokio::time::sleep;

use super::recent::RecentEvents;
use super::redacted::RedactedEvents;
use super::repeats::Repeats;
use crate::clock;
use crate::event::feed::LogFeed;
use crate::event::record::Record;
use crate::wire::server_report::RecentEvent;

/// The most records that wait for a subscriber.
const BACKLOG_MAX: usize = 256;

const SUMMARY_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The events before which all summaries are logged. Otherwise a summary of failed pre-votes would
/// follow the election that ended them, and `stopped` would not be the last record.
const ENDS_INTERVALS: [&str; 4] = ["candidate", "follower", "leader", "stopped"];

/// The log of one server. Clones share it, on any thread.
#[derive(Clone)]
pub struct Logger(Arc<Mutex<State>>);

struct State {
    server: String,
    sink: Box<dyn Fn(&Record) + Send>,
    repeats: Repeats,
    recent: RecentEvents,
    redacted: RedactedEvents,
    /// `None` once the server has stopped.
    subscribers: Option<broadcast::Sender<Arc<Record>>>,
}

impl Logger {
    /// Returns a logger for the server with the ID `server`. The event loop calls `sink`, which
    /// therefore must not block. It must not log either.
    pub fn new(server: &str, sink: impl Fn(&Record) + Send + 'static) -> Logger {
        Logger(Arc::new(Mutex::new(State {
            server: server.to_owned(),
            sink: Box::new(sink),
            repeats: Repeats::default(),
            recent: RecentEvents::default(),
            redacted: RedactedEvents::default(),
            subscribers: Some(broadcast::Sender::new(BACKLOG_MAX)),
        })))
    }

    /// Logs a record, or counts it if it repeats a recent one.
    pub fn log(&self, mut record: Record) {
        record.truncate();
        let (mut state, now) = (self.state(), Instant::now());
        if ENDS_INTERVALS.contains(&record.name) {
            let summaries = state.repeats.take_all(now);
            state.publish(summaries);
        }
        let admitted = state.repeats.admit(record, now);
        state.publish(admitted);
    }

    /// Logs each summary when it is due, also if no further record arrives.
    pub(in crate::server) async fn log_summaries(self) {
        loop {
            sleep(SUMMARY_CHECK_INTERVAL).await;
            let mut state = self.state();
            let summaries = state.repeats.take_due(Instant::now());
            state.publish(summaries);
        }
    }

    /// Logs all pending summaries. The next record of each group is then logged at once.
    pub fn end_intervals(&self) {
        let mut state = self.state();
        let summaries = state.repeats.take_all(Instant::now());
        state.publish(summaries);
    }

    /// Logs all remaining summaries, and ends the subscriptions.
    pub(in crate::server) fn close(&self) {
        self.end_intervals();
        self.state().subscribers = None;
    }

    pub(in crate::server) fn feed(&self) -> LogFeed {
        let state = self.state();
        let subscribers = state.subscribers.as_ref().map(broadcast::Sender::downgrade);
        LogFeed { server: state.server.clone(), subscribers }
    }

    /// The recent Raft events, oldest first.
    pub(in crate::server) fn recent_events(&self) -> Vec<RecentEvent> {
        self.state().recent.to_vec()
    }

    /// The JSON lines of the recent events, without texts that may name keys or users.
    pub(in crate::server) fn redacted_events(&self) -> Vec<String> {
        self.state().redacted.to_vec()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn publish(&mut self, records: impl IntoIterator<Item = Record>) {
        for mut record in records {
            (record.time, record.server) = (clock::now(), self.server.clone());
            (self.sink)(&record);
            self.recent.add(&record);
            self.redacted.add(&record);
            if let Some(sender) = self.subscribers.as_ref().filter(|it| it.receiver_count() > 0) {
                // The last subscriber may have left since the check.
                let _ = sender.send(Arc::new(record));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::field::Field;
    use crate::event::record::Level;

    #[tokio::test]
    async fn a_slow_subscriber_learns_how_many_records_it_missed() {
        let logger = Logger::new("s1", |_| {});
        let mut subscription = logger.feed().subscribe();
        (0..BACKLOG_MAX + 7)
            .for_each(|at| logger.log(Record::new(Level::Info, "a", at.to_string())));
        logger.close();
        let dropped = subscription.next().await.unwrap();
        assert!(dropped.fields.contains(&("dropped", Field::Number(7))), "{dropped:?}");
        for at in 7..BACKLOG_MAX + 7 {
            assert_eq!(subscription.next().await.unwrap().message, at.to_string());
        }
        assert!(subscription.next().await.is_none());
    }
}
