//! The result of an extraction, apart from the entries, and its text for an operator.

use std::fmt;
use std::ops::{Range, RangeInclusive};

use crate::entry::Metadata;
use crate::error::{Damage, IndexRange};

/// Whether verified data is known to be part of the log's final state.
///
/// Like opening a log, extraction assumes that the unreadable parts of a torn tail never took
/// effect. All other gaps are assumed to contain any records that fit into them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Certainty {
    /// No gap can hide a record that removed or replaced it.
    Certain,
    /// The log has no other entry at this index, but a lost prefix drop or reset may have removed
    /// this one. A program that never drops a prefix or resets can treat it as certain.
    MaybeDropped,
    /// A lost record may have removed or replaced it. A program that never truncates or resets,
    /// and never salvaged the log, can treat such an entry like `MaybeDropped`.
    MaybeReplaced,
    /// It is in the torn tail, so it may never have been acknowledged.
    Unconfirmed,
}

/// What an extraction found. The `Display` text has one line for each range and each gap.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Report {
    /// The entries that the extraction returns, in ascending order.
    pub readable: Vec<Readable>,
    /// The damaged regions, in the order of writing. Empty if the log is intact.
    pub gaps: Vec<Gap>,
    /// The latest readable metadata.
    pub metadata: Option<Metadata>,
    /// Whether `metadata`, or its absence, is the latest state.
    pub metadata_certainty: Certainty,
}

/// Consecutive readable entries of the same certainty.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Readable {
    /// Their indexes.
    pub indexes: RangeInclusive<u64>,
    /// Whether they are known to be part of the log.
    pub certainty: Certainty,
}

/// A region of the log that is corrupt, unreadable or missing.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Gap {
    /// The path of the first affected segment file.
    pub path: String,
    /// The sequence numbers of the affected segments. Only a gap of missing files has several.
    pub segments: RangeInclusive<u64>,
    /// The byte range in the file. It is empty if the affected bytes do not exist.
    pub bytes: Range<u64>,
    /// What is wrong.
    pub cause: Cause,
    /// The entries that are lost. Gaps with no readable entry between them can share one range.
    pub missing: Missing,
}

/// The cause of a [`Gap`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Cause {
    /// A file or the structure of a batch is damaged, or the disk cannot be read.
    Damage(Damage),
    /// Payloads do not match their checksums.
    Payload,
    /// The padding or the end marker of a batch is corrupt. Its records are intact.
    Padding,
    /// Nothing proves that the region was durable, so it may be a write that a crash interrupted.
    TornTail,
}

/// The entries that are lost in a [`Gap`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Missing {
    /// The region had no current entries, or they were recovered.
    Nothing,
    /// The entries with these indexes, and any replacements of earlier entries that are
    /// [`MaybeReplaced`](Certainty::MaybeReplaced).
    Range(RangeInclusive<u64>),
    /// Any entries from this index onward. No later data shows where the log ended.
    From(u64),
    /// No index is absent, but the region may have contained replacements of earlier entries.
    Unknown,
    /// The torn tail has replacements for these indexes. The earlier entries are returned instead.
    Withheld(RangeInclusive<u64>),
}

impl Report {
    /// The number of entries that the extraction returns.
    pub fn entry_count(&self) -> u64 {
        let counts = self.readable.iter().map(|Readable { indexes, .. }| {
            indexes.end().saturating_sub(*indexes.start()).saturating_add(1)
        });
        counts.fold(0, u64::saturating_add)
    }

    /// The certainty of a readable entry.
    pub(super) fn certainty(&self, index: u64) -> Certainty {
        let at = self.readable.partition_point(|range| *range.indexes.end() < index);
        self.readable.get(at).map_or(Certainty::MaybeReplaced, |range| range.certainty)
    }
}

impl Gap {
    pub(super) fn new(path: &str, sequence: u64, bytes: Range<u64>, cause: Cause) -> Gap {
        let (path, segments) = (path.to_owned(), sequence..=sequence);
        Gap { path, segments, bytes, cause, missing: Missing::Nothing }
    }

    /// The segment and the offset at which the gap starts.
    pub(super) fn location(&self) -> (u64, u64) {
        (*self.segments.start(), self.bytes.start)
    }
}

impl fmt::Display for Report {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(formatter, "readable entries: {}", self.entry_count())?;
        for Readable { indexes, certainty } in &self.readable {
            writeln!(formatter, "  {}: {certainty}", IndexRange(indexes))?;
        }
        writeln!(formatter, "gaps: {}", self.gaps.len())?;
        for gap in &self.gaps {
            writeln!(formatter, "  {gap}")?;
        }
        match (self.metadata, self.metadata_certainty) {
            (None, Certainty::Certain) => write!(formatter, "metadata: none"),
            (None, _) => write!(formatter, "metadata: none found, but a gap may contain it"),
            (Some(metadata), certainty) => {
                let text = metadata.as_bytes().escape_ascii();
                write!(formatter, "metadata \"{text}\": {certainty}")
            }
        }
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.path)?;
        match self.segments.end().saturating_sub(*self.segments.start()) {
            0 => {}
            1 => write!(formatter, " and the next segment")?,
            more => write!(formatter, " and the next {more} segments")?,
        }
        match &self.bytes {
            Range { start: 0, end: 0 } => {}
            Range { start, end } if start == end => write!(formatter, ", offset {start}")?,
            Range { start, end } => write!(formatter, ", bytes {start}..{end}")?,
        }
        write!(formatter, ": {}; {}", self.cause, self.missing)
    }
}

impl fmt::Display for Certainty {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Certainty::Certain => "certain",
            Certainty::MaybeDropped => "may have been dropped by a record in a gap",
            Certainty::MaybeReplaced => "may have been removed or replaced by a record in a gap",
            Certainty::Unconfirmed => "in the torn tail, may never have been acknowledged",
        })
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Cause::Damage(damage) => damage.fmt(formatter),
            Cause::Payload => formatter.write_str("a payload is corrupt"),
            Cause::Padding => formatter.write_str("the padding of a batch is corrupt"),
            Cause::TornTail => formatter.write_str("torn tail (an interrupted or corrupt write)"),
        }
    }
}

impl fmt::Display for Missing {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Missing::Nothing => formatter.write_str("no entries lost"),
            Missing::Range(indexes) => write!(formatter, "lost {}", IndexRange(indexes)),
            Missing::From(first) => write!(formatter, "lost any entries from {first} onward"),
            Missing::Unknown => {
                formatter.write_str("may have lost replacements of earlier entries")
            }
            Missing::Withheld(indexes) => {
                write!(formatter, "withheld the unconfirmed replacement of {}", IndexRange(indexes))
            }
        }
    }
}
