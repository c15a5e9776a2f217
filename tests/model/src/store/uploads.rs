//! Uploads in the model. It never has enough of them to reach the store's limit on their size.

use kvstore::store::Extension;
use kvstore::store::command::{EncodedBody, EncodedCommand};
use kvstore::store::upload::{TxnPayload, UPLOAD_MINUTES_MAX, UPLOADS_MAX, UploadId, UploadPart};

/// The unfinished uploads, and how often the log held each case.
#[derive(Debug, Default)]
pub struct ModelUploads {
    /// The bytes so far and the first minute after them, in the order of the last parts.
    open: Vec<(UploadId, Vec<u8>, Option<u32>)>,
    joined: u64,
    incomplete: u64,
}

impl ModelUploads {
    /// The cases, by their names in the simulator's report.
    #[must_use]
    pub fn named(&self) -> [(&'static str, u64); 2] {
        [("large_txn_joined", self.joined), ("large_txn_incomplete", self.incomplete)]
    }

    pub(super) fn add(&mut self, part: &UploadPart) {
        let bytes = self.continued_by(part);
        self.open.extend(bytes.map(|bytes| (part.upload, bytes, None)));
        self.open.drain(..self.open.len().saturating_sub(UPLOADS_MAX));
    }

    pub(super) fn on_minute(&mut self, minute: u32) {
        self.open.retain_mut(|(_, _, since)| {
            since.get_or_insert(minute).abs_diff(minute) < UPLOAD_MINUTES_MAX
        });
    }

    /// Replaces a large transaction whose parts are complete with the transaction itself.
    pub(super) fn join(&mut self, command: &mut EncodedCommand<'_>) {
        let EncodedBody::Extension(extension) = &mut command.body else { return };
        let Extension::LargeTxn(large) = &**extension else { return };
        let Some(bytes) = self.continued_by(&large.last) else { return self.incomplete += 1 };
        self.joined += u64::from(large.last.offset > 0);
        let TxnPayload { txn, reads } = TxnPayload::from_bytes(&bytes).expect("it was valid");
        **extension = Extension::Txn(txn);
        command.envelope.get_or_insert_default().reads = reads;
    }

    fn continued_by(&mut self, part: &UploadPart) -> Option<Vec<u8>> {
        let earlier = self.open.extract_if(.., |(id, ..)| *id == part.upload).last();
        let earlier = earlier.map(|(_, bytes, _)| bytes).unwrap_or_default();
        (earlier.len() as u64 == part.offset).then(|| [&earlier[..], &part.bytes].concat())
    }
}
