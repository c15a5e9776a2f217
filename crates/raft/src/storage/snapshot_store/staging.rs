//! A directory in which a tool builds snapshots with attachments, before the server that will start
//! from one of them has a data directory. That directory later gets links to the same files.

use std::io::{self, Read, Write};
use std::sync::Arc;

use wal::Disk;

use super::super::attachments::{
    Attachment, AttachmentSettings, Attachments, EXTENSION, read_list,
};
use super::super::snapshot_file::SnapshotHeader;
use super::super::snapshot_reader::StateReader;
use super::{Origin, SnapshotOptions, SnapshotStore, Stored};
use crate::node::SnapshotPoint;

/// Durably gives the staged file of the first name the second name in the directory of snapshots.
pub type LinkFile<'a> = &'a dyn Fn(&str, &str) -> io::Result<()>;

/// The snapshots have names that the caller chooses. An attachment stays while it is in use.
#[derive(Clone, Debug)]
pub struct StagedSnapshots(SnapshotStore);

impl StagedSnapshots {
    /// Opens a directory that the caller has locked. It syncs after each `piece_bytes_max`.
    ///
    /// # Errors
    /// The disk failed.
    pub fn open(
        disk: Arc<dyn Disk>,
        lock: wal::Lock,
        settings: AttachmentSettings,
        piece_bytes_max: u64,
    ) -> io::Result<Self> {
        let options = SnapshotOptions { piece_bytes_max, ..SnapshotOptions::default() };
        let store = SnapshotStore::new(disk, Arc::new(lock), options).writable(Some(settings));
        store.remove_unfinished().map(|()| Self(store))
    }

    /// The attachments of all its snapshots.
    #[must_use]
    pub fn attachments(&self) -> &Attachments {
        &self.0.attachments
    }

    /// Durably writes or replaces a snapshot of a state of this version.
    ///
    /// # Errors
    /// The disk or `state` failed, or a listed attachment is missing.
    pub fn write(
        &self,
        name: &str,
        point: &SnapshotPoint,
        (version, listed): (u16, &[Attachment]),
        state: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> io::Result<()> {
        let is_complete = || self.require(listed);
        self.0.write_next(point, (version, listed), state, is_complete, name).map(drop)
    }

    /// Checks that these attachments exist, without reading them.
    ///
    /// # Errors
    /// One of them is missing, or is known to be damaged.
    pub fn require(&self, listed: &[Attachment]) -> io::Result<()> {
        match self.attachments().lacking(listed.iter().map(Attachment::id).collect())?.first() {
            Some(id) => Err(io::Error::other(format!("{} is missing", id.name(EXTENSION)))),
            None => Ok(()),
        }
    }

    /// Passes the state of a snapshot and its attachments to `read`, which must consume the state.
    ///
    /// # Errors
    /// The snapshot is missing or damaged, or `read` failed.
    pub fn read<T>(
        &self,
        name: &str,
        read: impl FnOnce(&mut dyn Read, Vec<Attachment>) -> io::Result<T>,
    ) -> io::Result<T> {
        let file = self.0.disk.open(name)?;
        let header = SnapshotHeader::read(file.as_ref(), name).map_err(io::Error::other)?;
        let has_attachments = header.has_attachments;
        let decode = |input: &mut dyn Read| {
            let ids = if has_attachments { read_list(input)? } else { Vec::new() };
            read(input, self.attachments().open(&ids)?)
        };
        let reader = StateReader::with_header(file.as_ref(), header, &self.0.stop);
        reader.decode(decode).map(|(_, result)| result)
    }

    /// Removes the attachments that are not in use. None of them may have been linked.
    ///
    /// # Errors
    /// The disk failed.
    pub fn remove_unused(&self) -> io::Result<()> {
        self.attachments().remove_unused(|| Ok(Vec::new()))
    }

    /// Links a snapshot and its attachments, and returns where that snapshot ends.
    pub(in crate::storage) fn link(
        &self,
        name: &str,
        link: LinkFile<'_>,
    ) -> io::Result<SnapshotPoint> {
        let file = self.0.disk.open(name)?;
        let header = SnapshotHeader::read(file.as_ref(), name).map_err(io::Error::other)?;
        let (position, configuration) = (header.id.position, header.configuration.clone());
        for id in StateReader::with_header(file.as_ref(), header, &self.0.stop).attachments()? {
            link(&id.name(EXTENSION), &id.name(EXTENSION))?;
        }
        link(name, &Stored { position, origin: Origin::Own }.name())?;
        Ok(SnapshotPoint { position, configuration })
    }
}
