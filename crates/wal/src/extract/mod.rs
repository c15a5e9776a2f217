//! Reads every entry that can still be verified from a damaged log, without modifying the log.
//!
//! A [salvage](Inspector::salvage) discards everything after the first corrupt location. If the
//! log is the only copy of its data, call [`Inspector::extract`] first. It returns the readable
//! entries in index order, each with a [`Certainty`], and a [`Report`] of the gaps between them.
//!
//! Extraction has two phases. First, `walk` visits all batches in the order of writing, with the
//! help of `rebuild` where a header is corrupt. From these batches, `history` determines which
//! entries are still part of the log, and `holes` determines what the lost regions can hide. Then
//! [`Extraction`] reads the remaining entries again, one at a time.

mod batches;
mod history;
mod holes;
mod rebuild;
mod report;
mod walk;

use std::collections::VecDeque;
use std::marker::PhantomData;

use bytes::Bytes;

use crate::checked_reader::CheckedReader;
use crate::entry::{Entry, Position};
use crate::error::{Failure, OpenError, ReadError};
use crate::extract::batches::{Slot, read_batch, read_header};
use crate::extract::history::{History, Span};
use crate::extract::walk::walk;
use crate::inspect::Inspector;
use crate::inventory::{Head, take_inventory};
use crate::scan::Broken;
use crate::source::Source;

pub use report::{Cause, Certainty, Gap, Missing, Readable, Report};

/// An entry whose index, term, tag and payload match their checksums.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Extracted {
    /// The entry as it was written.
    pub entry: Entry,
    /// Whether the entry is known to be part of the log.
    pub certainty: Certainty,
}

/// An iterator over the readable entries of a log, in ascending index order.
///
/// Known damage is listed in the [report](Extraction::report) and is skipped. An item is an error
/// only if data that was readable for the report cannot be read again. The iteration can continue
/// after an error, without the affected entries.
#[derive(Debug)]
pub struct Extraction<'a> {
    report: Report,
    heads: Vec<Head>,
    reader: CheckedReader,
    /// The entries that have not been returned yet.
    spans: VecDeque<Span>,
    batch: Option<LoadedBatch>,
    /// The inspector holds the lock that keeps the files unchanged.
    inspector: PhantomData<&'a Inspector>,
}

/// The batch that the iterator is reading.
#[derive(Debug)]
struct LoadedBatch {
    sequence: u64,
    end: u64,
    slots: VecDeque<Slot>,
}

impl Inspector {
    /// Finds every entry that can be verified, including those after corrupt or missing data.
    ///
    /// Entries that the log is known to have truncated, dropped or reset are omitted. If a gap may
    /// hide such an operation, the affected entries are returned with a [`Certainty`] that says so.
    ///
    /// The log is not modified, and the time is linear in its size. Memory use is one batch
    /// directory and one payload, plus a small record for each segment, truncation and gap.
    ///
    /// ```
    /// use wal::extract::Certainty;
    /// use wal::{Inspector, ReadOnlyDisk};
    ///
    /// # let directory = tempfile::tempdir()?;
    /// # let path = directory.path();
    /// # let options = wal::Options::with_segment_bytes(4096);
    /// # let mut log = wal::Wal::create(wal::RealDisk::open(path)?, options)?;
    /// # let entries = vec![wal::Entry::new(1, 1, 0, "job")];
    /// # let _ = log.stage(wal::Append { entries, ..Default::default() })?;
    /// # log.close()?;
    /// let inspector = Inspector::open(ReadOnlyDisk::open(path)?)?;
    /// let extraction = inspector.extract()?;
    /// eprintln!("{}", extraction.report());
    /// for extracted in extraction {
    ///     let extracted = extracted?;
    ///     if extracted.certainty == Certainty::Certain {
    ///         println!("{}: {:?}", extracted.entry.index, extracted.entry.payload());
    ///     }
    /// }
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Fails with [`OpenError::Io`] if a file cannot be opened, or if a read fails and later
    /// succeeds: try again. Fails if a file has an unsupported format. Fails with
    /// [`OpenError::OtherLog`] if the directory contains segments of two logs: move the foreign
    /// segments out of the directory and try again.
    pub fn extract(&self) -> Result<Extraction<'_>, OpenError> {
        let disk = self.original()?;
        let mut reader = CheckedReader::default();
        let inventory = take_inventory(&*disk, &mut reader)?;
        let heads = inventory.ok_or_else(|| OpenError::NoLog { path: disk.path("") })?.heads;
        let floor = self.check().floor;
        let mut history = walk(&*disk, &heads, &mut reader, History::new(floor, None));
        // A torn tail is recognized only at the end, and its truncations must not take effect.
        if let Some(torn) = history.unproven_damage() {
            history = walk(&*disk, &heads, &mut reader, History::new(floor, Some(torn)));
        }
        // Only a read that fails again is reported as a gap.
        heads.iter().for_each(|head| reader.retry_refused(&head.source.file));
        if let Some(inconsistency) = reader.take_inconsistency() {
            return Err(OpenError::Io(Failure::new("read", disk.path(""), inconsistency)));
        }
        let (spans, report) = history.finish(&*disk);
        Ok(Extraction { report, heads, reader, spans, batch: None, inspector: PhantomData })
    }
}

