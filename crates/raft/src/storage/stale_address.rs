//! Records a server's configured address after the cluster has given that server another one. This
//! distinguishes an outdated configuration from that of a server that was moved. Earlier versions
//! ignore the file.

use super::atomic_file::{read_note, set_note};
use super::data_dir::{DataDir, DataDirError};

const NAME: &str = "stale-address";

impl DataDir {
    /// The [recorded](Self::note_stale_address) outdated address, if it is readable.
    #[must_use]
    pub fn stale_address(&self) -> Option<String> {
        Some(read_note(self.notes().as_ref(), NAME).ok()??.ok()?.trim().to_owned())
    }

    /// Durably records that this address is outdated, or removes the record if it is `None`.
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
