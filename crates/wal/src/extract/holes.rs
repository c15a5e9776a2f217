//! Determines which records can be hidden between two verified batches.
//!
//! A *hole* consists of the damaged regions between two intact batch headers, or after the last
//! one. It is assumed to contain any records that fit, unless the headers around it exclude them.

use crate::batch::{BATCH_HEADER_BYTES, BatchHeader, Before};
use crate::error::Damage;
use crate::extract::report::{Cause, Gap};
use crate::open::read_segments::Location;
use crate::record::{
    ENTRY_ROW_BYTES, Link, METADATA_ROW_BYTES_MIN, PREFIX_ROW_BYTES, TRUNCATE_ROW_BYTES,
};
use crate::segment::SEGMENT_HEADER_BYTES;

/// A part of one segment, or a range of missing segments, without a usable batch.
#[derive(Debug)]
pub(super) struct Region {
    pub(super) gap: Gap,
    pub(super) kind: Kind,
    /// The most bytes of batches that the region can have contained, if that is known.
    pub(super) bytes_max: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Zeros up to the end of a segment. They are damage only if the log continues after them.
    Zeros,
    /// Invalid bytes, which an interrupted write can cause.
    Garbage,
    /// Damage that an interrupted write cannot cause.
    Lost,
    /// Like `Lost`, in a file that shows no sign of use. It is harmless if the log ends before it.
    UnusableSpare,
}

/// Adjacent regions that may have contained batches.
#[derive(Debug)]
pub(super) struct Hole {
    pub(super) location: Location,
    pub(super) gaps: Vec<Gap>,
    /// No truncation in the hole can have removed an entry up to this index.
    pub(super) kept_through: u64,
    /// The most bytes of rows, other than those of entries, that the hole can contain.
    control_bytes_max: u64,
    pub(super) may_be_torn: bool,
    /// No batch follows the hole.
    pub(super) is_last: bool,
}

impl Hole {
    /// A hole about whose contents nothing is known.
    fn new(regions: Vec<Region>) -> Option<Hole> {
        let is_tearable = |region: &Region| matches!(region.kind, Kind::Zeros | Kind::Garbage);
        let may_be_torn = regions.iter().all(is_tearable);
        let mut gaps: Vec<Gap> = regions.into_iter().map(|region| region.gap).collect();
        gaps.dedup_by(|next, gap| {
            let is_continued = (&gap.segments, gap.bytes.end, gap.cause)
                == (&next.segments, next.bytes.start, next.cause);
            if is_continued {
                gap.bytes.end = next.bytes.end;
            }
            is_continued
        });
        Some(Hole {
            location: gaps.first()?.location(),
            gaps,
            may_be_torn,
            kept_through: 0,
            control_bytes_max: u64::MAX,
            is_last: false,
        })
    }

    pub(super) fn may_hide_metadata(&self) -> bool {
        self.control_bytes_max >= METADATA_ROW_BYTES_MIN
    }

    pub(super) fn may_hide_prefix(&self) -> bool {
        // A reset row, which also drops entries, is larger than a prefix row.
        self.control_bytes_max >= PREFIX_ROW_BYTES
    }
}

/// The regions since the last intact batch header.
#[derive(Debug, Default)]
pub(super) struct OpenHole {
    regions: Vec<Region>,
    /// The CRC of that header, if there is one.
    last_crc: Option<u32>,
    /// That header, if its directory is lost. Its batch is then the first region.
    lost_directory: Option<BatchHeader>,
}

impl OpenHole {
    pub(super) fn push(&mut self, region: Region) {
        self.regions.push(region);
    }

    /// Adds the batch of the header that [`close`](OpenHole::close) was last called with.
    pub(super) fn push_lost_directory(&mut self, region: Region, header: BatchHeader) {
        self.lost_directory = Some(header);
        self.regions.push(region);
    }