impl Extraction<'_> {
    /// The readable entries, the gaps and the metadata. It is complete before the iteration starts.
    pub fn report(&self) -> &Report {
        &self.report
    }
}

impl Iterator for Extraction<'_> {
    type Item = Result<Extracted, ReadError>;

    fn next(&mut self) -> Option<Result<Extracted, ReadError>> {
        let span = self.spans.front_mut()?;
        let head = self.heads.binary_search_by_key(&span.sequence, |head| head.source.sequence);
        let source = &self.heads.get(head.ok()?)?.source;
        let slot = find_slot(source, &mut self.reader, span, &mut self.batch);
        if slot.is_ok() && span.first < span.last {
            span.first = span.first.saturating_add(1);
        } else {
            self.spans.pop_front();
        }
        let entry = slot.and_then(|slot| read_entry(source, &mut self.reader, &slot));
        Some(entry.map(|entry| Extracted { certainty: self.report.certainty(entry.index), entry }))
    }
}

/// Finds the first entry of a span. Spans are in the order of writing, so this only moves forward.
fn find_slot(
    source: &Source,
    reader: &mut CheckedReader,
    span: &Span,
    loaded: &mut Option<LoadedBatch>,
) -> Result<Slot, ReadError> {
    loop {
        let current = loaded.as_mut().filter(|it| (it.sequence, it.end) > span.location());
        let (offset, header) = match current {
            None => (span.offset, Ok(span.header)),
            Some(batch) => match batch.slots.pop_front() {
                Some(slot) if slot.index == span.first => return Ok(slot),
                Some(_) => continue,
                None => (batch.end, read_header(source, reader, batch.end)),
            },
        };
        let batch = header.and_then(|header| read_batch(source, reader, offset, header));
        let batch = batch.map_err(|broken| read_error(source, offset, broken))?;
        let slots = batch.slots().collect();
        *loaded = Some(LoadedBatch { sequence: source.sequence, end: batch.end(), slots });
    }
}

fn read_entry(source: &Source, reader: &mut CheckedReader, at: &Slot) -> Result<Entry, ReadError> {
    let Slot { index, row, offset } = *at;
    let payload = source.view(reader, offset, u64::from(row.length))?;
    let entry = Entry::new(index, row.term, row.tag, Bytes::copy_from_slice(payload));
    if entry.checksum() != row.checksum {
        let (position, segment) = (Position::new(index, row.term), source.path.to_string());
        return Err(ReadError::Lost { position, segment, sequence: source.sequence });
    }
    Ok(entry)
}

fn read_error(source: &Source, offset: u64, broken: Broken) -> ReadError {
    let (segment, sequence) = (source.path.to_string(), source.sequence);
    match broken.unreadable {
        Some(failure) => ReadError::Io(failure),
        None => ReadError::Corrupt { segment, sequence, offset, damage: broken.damage },
    }
}
