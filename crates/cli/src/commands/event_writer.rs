//! Writes a server's log. A write can block, on a full pipe or a stopped terminal, and the server
//! must not wait for it. A separate thread therefore writes the lines of a bounded queue. Lines
//! that do not fit in the queue are dropped and counted.

use std::io::{self, IsTerminal, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use kvstore::server::{Level, Logger, Record};

use crate::args::{LogFormat, LogLevel, ServeArgs};

/// The most lines that wait to be written. The logger limits their length.
const LINES_MAX: usize = 1024;

/// How long the process waits for the last lines to be written.
const END_TIMEOUT: Duration = Duration::from_secs(1);

/// Changes the text of a record before it is written.
pub(crate) type Reword = Box<dyn Fn(&mut Record) + Send>;

/// Where a server's log goes.
pub(crate) struct LogOutput {
    /// Each of them receives every line.
    pub(crate) targets: Vec<Box<dyn Write + Send>>,
    /// Whether the default format is text.
    pub(crate) is_terminal: bool,
    /// Whether the log also has etcd's fields and messages.
    pub(crate) is_etcd: bool,
}

impl LogOutput {
    pub(crate) fn stderr() -> LogOutput {
        LogOutput {
            targets: vec![Box::new(io::stderr())],
            is_terminal: io::stderr().is_terminal(),
            is_etcd: false,
        }
    }

    pub(super) fn format(&self, args: &ServeArgs) -> LogFormat {
        args.log_format.unwrap_or(if self.is_terminal { LogFormat::Text } else { LogFormat::Json })
    }
}

/// Accepts lines without waiting for their reader.
#[derive(Default)]
pub(super) struct EventWriter {
    queue: Mutex<Queue>,
    changed: Condvar,
    is_synchronous: AtomicBool,
}

#[derive(Default)]
struct Queue {
    lines: Vec<String>,
    /// The number of lines that were dropped after those in `lines`.
    dropped: u64,
    /// Whether the thread has taken lines that it has not written yet.
    is_writing: bool,
}

impl EventWriter {
    /// Returns a logger that prints as `args` specify, and its writer.
    pub(super) fn for_server(
        args: &ServeArgs,
        output: LogOutput,
        reword: Reword,
    ) -> (Logger, Arc<Self>) {
        let is_etcd = output.is_etcd;
        let format = match (output.format(args), is_etcd) {
            (LogFormat::Text, false) => Record::to_text,
            (LogFormat::Json, false) => Record::to_json,
            (LogFormat::Text, true) => Record::to_etcd_text,
            (LogFormat::Json, true) => Record::to_etcd_json,
        };
        let level_min = match args.log_level {
            LogLevel::Info => Level::Info,
            LogLevel::Warn => Level::Warn,
            LogLevel::Error => Level::Error,
        };
        let id = args.id.clone();
        let dropped_line = move |count| format(&Record::dropped(&id, count));
        let writer = EventWriter::start(output.targets, dropped_line);
        let sink = Arc::clone(&writer);
        let logger = Logger::new(&args.id, move |record| {
            if record.level >= level_min && (is_etcd || !record.is_etcd_only()) {
                let mut record = record.clone();
                reword(&mut record);
                sink.push(format(&record));
                if sink.is_synchronous.load(Ordering::Relaxed) {
                    sink.end();
                }
            }
        });
        (logger, writer)
    }

    /// Makes the logger wait for each line, so that a demo shows a cause before its effects.
    pub(super) fn make_synchronous(&self) {
        self.is_synchronous.store(true, Ordering::Relaxed);
    }

    /// Starts the thread that writes to `targets`. `dropped_line` reports how many were dropped.
    fn start(
        mut targets: Vec<Box<dyn Write + Send>>,
        dropped_line: impl Fn(u64) -> String + Send + 'static,
    ) -> Arc<EventWriter> {
        let writer = Arc::new(EventWriter::default());
        let shared = Arc::clone(&writer);
        thread::spawn(move || {
            loop {
                let Queue { lines, dropped, .. } = shared.take();
                for line in lines.into_iter().chain((dropped > 0).then(|| dropped_line(dropped))) {
                    let line = line + "\n";
                    for target in &mut targets {
                        // The server continues when its log has no reader any more.
                        let _ = target.write_all(line.as_bytes());
                    }
                }
            }
        });
        writer
    }

    fn push(&self, line: String) {
        let mut queue = self.queue();
        match queue.lines.len() < LINES_MAX {
            true => queue.lines.push(line),
            false => queue.dropped += 1,
        }
        self.changed.notify_all();
    }

    /// Notes that the previous lines are written, and waits for more.
    fn take(&self) -> Queue {
        let mut queue = self.queue();
        queue.is_writing = false;
        self.changed.notify_all();
        let waited = self.changed.wait_while(queue, |queue| queue.lines.is_empty());
        let mut queue = waited.unwrap_or_else(PoisonError::into_inner);
        std::mem::replace(&mut queue, Queue { is_writing: true, ..Queue::default() })
    }

    /// Waits a limited time for all lines to be written, and returns whether they were.
    pub(super) fn end(&self) -> bool {
        let is_busy = |queue: &mut Queue| queue.is_writing || !queue.lines.is_empty();
        let waited = self.changed.wait_timeout_while(self.queue(), END_TIMEOUT, is_busy);
        !waited.unwrap_or_else(PoisonError::into_inner).1.timed_out()
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{self, Receiver, Sender};

    use super::*;

    /// Lets nothing through before it may, and says when it is asked to for the first time.
    struct Stalled {
        asked: Sender<()>,
        may_go_on: Receiver<()>,
        out: Sender<String>,
    }

    impl Write for Stalled {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            // The test waits for the first write alone.
            let _ = self.asked.send(());
            // It goes on once the test lets it.
            let _ = self.may_go_on.recv();
            self.out.send(String::from_utf8_lossy(bytes).into_owned()).unwrap();
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_reader_that_stalls_holds_up_nobody_and_is_told_how_much_it_missed() {
        let (go_on, may_go_on) = mpsc::channel();
        let (asked, is_asked) = mpsc::channel();
        let (out, told) = mpsc::channel();
        let stalled = Stalled { asked, may_go_on, out };
        let event_writer =
            EventWriter::start(vec![Box::new(stalled)], |lines| format!("{lines} dropped"));
        // The first line is with the reader, the others fill the queue, and seven are too many.
        event_writer.push("0".to_owned());
        is_asked.recv().unwrap();
        (1..=LINES_MAX + 7).for_each(|number| event_writer.push(number.to_string()));
        assert!(!event_writer.end());
        drop(go_on);
        let first: Vec<String> = told.iter().take(LINES_MAX + 1).collect();
        assert!(first.iter().zip(0..).all(|(line, number)| *line == format!("{number}\n")));
        // The count is written although no further line arrives.
        assert_eq!(told.recv().unwrap(), "7 dropped\n");
        event_writer.push("after".to_owned());
        assert_eq!(told.recv().unwrap(), "after\n");
    }
}
