//! How a checkpoint refers to the values in its files.

use std::collections::BTreeMap;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use raft::storage::{Attachment, AttachmentId};
use serde::{Deserialize, Serialize};

use super::file::ValueFile;
use super::value::{Place, StoredValue};
use super::{ValueFiles, locked};

/// The largest record of a [`Reference`], with its kind and its length.
pub(crate) const REFERENCE_BYTES_MAX: u64 = 30;

/// A value in an attachment of a checkpoint. The order of the fields is part of the format.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Reference {
    /// The position of the file in the list of attachments.
    file: u32,
    offset: u32,
    bytes: u32,
    length: u32,
    checksum: u32,
}

/// The files of a checkpoint that is being written.
pub(crate) struct CheckpointFiles {
    positions: BTreeMap<AttachmentId, u32>,
    header_sizes: Vec<u32>,
}

/// The files of a checkpoint that is being loaded. A self-contained snapshot has none.
pub(crate) struct RestoredFiles {
    values: Arc<ValueFiles>,
    listed: Vec<Attachment>,
    opened: Vec<Arc<ValueFile>>,
}

impl Reference {
    pub(crate) fn length(&self) -> u32 {
        self.length
    }
}

impl ValueFiles {
    /// Returns `None` unless `listed` is what [`prepare_checkpoint`](Self::prepare_checkpoint) has
    /// last returned.
    pub(crate) fn checkpoint_files(&self, listed: &[Attachment]) -> Option<CheckpointFiles> {
        let files = locked(&self.files).clone();
        let sizes = BTreeMap::from_iter(files.iter().map(|it| (it.id(), it.header_bytes())));
        let ids = || listed.iter().map(Attachment::id);
        let header_sizes = ids().map(|id| sizes.get(&id).copied()).collect::<Option<_>>()?;
        Some(CheckpointFiles { positions: ids().zip(0..).collect(), header_sizes })
    }
}

impl CheckpointFiles {
    /// The size of the header of each file.
    pub(crate) fn header_sizes(&self) -> &[u32] {
        &self.header_sizes
    }

    /// Returns `None` for a value that is in none of these files. The checkpoint must contain it.
    pub(crate) fn reference(&self, value: &StoredValue) -> Option<Reference> {
        let Place { file, offset, bytes } = value.place()?;
        let file = *self.positions.get(&file.id())?;
        Some(Reference { file, offset, bytes, length: value.length(), checksum: value.checksum() })
    }
}

impl RestoredFiles {
    pub(crate) fn new(values: Arc<ValueFiles>, listed: Vec<Attachment>) -> RestoredFiles {
        RestoredFiles { values, listed, opened: Vec::new() }
    }

    pub(crate) fn values(&self) -> &Arc<ValueFiles> {
        &self.values
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.listed.is_empty()
    }

    /// Takes the [`header_sizes`](CheckpointFiles::header_sizes). False if they do not match.
    pub(crate) fn open(&mut self, header_sizes: &[u32]) -> bool {
        if header_sizes.len() != self.listed.len() || !self.opened.is_empty() {
            return false;
        }
        for (attachment, header_bytes) in self.listed.iter().zip(header_sizes) {
            let file = ValueFile::new(attachment.clone(), *header_bytes);
            file.is_new.store(false, Relaxed);
            self.opened.push(Arc::new(file));
        }
        self.values.update_files(|files| files.clone_from(&self.opened));
        true
    }

    /// Returns `None` if the reference is outside the files, or its value exceeds `length_max`.
    pub(crate) fn resolve(
        &self,
        head: Box<[u8]>,
        Reference { file, offset, bytes, length, checksum }: Reference,
        length_max: u32,
    ) -> Option<Arc<StoredValue>> {
        let file = Arc::clone(self.opened.get(file as usize)?);
        let end = u64::from(offset) + u64::from(bytes);
        if end > file.attachment().bytes() || bytes > length || length > length_max {
            return None;
        }
        let value = StoredValue::new(&self.values, head, (length, checksum));
        value.move_to(Place { file, offset, bytes });
        Some(value)
    }
}

// `SnapshotLoader` was released with these traits.
impl UnwindSafe for RestoredFiles {}
impl RefUnwindSafe for RestoredFiles {}

impl std::fmt::Debug for RestoredFiles {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_list().entries(&self.listed).finish()
    }
}
