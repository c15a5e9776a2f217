//! The address in a server's settings, after the cluster has given that server another one. The
//! note tells such outdated settings from those of a server that was moved. Earlier versions ignore
//! the file.

use super::atomic_file::{read_note, set_note};
use super::data_dir::{DataDir, DataDirError};

const NAME: &str = "stale-address";

impl DataDir {
    /// The address that was [noted](Self::note_stale_address), if it can be read.
    #[must_use]
    pub fn stale_address(&self) -> Option<String> {
        Some(read_note(self.notes().as_ref(), NAME).ok()??.ok()?.trim().to_owned())
    }

    /// Notes durably that this address is outdated, or removes the note.
    ///
    /// # Errors
    /// The disk failed.
    pub fn note_stale_address(&self, address: Option<&str>) -> Result<(), DataDirError> {
        if self.stale_address().as_deref() == address {
            return Ok(());
        }
        let note = address.map(|address| format!("{address}\n"));
        set_note(self.notes().as_ref(), NAME, note.as_deref())
            .map_err(|source| DataDirError::Io { path: self.path(NAME), source })
    }
}
