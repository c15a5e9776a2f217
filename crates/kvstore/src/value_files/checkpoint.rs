//! How a checkpoint refers to the values in its files.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use raft::storage::{Attachment, AttachmentId};

use super::catalog::{Catalog, Name, Reference};
use super::file::ValueFile;
use super::value::{Place, StoredValue};
use super::{ValueFiles, locked};

/// The largest record of a [`Reference`], with its kind and its length.
pub(crate) const REFERENCE_BYTES_MAX: u64 = 30;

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
    /// It has the files and the places, if the snapshot only names its values.
    catalog: Option<Arc<Catalog>>,
}

impl ValueFiles {
    /// The files that have these values.
    pub(crate) fn files_of<'a>(
        values: impl Iterator<Item = &'a Arc<StoredValue>>,
    ) -> Vec<Attachment> {
        let (mut ids, mut files) = (BTreeSet::new(), Vec::new());
        for Place { file, .. } in values.filter_map(|value| value.place()) {
            files.extend(ids.insert(file.id()).then(|| file.attachment().clone()));
        }
        files
    }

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
        RestoredFiles { values, listed, opened: Vec::new(), catalog: None }
    }

    /// The files of an earlier import, for a snapshot that lists none.
    pub(crate) fn of_catalog(values: Arc<ValueFiles>, catalog: Arc<Catalog>) -> RestoredFiles {
        let mut files = RestoredFiles::new(values, catalog.listed.clone());
        files.open(&catalog.header_sizes);
        RestoredFiles { catalog: Some(catalog), ..files }
    }

    pub(crate) fn values(&self) -> &Arc<ValueFiles> {
        &self.values
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.listed.is_empty() && self.catalog.is_none()
    }

    /// Takes the [`header_sizes`](CheckpointFiles::header_sizes). False if they do not match.
    pub(crate) fn open(&mut self, header_sizes: &[u32]) -> bool {
        if self.catalog.is_some() {
            return header_sizes.is_empty();
        }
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
    /// `name` gets the length and the CRC-32 of the value.
    pub(crate) fn resolve(
        &self,
        head: Box<[u8]>,
        mut reference: Reference,
        length_max: u32,
        name: impl FnOnce((u32, u32)) -> Name,
    ) -> Option<Arc<StoredValue>> {
        let content = (reference.length, reference.checksum);
        if let Some(catalog) = &self.catalog {
            reference = catalog.find(&name(content))?.reference;
        }
        let place = self.place(reference).filter(|_| reference.length <= length_max)?;
        let value = StoredValue::new(&self.values, head, content);
        value.move_to(place);
        Some(value)
    }

    pub(super) fn place(&self, reference: Reference) -> Option<Place> {
        let Reference { offset, bytes, length, .. } = reference;
        let file = Arc::clone(self.opened.get(reference.position())?);
        let is_inside = u64::from(offset) + u64::from(bytes) <= file.attachment().bytes();
        (is_inside && bytes <= length).then_some(Place { file, offset, bytes })
    }
}

impl std::fmt::Debug for RestoredFiles {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_list().entries(&self.listed).finish()
    }
}
