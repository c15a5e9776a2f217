//! Copies the cluster's state into the parts of a base.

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

/// A server closes a stream that is not read for 30 seconds, so a part must upload in less.
const PART_BYTES: usize = 8 << 20;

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
        loop {
            let chunk = source.block_on(self.stream.next())?;
            if part.len() >= PART_BYTES || chunk.is_none() {
                let id = PartId { base: base.id, number: base.parts };
                archive.encode((id, &cluster_id), &(), &part, &mut file)?;
                archive.create(id, &file)?;
                (base.parts, base.bytes) = (base.parts + 1, base.bytes + part.len() as u64);
                part.clear();
            }
            let Some(chunk) = chunk else { return Ok(base) };
            part.extend_from_slice(&chunk);
        }
    }
}
