//! Loads many values in the order of their places, with one read for those that lie close together.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use super::file::{ReadFrom, ValueFile};
use super::value::{Place, StoredValue};

/// Copying this many unused bytes costs about as much as a further read.
const GAP_BYTES_MAX: u32 = 4 << 10;

/// The size of a read that has several values.
const EXTENT_BYTES_MAX: u32 = 256 << 10;

/// This many reads are announced to the disk before the first of them is awaited.
const READS_AHEAD_MAX: usize = 32;

/// A part of a file that is read at once.
struct Extent<'a> {
    file: &'a Arc<ValueFile>,
    offsets: Range<u32>,
    /// The positions of its values in the sorted list.
    values: Range<usize>,
}

/// Loads values, and passes each result with its tag to `on_loaded`, in any order. It stops at the
/// first error of `on_loaded`.
pub(crate) fn load_all<'a, T: Copy, E>(
    values: impl Iterator<Item = (&'a Arc<StoredValue>, T)>,
    mut on_loaded: impl FnMut(T, io::Result<Arc<[u8]>>) -> Result<(), E>,
) -> Result<(), E> {
    let mut on_disk = Vec::new();
    for (value, tag) in values {
        match value.place_on_disk() {
            Some(place) => on_disk.push((place, value, tag)),
            None => on_loaded(tag, value.load())?,
        }
    }
    on_disk.sort_unstable_by_key(|(place, ..)| (place.file.id(), place.offset));
    let mut buffer = Vec::new();
    for portion in extents(on_disk.iter().map(|(place, ..)| place)).chunks(READS_AHEAD_MAX) {
        for Extent { file, offsets, .. } in portion.iter().skip(1) {
            file.attachment().read_ahead(offsets.start.into(), offsets.len() as u64);
        }
        for extent in portion {
            let bytes = extent.read(&mut buffer);
            for (_, value, tag) in on_disk.get(extent.values.clone()).into_iter().flatten() {
                on_loaded(*tag, value.load_from(|place| extent.source_of(place, bytes)))?;
            }
        }
    }
    Ok(())
}

fn extents<'a>(sorted: impl Iterator<Item = &'a Place>) -> Vec<Extent<'a>> {
    let mut extents: Vec<Extent<'a>> = Vec::new();
    for (position, Place { file, offset, bytes }) in sorted.enumerate() {
        let end = offset.saturating_add(*bytes);
        match extents.last_mut() {
            Some(last)
                if Arc::ptr_eq(last.file, file)
                    && offset.saturating_sub(last.offsets.end) <= GAP_BYTES_MAX
                    && end.max(last.offsets.end) - last.offsets.start <= EXTENT_BYTES_MAX =>
            {
                (last.offsets.end, last.values.end) = (end.max(last.offsets.end), position + 1);
            }
            _ => {
                extents.push(Extent { file, offsets: *offset..end, values: position..position + 1 })
            }
        }
    }
    extents
}

impl Extent<'_> {
    /// Returns `None` if each value must be read alone: a single value needs no buffer, and a bad
    /// sector must affect only the values that are on it.
    fn read<'b>(&self, buffer: &'b mut Vec<u8>) -> Option<&'b [u8]> {
        if self.values.len() == 1 {
            return None;
        }
        buffer.resize(self.offsets.len(), 0);
        self.file.attachment().read_at(buffer, self.offsets.start.into()).ok()?;
        Some(buffer)
    }

    /// The garbage collection may have moved a value since the extents were chosen.
    fn source_of<'b>(&self, place: &Place, bytes: Option<&'b [u8]>) -> ReadFrom<'b> {
        let within = || {
            let start = place.offset.checked_sub(self.offsets.start)? as usize;
            bytes?.get(start..start + place.bytes as usize)
        };
        let bytes = Arc::ptr_eq(self.file, &place.file).then(within).flatten();
        bytes.map_or(ReadFrom::File, ReadFrom::Buffer)
    }
}
