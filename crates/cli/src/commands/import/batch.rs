//! Hands records from the thread that parses the input to the task that writes them.

use std::cell::RefCell;
use std::io::{self, Read};

use tokio::sync::mpsc;

use super::format::Format;
use super::record::Record;
use crate::failure::Failure;

/// The records of consecutive lines or entries, one for each.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) format: Format,
    pub(super) records: Vec<Record>,
    /// Warnings about the whole input. Only the last batch has any.
    pub(super) warnings: Vec<String>,
}

/// One pass over the input. A failure is its last item.
pub(super) type Batches = mpsc::Receiver<Result<Batch, Failure>>;

/// Collects the next batch.
pub(super) struct Batcher {
    pub(super) batch: RefCell<Batch>,
    sender: mpsc::Sender<Result<Batch, Failure>>,
}

impl Batcher {
    pub(super) fn channel() -> (Batcher, Batches) {
        let (sender, receiver) = mpsc::channel(2);
        (Batcher { batch: RefCell::default(), sender }, receiver)
    }

    pub(super) fn push(&self, record: Record) {
        self.batch.borrow_mut().records.push(record);
    }

    /// Wraps the input so that the batch is sent before each read. That bounds the size of a batch,
    /// and no record waits for a pipe that has stalled.
    pub(super) fn before_reading<R: Read>(&self, input: R) -> impl Read {
        Flushing { batcher: self, input }
    }

    /// Sends the last batch, and then the failure, if there is one.
    pub(super) fn finish(self, result: Result<(), Failure>) {
        for item in [Ok(self.batch.take())].into_iter().chain(result.err().map(Err)) {
            // The import may have stopped.
            let _ = self.sender.blocking_send(item);
        }
    }
}

struct Flushing<'a, R> {
    batcher: &'a Batcher,
    input: R,
}

impl<R: Read> Read for Flushing<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Batcher { batch, sender } = self.batcher;
        let records = std::mem::take(&mut batch.borrow_mut().records);
        let batch = Batch { format: batch.borrow().format, records, warnings: Vec::new() };
        sender.blocking_send(Ok(batch)).map_err(|_| io::Error::other("the import has stopped"))?;
        self.input.read(buffer)
    }
}
