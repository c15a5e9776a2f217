//! The parts of the transactions that are being uploaded. They are replicated state, so an upload
//! continues after a failover, and on a server that has installed a snapshot.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{LargeTxn, TxnPayload, UploadId, UploadPart};
use crate::store::digest::Digest;

/// The maximum number of uploads. Beyond it, the one that was continued least recently is dropped.
pub const UPLOADS_MAX: usize = 256;

/// The same for their total size.
const UPLOADS_BYTES_MAX: u64 = 256 << 20;

/// An upload is dropped when the leader's clock has moved this far without a further part.
pub const UPLOAD_MINUTES_MAX: u32 = 2;

/// The size of a record in a snapshot without its piece, at most.
const RECORD_OVERHEAD_BYTES: u64 = 48;

/// All uploads. A clone takes constant time.
#[derive(Clone, Debug, Default)]
pub(in crate::store) struct Uploads {
    /// The upload that was continued last is at the end.
    list: Arc<Vec<Upload>>,
}

#[derive(Clone, Debug)]
struct Upload {
    id: UploadId,
    pieces: Vec<Bytes>,
    /// The total size of the pieces.
    bytes: u64,
    /// The first minute that was marked after the last part.
    idle_since: Option<u32>,
}

/// One part in a snapshot.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::store) struct UploadRecord {
    pub(in crate::store) part: UploadPart,
    idle_since: Option<u32>,
}

impl Uploads {
    /// Adds a part. If the earlier parts are missing, the upload cannot succeed and is dropped.
    pub(in crate::store) fn add(&mut self, part: &UploadPart) {
        let Some(mut upload) = self.take_before(part) else { return };
        upload.pieces.push(part.bytes.clone());
        upload.bytes += part.bytes.len() as u64;
        upload.idle_since = None;
        Arc::make_mut(&mut self.list).push(upload);
        while self.list.len() > UPLOADS_MAX || self.bytes() > UPLOADS_BYTES_MAX {
            Arc::make_mut(&mut self.list).remove(0);
        }
    }

    /// Ends an upload, and returns its transaction if it is complete.
    pub(in crate::store) fn finish(&mut self, txn: &LargeTxn) -> Option<TxnPayload> {
        let mut pieces = self.take_before(&txn.last)?.pieces;
        pieces.push(txn.last.bytes.clone());
        TxnPayload::from_bytes(&pieces.concat())
    }

    /// Removes the upload of `part`, and returns it if it has exactly the earlier parts.
    fn take_before(&mut self, part: &UploadPart) -> Option<Upload> {
        let upload = match self.list.iter().position(|upload| upload.id == part.upload) {
            Some(position) => Arc::make_mut(&mut self.list).remove(position),
            None => Upload { id: part.upload, pieces: Vec::new(), bytes: 0, idle_since: None },
        };
        (upload.bytes == part.offset).then_some(upload)
    }

    /// Drops the uploads that their servers have abandoned.
    pub(in crate::store) fn on_minute(&mut self, minute: u32) {
        if self.list.is_empty() {
            return;
        }
        // The clock of a new leader may be behind that of the previous one.
        Arc::make_mut(&mut self.list).retain_mut(|upload| {
            upload.idle_since.get_or_insert(minute).abs_diff(minute) < UPLOAD_MINUTES_MAX
        });
    }

    fn bytes(&self) -> u64 {
        self.list.iter().map(|upload| upload.bytes).sum()
    }

    pub(in crate::store) fn records(&self) -> impl Iterator<Item = UploadRecord> {
        self.list.iter().flat_map(|upload| {
            upload.pieces.iter().scan(0, |next, piece| {
                let offset = std::mem::replace(next, *next + piece.len() as u64);
                let part = UploadPart { upload: upload.id, offset, bytes: piece.clone() };
                Some(UploadRecord { part, idle_since: upload.idle_since })
            })
        })
    }

    /// Adds the next record of a snapshot.
    pub(in crate::store) fn restore(&mut self, record: &UploadRecord) {
        self.add(&record.part);
        if let Some(upload) = Arc::make_mut(&mut self.list).last_mut() {
            upload.idle_since = record.idle_since;
        }
    }

    pub(in crate::store) fn records_bytes_max(&self) -> u64 {
        let pieces: usize = self.list.iter().map(|upload| upload.pieces.len()).sum();
        self.bytes() + pieces as u64 * RECORD_OVERHEAD_BYTES
    }

    /// Without uploads it adds nothing, so the digest of the lower levels is unchanged.
    pub(in crate::store) fn digest(&self, digest: &mut Digest) {
        for upload in self.list.iter() {
            digest.encoded(&(upload.id, upload.idle_since));
            upload.pieces.iter().for_each(|piece| digest.bytes(piece));
        }
    }
}
