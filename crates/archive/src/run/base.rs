//! Copies the cluster's state into the parts of a base.
//!
//! A base consists of several small files instead of one multipart upload. This bounds the memory
//! use, and needs no further kind of request from the storage.

use std::time::{Duration, Instant};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use kvstore::Replay;
use kvstore::client::SnapshotStream;
use kvstore::wire::feed::Moment;

use super::source::Source;
use crate::archive::Archive;
use crate::error::Error;
use crate::layout::{Base, BaseId, ChainEnd, PartId, SegmentId};

/// A server closes a stream that is not read for 30 seconds, so the size of the parts follows the
/// rate of the uploads, and one part takes about this long at most.
const PART_TIME: Duration = Duration::from_secs(4);
const PART_BYTES_MIN: usize = 256 << 10;
const PART_BYTES_FIRST: usize = 1 << 20;
const PART_BYTES_MAX: usize = 8 << 20;

/// A state whose first chunk has arrived.
pub(super) struct Download {
    stream: SnapshotStream,
    first: Bytes,
    moment: Moment,
}

impl Download {
    pub(super) fn begin(source: &Source) -> Result<Download, Error> {
        let mut stream = source.state()?;
        let time_ms = source.time_ms()?;
        let first = source.block_on(stream.next())?.unwrap_or_default();
        let revision = Replay::revision_of(&first).ok_or(Error::UnknownState)?;
        let moment = Moment { index: stream.point().position.index.0, revision, time_ms };
        Ok(Download { stream, first, moment })
    }

    /// The end of a chain that begins with this state.
    pub(super) fn chain_end(&self) -> ChainEnd {
        let (latest, term) = (self.moment, self.stream.point().position.term.0);
        ChainEnd { index: latest.index, term, checksum: None, latest, until_ms: latest.time_ms }
    }

    /// Writes all parts, and returns the description that makes them a base.
    pub(super) fn upload(
        mut self,
        source: &Source,
        archive: &Archive,
        segment: SegmentId,
    ) -> Result<Base, Error> {
        let point = self.stream.point();
        let mut base = Base {
            id: BaseId { index: self.moment.index, segment },
            moment: self.moment,
            term: point.position.term.0,
            configuration: BASE64_STANDARD.encode(point.configuration.encode()),
            parts: 0,
            bytes: 0,
            recipients: archive.keys.recipient_names(),
        };
        let (cluster_id, mut part, mut file) =
            (source.cluster_id(), self.first.to_vec(), Vec::new());
        let mut part_bytes = PART_BYTES_FIRST;
        loop {
            let chunk = source.block_on(self.stream.next())?;
            if part.len() >= part_bytes || chunk.is_none() {
                let id = PartId { base: base.id, number: base.parts };
                archive.encode((id, &cluster_id), &(), &part, &mut file)?;
                let start = Instant::now();
                archive.create(id, &file)?;
                part_bytes = next_part_bytes(part_bytes, file.len(), start.elapsed());
                (base.parts, base.bytes) = (base.parts + 1, base.bytes + part.len() as u64);
                part.clear();
            }
            let Some(chunk) = chunk else { return Ok(base) };
            part.extend_from_slice(&chunk);
        }
    }
}

/// The size of the next part, which may not compress at all, after a file has been uploaded.
fn next_part_bytes(part_bytes: usize, file_bytes: usize, took: Duration) -> usize {
    let in_time = (file_bytes as f64 * PART_TIME.div_duration_f64(took)) as usize;
    // The time of a short upload is mostly latency, so it shows only that the link is no slower.
    let bytes = if took < PART_TIME { in_time.max(part_bytes) } else { in_time };
    bytes.clamp(PART_BYTES_MIN, PART_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_size_of_a_part_follows_the_rate_of_the_link() {
        let next = |file_bytes, ms| next_part_bytes(1 << 20, file_bytes, Duration::from_millis(ms));
        assert_eq!(next(1_200_000, 8000), 600_000);
        assert_eq!(next(1_000_000, 60_000), PART_BYTES_MIN);
        assert_eq!(next(1_000_000, 0), PART_BYTES_MAX);
        // A part that compresses well proves no higher rate, and no lower one.
        assert_eq!(next(15_000, 100), 1 << 20);
    }
}