    /// Ends the hole at an intact header. `link` is the link record of that batch, if it has one.
    /// Regions that turn out to hide nothing are added to `harmless`.
    pub(super) fn close(
        &mut self,
        (path, sequence, offset): (&str, u64, u64),
        header: &BatchHeader,
        link: Option<Link>,
        harmless: &mut Vec<Gap>,
    ) -> Option<Hole> {
        let next = OpenHole { last_crc: Some(header.crc), ..OpenHole::default() };
        let OpenHole { mut regions, last_crc, lost_directory } = std::mem::replace(self, next);
        let known = usize::from(lost_directory.is_some());
        let is_chained = last_crc.map_or(regions.is_empty(), |crc| crc == header.previous_crc);
        if is_chained {
            harmless.extend(damaged(regions.split_off(known)));
        } else if regions.len() == known {
            let damage =
                if offset == SEGMENT_HEADER_BYTES { Damage::Chain } else { Damage::Splice };
            let gap = Gap::new(path, sequence, offset..offset, Cause::Damage(damage));
            let kind = if header.before == Before::Synced { Kind::Lost } else { Kind::Garbage };
            regions.push(Region { gap, kind, bytes_max: None });
        }
        if let Some(link) = link
            && let Some(last) = regions.last_mut()
            && last.gap.location().0.checked_add(1) == Some(sequence)
        {
            // The link says where the batches of the previous segment ended.
            last.bytes_max = link.seal_offset.checked_sub(last.gap.bytes.start);
            if last.kind == Kind::Zeros {
                last.gap.bytes.end = link.seal_end.max(last.gap.bytes.start);
            }
            if let [Region { bytes_max: Some(0), .. }] = regions.as_slice() {
                harmless.extend(regions.drain(..).map(|seal| seal.gap));
            }
        }
        let bytes = regions.iter().try_fold(0_u64, |sum, it| sum.checked_add(it.bytes_max?));
        let mut hole = Hole::new(regions)?;
        if let Some(lost) = lost_directory.filter(|_| is_chained) {
            // The first index in the lost batch's own header has revealed any truncation.
            hole.kept_through = u64::MAX;
            let entries_min = header.first_index.saturating_sub(lost.first_index);
            let rows = entries_min.saturating_mul(ENTRY_ROW_BYTES);
            hole.control_bytes_max = u64::from(lost.directory_bytes).saturating_sub(rows);
        } else if let Some(bytes) = bytes {
            // After a truncation, the hole needs one row for each index up to the next batch.
            let rows = bytes.saturating_sub(BATCH_HEADER_BYTES + TRUNCATE_ROW_BYTES);
            let entries_max = rows / ENTRY_ROW_BYTES;
            hole.kept_through = header.first_index.saturating_sub(1).saturating_sub(entries_max);
        }
        Some(hole)
    }

    /// Ends the hole at the end of the log. If `is_below_floor`, the log is known to be incomplete.
    pub(super) fn end(&mut self, is_below_floor: bool, harmless: &mut Vec<Gap>) -> Option<Hole> {
        let OpenHole { mut regions, lost_directory, .. } = std::mem::take(self);
        let known = usize::from(lost_directory.is_some());
        if let Some(zeros) = regions.first_mut().filter(|first| first.kind == Kind::Zeros)
            && is_below_floor
        {
            zeros.kind = Kind::Lost;
            zeros.gap.cause = Cause::Damage(Damage::BelowFloor);
        }
        // A lost directory may have been a seal, and then the next segment is not a spare.
        let is_unused = |region: &Region| {
            region.kind == Kind::Zeros || (region.kind == Kind::UnusableSpare && known == 0)
        };
        let is_end_known = regions.get(known).is_some_and(|next| next.kind == Kind::Zeros)
            && regions.iter().skip(known).all(is_unused);
        if is_end_known {
            harmless.extend(damaged(regions.split_off(known)));
        }
        regions.retain(|region| region.kind != Kind::Zeros);
        let kept_through = if is_end_known { u64::MAX } else { 0 };
        Some(Hole { kept_through, is_last: true, ..Hole::new(regions)? })
    }
}

fn damaged(regions: Vec<Region>) -> impl Iterator<Item = Gap> {
    regions.into_iter().filter(|region| region.kind != Kind::Zeros).map(|region| region.gap)
}
