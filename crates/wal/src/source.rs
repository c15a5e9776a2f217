//! A segment file with what a reader needs to verify its batches.

use std::sync::Arc;

use crate::checked_reader::CheckedReader;
use crate::disk::File;
use crate::error::Failure;
use crate::segment::Seed;

/// A segment that can be read.
#[derive(Clone, Debug)]
pub(crate) struct Source {
    pub(crate) sequence: u64,
    pub(crate) file: Arc<dyn File>,
    pub(crate) path: Arc<str>,
    pub(crate) capacity: u64,
    pub(crate) seed: Seed,
}

impl Source {
    pub(crate) fn view<'w>(
        &self,
        reader: &'w mut CheckedReader,
        offset: u64,
        length: u64,
    ) -> Result<&'w [u8], Failure> {
        reader
            .view(&self.file, self.capacity, offset, length)
            .map_err(|error| Failure::new("read", &self.path, error).of_segment(self.sequence))
    }
}
