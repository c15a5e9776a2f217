//! The time at which this server bootstrapped its cluster, which is only displayed. A server whose
//! disk is not mounted may bootstrap a new, empty cluster, so its status shows a bootstrap for the
//! first day. Earlier versions neither write nor read the file.

use std::io;

use wal::Disk;

use super::atomic_file::{read_note, replace_file};
use super::data_dir::{DataDir, DataDirError};

/// The file's name. It contains the Unix time in seconds, as a decimal number.
const NAME: &str = "founded-at";

impl DataDir {
    /// Records that this server bootstrapped its cluster at this Unix time, in seconds.
    ///
    /// # Errors
    /// The disk failed.
    pub fn note_founded_at(&self, seconds: u64) -> Result<(), DataDirError> {
        write(self.notes().as_ref(), seconds)
            .map_err(|source| DataDirError::Io { path: self.path(NAME), source })
    }

    /// The Unix time in seconds at which this server bootstrapped its cluster. `None` if it did
    /// not, or if the file is missing or unreadable, which is harmless.
    #[must_use]
    pub fn founded_at(&self) -> Option<u64> {
        read(self.notes().as_ref())
    }
}

fn write(disk: &dyn Disk, seconds: u64) -> io::Result<()> {
    let note = format!("{seconds}\n");
    let written =
        replace_file(disk, NAME, |file| wal::disk::write_all_at(file, note.as_bytes(), 0));
    written.map(drop)
}

fn read(disk: &dyn Disk) -> Option<u64> {
    let note = read_note(disk, NAME).ok()??.ok()?;
    note.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use wal::sim_disk::SimDisk;

    #[test]
    fn what_is_noted_is_read_and_anything_else_is_nothing() {
        let disk = SimDisk::new();
        assert_eq!(read(disk.disk().as_ref()), None);
        for seconds in [1_766_372_810, 7] {
            write(disk.disk().as_ref(), seconds).unwrap();
            assert_eq!(read(disk.disk().as_ref()), Some(seconds));
        }
        assert!(disk.corrupt(NAME, |bytes| bytes[0] = b'?'));
        assert_eq!(read(disk.disk().as_ref()), None);
    }
}
