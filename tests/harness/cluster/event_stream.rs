//! What a server says on stderr: one JSON object for each event, which tests wait for instead of
//! guessing how long something takes.

use std::io::{BufRead, BufReader, Read};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::run::RUN_LIMIT;

/// The lines that one run of a server wrote, as they arrive.
#[derive(Clone, Debug, Default)]
pub struct EventStream {
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    told: Mutex<Told>,
    news: Condvar,
}

#[derive(Debug, Default)]
struct Told {
    lines: Vec<String>,
    ended: bool,
}

impl EventStream {
    /// Follows a stream on a thread of its own until it ends.
    pub fn follow(stream: impl Read + Send + 'static) -> EventStream {
        let story = EventStream::default();
        let shared = Arc::clone(&story.shared);
        thread::spawn(move || {
            for line in BufReader::new(stream).lines().map_while(Result::ok) {
                shared.change(|told| told.lines.push(line));
            }
            shared.change(|told| told.ended = true);
        });
        story
    }

    /// Everything so far.
    pub fn lines(&self) -> Vec<String> {
        self.shared.told.lock().unwrap_or_else(PoisonError::into_inner).lines.clone()
    }

    /// Waits for an event that satisfies `wanted`, told already or still to come.
    ///
    /// # Panics
    /// When the time is over or the stream ends without it.
    pub fn wait_for(&self, what: &str, limit: Duration, wanted: impl Fn(&Value) -> bool) -> Value {
        let start = Instant::now();
        let mut seen = 0;
        let mut told = self.shared.told.lock().unwrap_or_else(PoisonError::into_inner);
        loop {
            let events = told.lines[seen..].iter().filter_map(|l| serde_json::from_str(l).ok());
            if let Some(event) = { events }.find(&wanted) {
                return event;
            }
            seen = told.lines.len();
            let left = limit.saturating_sub(start.elapsed());
            if told.ended || left.is_zero() {
                let lines = told.lines.join("\n");
                drop(told);
                panic!("waited in vain for {what}; this is what was told:\n{lines}");
            }
            let waited = self.shared.news.wait_timeout(told, left);
            told = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    /// Waits until the whole stream has been read. When a process exits, its last lines may still
    /// be in the pipe.
    ///
    /// # Panics
    /// If the stream stays open.
    pub fn wait_for_end(&self) {
        let told = self.shared.told.lock().unwrap_or_else(PoisonError::into_inner);
        let waited = self.shared.news.wait_timeout_while(told, RUN_LIMIT, |told| !told.ended);
        let has_ended = waited.unwrap_or_else(PoisonError::into_inner).0.ended;
        assert!(has_ended, "the stream is still open after {RUN_LIMIT:?}");
    }

    /// Waits for the first event of this name.
    pub fn wait_for_event(&self, name: &str, limit: Duration) -> Value {
        self.wait_for(&format!("the event `{name}`"), limit, |event| event["event"] == name)
    }
}

impl Shared {
    fn change(&self, change: impl FnOnce(&mut Told)) {
        change(&mut self.told.lock().unwrap_or_else(PoisonError::into_inner));
        self.news.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::time::Duration;

    use super::EventStream;

    #[test]
    fn an_event_is_found_whether_told_before_or_after_the_wait_began() {
        let (read, mut write) = std::io::pipe().unwrap();
        let story = EventStream::follow(read);
        writeln!(write, "not json\n{{\"event\":\"first\"}}").unwrap();
        story.wait_for_event("first", Duration::from_secs(5));
        let waiting = std::thread::spawn({
            let story = story.clone();
            move || story.wait_for_event("second", Duration::from_secs(5))
        });
        writeln!(write, "{{\"event\":\"second\",\"term\":7}}").unwrap();
        assert_eq!(waiting.join().unwrap()["term"], 7);
        assert_eq!(story.lines().len(), 3);
    }

    #[test]
    fn all_lines_are_there_after_the_end() {
        let events = EventStream::follow(std::io::Cursor::new("line\n".repeat(100_000)));
        events.wait_for_end();
        assert_eq!(events.lines().len(), 100_000);
    }

    #[test]
    #[should_panic(expected = "waited in vain for the event `never`")]
    fn the_end_of_the_stream_ends_the_wait() {
        EventStream::follow(&b"{\"event\":\"other\"}\n"[..])
            .wait_for_event("never", Duration::from_secs(60));
    }
}
