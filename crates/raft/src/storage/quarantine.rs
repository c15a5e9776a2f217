//! The note that keeps a server [quarantined](crate::node::Node::set_quarantined) across restarts.
//! The application chooses its text. An unreadable note also quarantines the server.

use std::io;

use wal::Disk;

use super::atomic_file::{read_note, set_note};
use super::data_dir::{DataDir, DataDirError};
use super::quorum_loss::QuorumLossError;

const NAME: &str = "quarantined";

impl DataDir {
    /// The text of the note, if there is one. It is empty if the note cannot be read.
    ///
    /// # Errors
    /// The directory cannot be listed.
    pub fn quarantine_note(&self) -> Result<Option<String>, DataDirError> {
        let note = read_note(self.notes().as_ref(), NAME).map_err(|it| self.note_error(it))?;
        Ok(note.map(Result::unwrap_or_default))
    }

    /// Replaces or removes the note, durably.
    ///
    /// # Errors
    /// The disk failed.
    pub fn set_quarantine_note(&self, text: Option<&str>) -> Result<(), DataDirError> {
        set_note(self.notes().as_ref(), NAME, text).map_err(|it| self.note_error(it))
    }

    fn note_error(&self, source: io::Error) -> DataDirError {
        DataDirError::Io { path: self.path(NAME), source }
    }
}

/// Fails if the directory has the note, so that its state does not become that of a new cluster.
pub(super) fn check_not_quarantined(disk: &dyn Disk) -> Result<(), QuorumLossError> {
    let path = disk.path(NAME);
    match read_note(disk, NAME) {
        Ok(None) => Ok(()),
        Ok(Some(_)) => Err(QuorumLossError::Quarantined { path }),
        Err(source) => Err(DataDirError::Io { path, source }.into()),
    }
}
