//! Snapshots that list [attachments](super::super::attachments): which files they keep, and how
//! those are transferred to another server.
//!
//! The receiver first gets the snapshot file, and then each listed attachment that it lacks. An
//! attachment is transferred like a snapshot, and is identified by the position of the snapshot and
//! its own size and hash. Attachments that have arrived are not sent again, even for a later
//! snapshot.

use std::io;

use wal::File;
use wal::disk::uninterrupted;

use super::super::attachments::{AttachmentId, Attachments};
use super::super::snapshot_file::{SnapshotError, SnapshotHeader};
use super::super::snapshot_reader::StateReader;
use super::{SnapshotStore, Stored, part_index, part_name};
use crate::node::SnapshotId;

/// The attachments that a received snapshot file still needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Lacking {
    /// The attachment to fetch now. Its empty file has been created.
    pub(crate) next: SnapshotId,
    /// The others, in the order in which they will be fetched.
    pub(crate) later: Vec<SnapshotId>,
    /// The total size of `next` and `later`.
    pub(crate) bytes: u64,
}

fn attachment_id(file: SnapshotId) -> AttachmentId {
    AttachmentId { hash: file.hash, bytes: file.bytes }
}

impl SnapshotStore {
    pub(crate) fn attachments(&self) -> &Attachments {
        &self.attachments
    }

    /// The attachments that the snapshot file of this name lists.
    fn listed_by(&self, name: &str) -> io::Result<Vec<AttachmentId>> {
        self.listed_in(self.disk.open(name)?.as_ref(), name)
    }

    fn listed_in(&self, file: &dyn File, name: &str) -> io::Result<Vec<AttachmentId>> {
        let header = SnapshotHeader::read(file, name).map_err(io::Error::other)?;
        StateReader::with_header(file, header, &self.stop).attachments()
    }

    /// The attachments of a snapshot whose file is intact or can be repaired from its parity.
    pub(in crate::storage) fn attachments_of(
        &self,
        stored: Stored,
    ) -> io::Result<Vec<AttachmentId>> {
        self.listed_by(&stored.name()).or_else(|error| {
            self.listed_in(&self.open_mended(stored).ok_or(error)?, &stored.name())
        })
    }

    /// Whether the file of an abandoned transfer should stay while `next` is received. Its list
    /// keeps the attachments that have arrived, most of which `next` lists too.
    pub(super) fn keeps_attachments(&self, part: &str, next: SnapshotId) -> bool {
        self.free_bytes() >= next.bytes && self.listed_by(part).is_ok_and(|list| !list.is_empty())
    }

    /// Removes the attachments that nothing needs. It removes none while the list of a snapshot
    /// cannot be read.
    pub(super) fn remove_unused_attachments(&self) -> io::Result<()> {
        self.attachments.remove_unused(|| {
            let mut listed = Vec::new();
            for name in self.disk.list()? {
                if let Some(stored) = Stored::parse(&name) {
                    listed.extend(self.listed_by(&stored.name())?);
                } else if part_index(&name).is_some() {
                    // An incomplete file has no list yet. Its attachments can be fetched again.
                    listed.extend(self.listed_by(&name).unwrap_or_default());
                }
            }
            Ok(listed)
        })
    }

    /// Reads a chunk of an attachment for sending.
    pub(crate) fn read_attachment_chunk(
        &self,
        file: SnapshotId,
        offset: u64,
        bytes: u64,
    ) -> io::Result<Vec<u8>> {
        let mut chunk = vec![0; usize::try_from(bytes).unwrap_or(0)];
        self.attachments.read_chunk(attachment_id(file), offset, &mut chunk).map(|()| chunk)
    }

    /// Verifies `file`, if it is an attachment of this snapshot.
    pub(crate) fn check_attachment(
        &self,
        snapshot: SnapshotId,
        file: SnapshotId,
    ) -> Result<(), SnapshotError> {
        let (stored, id) = (self.find(snapshot)?, attachment_id(file));
        let checked =
            self.listed_by(&stored.name()).and_then(|listed| match listed.contains(&id) {
                true => self.attachments.verify(id),
                false => Ok(()),
            });
        checked.map_err(|error| self.read_error(stored, error))
    }

    /// Prepares to receive the next attachment of a snapshot whose own file is complete. Returns
    /// `None` if it lacks none.
    pub(crate) fn begin_attachment(
        &self,
        snapshot: SnapshotId,
    ) -> Result<Option<Lacking>, SnapshotError> {
        let name = part_name(snapshot);
        // `finish_receiving` rejects a file whose list is damaged.
        let listed = self.listed_by(&name).unwrap_or_default();
        if listed.is_empty() {
            return Ok(None);
        }
        let begin = || -> io::Result<Option<Lacking>> {
            for other in self.disk.list()?.iter().filter(|it| part_index(it).is_some()) {
                if *other != name {
                    self.remove_if_there(other)?;
                }
            }
            let lacking = self.attachments.lacking(listed)?;
            let file = |&AttachmentId { hash, bytes }| SnapshotId { hash, bytes, ..snapshot };
            let mut files = lacking.iter().map(file);
            let Some(next) = files.next() else { return Ok(None) };
            let bytes = lacking.iter().fold(0, |sum: u64, id| sum.saturating_add(id.bytes));
            if let Err(error) = self.release_for(bytes) {
                // The attachments that have arrived would keep the disk full.
                self.remove_if_there(&name)?;
                self.remove_unused_attachments()?;
                let what = format!(
                    "its attachments need {bytes} more bytes ({error}); enlarge the disk, or \
                     replace this member"
                );
                return Err(io::Error::new(error.kind(), what));
            }
            drop(self.disk.create(&part_name(next))?);
            Ok(Some(Lacking { next, later: files.collect(), bytes }))
        };
        begin().map_err(|source| self.write_error(&name, source))
    }

    /// Verifies a received attachment, and renames it to its final name.
    pub(crate) fn finish_attachment(&self, file: SnapshotId) -> Result<(), SnapshotError> {
        let name = part_name(file);
        let published = self.disk.open(&name).and_then(|part| {
            uninterrupted(|| part.sync_all())?;
            self.attachments.publish(&name, attachment_id(file))
        });
        published.map(drop).map_err(|error| match error.kind() {
            io::ErrorKind::InvalidData => {
                SnapshotError::Damaged { path: self.disk.path(&name), what: "hash mismatch".into() }
            }
            _ => self.write_error(&name, error),
        })
    }
}
