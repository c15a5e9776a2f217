//! Many requests in flight, and their answers taken in the order of the lines.

use std::collections::{HashSet, VecDeque};

use bytes::Bytes;
use indicatif::ProgressBar;
use kvstore::{Client, Error};
use tokio::task::JoinHandle;

use super::batch::Batches;
use super::format::Format;
use super::record::Record;
use super::request::{Action, Effect};
use crate::exit::Exit;
use crate::failure::Failure;

/// A quarter of what a session may have open.
const WRITES_IN_FLIGHT_MAX: usize = 1024;
/// Fewer, since each answer may carry the largest value.
const READS_IN_FLIGHT_MAX: usize = 128;
/// No request is started while the keys and values in flight have so many bytes.
const IN_FLIGHT_BYTES_MAX: usize = 4 << 20;

/// How many lines had each effect.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Counts {
    pub(super) created: u64,
    pub(super) replaced: u64,
    pub(super) unchanged: u64,
    pub(super) skipped_leases: u64,
    /// The keys of locks among `skipped_leases`.
    pub(super) skipped_locks: u64,
}

enum PendingLine {
    Sent { key: Bytes, bytes: usize, answer: JoinHandle<Result<Effect, Error>> },
    Local(Effect),
}

/// One pass over the input.
///
/// Invariants: every line below `next_line` is done. No key has two requests in flight, since a
/// request that is repeated after a change of the leader may overtake another.
pub(super) struct Pipeline {
    client: Client,
    action: Action,
    pending: VecDeque<PendingLine>,
    keys_in_flight: HashSet<Bytes>,
    bytes_in_flight: usize,
    has_failed: bool,
    has_unknown_outcome: bool,
    pub(super) next_line: u64,
    pub(super) counts: Counts,
    /// It is known before the first request is sent.
    pub(super) format: Format,
    /// The warnings about the input, once all of it has been read.
    pub(super) warnings: Vec<String>,
}

impl Pipeline {
    pub(super) fn new(client: &Client, action: Action, from_line: u64) -> Pipeline {
        Pipeline {
            client: client.clone(),
            action,
            pending: VecDeque::new(),
            keys_in_flight: HashSet::new(),
            bytes_in_flight: 0,
            has_failed: false,
            has_unknown_outcome: false,
            next_line: from_line,
            counts: Counts::default(),
            format: Format::default(),
            warnings: Vec::new(),
        }
    }

    /// Goes through the input up to its end or the first failure, and waits for all that was sent.
    /// If the future is dropped, the fields stay right.
    pub(super) async fn run(&mut self, input: Batches, bar: ProgressBar) -> Result<(), Failure> {
        let sent = self.send_all(input, &bar).await;
        // A request that fails now is of an earlier line than a mistake in the input.
        self.drain().await.and(sent)
    }

    /// Waits for all requests in flight.
    pub(super) async fn drain(&mut self) -> Result<(), Failure> {
        let mut result = Ok(());
        while !self.pending.is_empty() {
            result = result.and(self.complete_oldest().await);
        }
        result
    }

    /// Whether a request was sent and not answered.
    pub(super) fn has_unanswered(&self) -> bool {
        self.has_unknown_outcome || !self.keys_in_flight.is_empty()
    }

    async fn send_all(&mut self, mut input: Batches, bar: &ProgressBar) -> Result<(), Failure> {
        let first_line = self.next_line;
        loop {
            bar.set_position(self.next_line - first_line);
            tokio::select! {
                batch = input.recv() => {
                    let Some(batch) = batch else { return Ok(()) };
                    let batch = batch?;
                    (self.format, self.warnings) = (batch.format, batch.warnings);
                    bar.set_prefix(self.format.unit().1);
                    for record in batch.records {
                        self.send(record).await?;
                    }
                }
                result = self.complete_oldest(), if !self.pending.is_empty() => result?,
            }
        }
    }

    async fn send(&mut self, record: Record) -> Result<(), Failure> {
        let pending_max = match self.action {
            Action::Compare | Action::CompareWithLease => READS_IN_FLIGHT_MAX,
            Action::Set | Action::SetIfAbsent | Action::SetIfChanged => WRITES_IN_FLIGHT_MAX,
        };
        while self.pending.len() >= pending_max || self.bytes_in_flight >= IN_FLIGHT_BYTES_MAX {
            self.complete_oldest().await?;
        }
        let line = match record {
            Record::Blank => PendingLine::Local(Effect::Blank),
            Record::Leased => PendingLine::Local(Effect::Skipped),
            Record::Lock => PendingLine::Local(Effect::SkippedLock),
            Record::Set { key, value } => {
                while !self.keys_in_flight.insert(key.clone()) {
                    self.complete_oldest().await?;
                }
                let bytes = key.len() + value.len();
                self.bytes_in_flight += bytes;
                let request = self.action.run(self.client.clone(), key.clone(), value);
                PendingLine::Sent { key, bytes, answer: tokio::spawn(request) }
            }
        };
        self.pending.push_back(line);
        Ok(())
    }

    /// Waits for the oldest line and counts it. Only the first failure of a pass is returned.
    async fn complete_oldest(&mut self) -> Result<(), Failure> {
        let result = match self.pending.front_mut() {
            None => return Ok(()),
            Some(PendingLine::Local(effect)) => Ok(*effect),
            Some(PendingLine::Sent { key, bytes, answer }) => {
                let answer = answer.await;
                self.keys_in_flight.remove(key);
                self.bytes_in_flight -= *bytes;
                let answer = answer.map_err(|error| Failure::new(Exit::Unknown, error.to_string()));
                answer.and_then(|answer| Ok(answer?))
            }
        };
        self.pending.pop_front();
        match result {
            Ok(Effect::Created) => self.counts.created += 1,
            Ok(Effect::Replaced) => self.counts.replaced += 1,
            Ok(Effect::Unchanged) => self.counts.unchanged += 1,
            Ok(Effect::Skipped) => self.counts.skipped_leases += 1,
            Ok(Effect::SkippedLock) => {
                self.counts.skipped_leases += 1;
                self.counts.skipped_locks += 1;
            }
            Ok(Effect::Blank) => {}
            Err(failure) => {
                self.has_unknown_outcome |= failure.exit() == Exit::Unknown;
                if !std::mem::replace(&mut self.has_failed, true) {
                    let (unit, _) = self.format.unit();
                    return Err(failure.detail(format!("at {unit} {}", self.next_line)));
                }
            }
        }
        self.next_line += u64::from(!self.has_failed);
        Ok(())
    }
}

/// In a shell the runtime outlives the command, and must not go on sending for it.
impl Drop for Pipeline {
    fn drop(&mut self) {
        for line in &self.pending {
            if let PendingLine::Sent { answer, .. } = line {
                answer.abort();
            }
        }
    }
}
