//! Writes a file under a temporary name and then renames it, so that a server that watches the
//! path never reads a part of it.

use std::fs::{File, Metadata, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use tempfile::NamedTempFile;

/// A complete file that does not have its final name yet. Dropping it deletes it.
pub(crate) struct StagedFile {
    file: NamedTempFile,
    path: PathBuf,
}

impl StagedFile {
    /// Writes `content` durably next to `path`.
    pub(crate) fn new(path: &Path, content: &[u8], mode: u32) -> io::Result<StagedFile> {
        // A temporary file is created with mode 0600.
        let mut file = NamedTempFile::new_in(directory_of(path))?;
        file.write_all(content)?;
        file.as_file().set_permissions(Permissions::from_mode(mode))?;
        file.as_file().sync_all()?;
        Ok(StagedFile { file, path: path.to_owned() })
    }

    /// Gives the file the owner of another file. Only root can change the owner.
    pub(crate) fn own_like(&self, other: &Metadata) -> io::Result<()> {
        match self.file.as_file().metadata()?.uid() == other.uid() {
            true => Ok(()),
            false => fchown(self.file.as_file(), Some(other.uid()), Some(other.gid())),
        }
    }

    /// Renames the file, and fails if its path exists.
    pub(crate) fn create(self) -> io::Result<()> {
        wal::rename_new(self.file.path(), &self.path)?;
        File::open(directory_of(&self.path))?.sync_all()
    }

    /// Renames the file, and replaces an existing one.
    pub(crate) fn replace(self) -> io::Result<()> {
        self.file.persist(&self.path)?;
        File::open(directory_of(&self.path))?.sync_all()
    }
}

/// The directory that contains `path`.
pub(crate) fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}
