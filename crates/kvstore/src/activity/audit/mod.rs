//! The audit log: one JSON line for each write, administrative request, login and denial.
//!
//! Workers format the lines, and a thread writes them. If that thread falls behind or the disk is
//! full, lines are dropped and counted, so that the log never delays a request.
//!
//! The member that receives a request writes its line, because only its front end knows the
//! client's address. A line for each applied entry would need addresses in the Raft log, and would
//! miss reads and refused requests.

mod line;
mod writer;

use std::io;
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use self::writer::Writer;
use super::description::Description;
use super::holders::Identity;
use crate::config::AuditConfig;
use crate::store::Keys;

/// The most bytes of lines that wait for the thread.
const QUEUED_BYTES_MAX: usize = 16 << 20;

/// Denials of clients without a login get this many lines in this period. Anyone could otherwise
/// rotate all other lines away.
const ANONYMOUS_LINES_MAX: u64 = 100;
const ANONYMOUS_PERIOD: Duration = Duration::from_secs(10);

/// How long a stopping server waits for the thread.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The pause between two writes, so that each has several lines under load.
const WRITE_INTERVAL: Duration = Duration::from_millis(5);

/// How often the thread tries to write the number of lost lines, if no further line comes.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct AuditLog {
    server: String,
    read_prefixes: Vec<String>,
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    queue: Mutex<Queue>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct Queue {
    lines: Vec<u8>,
    /// The lost lines that the file does not mention yet, and all of them.
    unreported: u64,
    lost: u64,
    /// When the current period has begun, and its denials of anonymous clients.
    anonymous: Option<(Instant, u64)>,
    is_writing: bool,
    is_failing: bool,
    is_closed: bool,
}

impl Queue {
    fn count_lost(&mut self, lines: u64) {
        self.unreported += lines;
        self.lost += lines;
    }

    /// Whether another denial of an anonymous client gets a line. If not, it counts as lost.
    fn takes_anonymous(&mut self) -> bool {
        self.anonymous.take_if(|(since, _)| since.elapsed() >= ANONYMOUS_PERIOD);
        let (_, count) = self.anonymous.get_or_insert_with(|| (Instant::now(), 0));
        *count += 1;
        let is_taken = *count <= ANONYMOUS_LINES_MAX;
        self.count_lost(u64::from(!is_taken));
        is_taken
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits at most `timeout` while `must_wait` returns true.
    fn wait(&self, timeout: Duration, must_wait: fn(&mut Queue) -> bool) -> MutexGuard<'_, Queue> {
        let waited = self.changed.wait_timeout_while(self.lock(), timeout, must_wait);
        waited.unwrap_or_else(PoisonError::into_inner).0
    }
}

impl AuditLog {
    /// Opens the file, and starts the thread. `on_error` is called when writes begin to fail.
    pub(crate) fn open(
        (path, config): (&Path, &AuditConfig),
        server: &str,
        on_error: impl Fn(&io::Error) + Send + 'static,
    ) -> io::Result<AuditLog> {
        let (writer, shared) = (Writer::open(path, config.bytes_max)?, Arc::<Shared>::default());
        let (for_thread, id) = (Arc::clone(&shared), server.to_owned());
        let run = move || write_lines(&for_thread, writer, &id, on_error);
        thread::Builder::new().name("kvctl-audit".into()).spawn(run)?;
        Ok(AuditLog {
            server: server.to_owned(),
            read_prefixes: config.read_prefixes.clone(),
            shared,
        })
    }

    pub(super) fn add(&self, identity: &Identity, description: &Description) {
        let Description { subject, outcome, .. } = description;
        let is_below = |keys: &Keys, prefix: &str| {
            keys.lowest().starts_with(prefix.as_bytes()) || keys.contains(prefix.as_bytes())
        };
        let is_wanted = |keys| self.read_prefixes.iter().any(|prefix| is_below(keys, prefix));
        if !subject.is_audited
            && !outcome.is_denial()
            && !subject.keys.iter().any(|(_, keys)| is_wanted(keys))
        {
            return;
        }
        if outcome.is_denial() && identity.0.is_empty() && !self.shared.lock().takes_anonymous() {
            return;
        }
        let lines = line::request(&self.server, identity, description);
        let mut queue = self.shared.lock();
        if !queue.is_writing && queue.lines.is_empty() {
            self.shared.changed.notify_all();
        }
        for line in lines {
            match queue.lines.len() + line.len() > QUEUED_BYTES_MAX {
                true => queue.count_lost(1),
                false => queue.lines.extend_from_slice(line.as_bytes()),
            }
        }
    }

    pub(super) fn lost_lines(&self) -> u64 {
        self.shared.lock().lost
    }

    pub(super) fn is_failing(&self) -> bool {
        self.shared.lock().is_failing
    }

    pub(super) fn flush(&self) {
        drop(self.shared.wait(FLUSH_TIMEOUT, |queue| queue.is_writing || !queue.lines.is_empty()));
    }
}

impl Drop for AuditLog {
    fn drop(&mut self) {
        self.shared.lock().is_closed = true;
        self.shared.changed.notify_all();
    }
}

fn write_lines(shared: &Shared, mut writer: Writer, server: &str, on_error: impl Fn(&io::Error)) {
    let mut is_failing = false;
    loop {
        let mut queue = shared.wait(RETRY_INTERVAL, |it| it.lines.is_empty() && !it.is_closed);
        let lines = std::mem::take(&mut queue.lines);
        if lines.is_empty() && queue.is_closed {
            return;
        }
        let mut unreported = std::mem::take(&mut queue.unreported);
        queue.is_writing = true;
        drop(queue);
        let mut failure = writer.append(&lines).err();
        let lost = failure.as_ref().map_or(0, |(lost, _)| *lost);
        unreported += lost;
        if unreported > 0 && failure.is_none() {
            failure = writer.append(line::lost(server, unreported).as_bytes()).err();
            unreported = if failure.is_some() { unreported } else { 0 };
        }
        failure.iter().filter(|_| !is_failing).for_each(|(_, error)| on_error(error));
        is_failing = failure.is_some();
        thread::sleep(WRITE_INTERVAL);
        let mut queue = shared.lock();
        queue.unreported += unreported;
        queue.lost += lost;
        (queue.is_writing, queue.is_failing) = (false, is_failing);
        shared.changed.notify_all();
    }
}
