//! An archive in a directory. Only its owner can read it.

use std::fs::{self, DirBuilder, File, Metadata};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, fchown, lchown};
use std::path::PathBuf;

use tempfile::NamedTempFile;

use super::{Created, Listed, Page, Storage, StorageError, StorageErrorKind};
use crate::envelope::FILE_BYTES_MAX;
use crate::layout::{FileName, Request, SegmentId};

pub(super) struct Directory(pub(super) PathBuf);

impl From<io::Error> for StorageError {
    fn from(error: io::Error) -> StorageError {
        StorageError { text: error.to_string(), kind: StorageErrorKind::Refused }
    }
}

fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

impl Directory {
    /// Identifies the user who has begun the archive. A manual run as root gives its files to that
    /// user, or the regular backup could not read them. Other users cannot, which is no error.
    fn owner(&self) -> Option<Metadata> {
        fs::metadata(self.0.join(SegmentId::DIRECTORY)).ok()
    }
}

impl Storage for Directory {
    fn location(&self, path: &str) -> String {
        if path.is_empty() { self.0.clone() } else { self.0.join(path) }.display().to_string()
    }

    fn prepare(&self, directory: &str) -> Result<(), StorageError> {
        let is_new = !self.exists(directory)?;
        DirBuilder::new().recursive(true).mode(0o700).create(self.0.join(directory))?;
        if is_new && let Some(owner) = self.owner() {
            let _ = lchown(self.0.join(directory), Some(owner.uid()), Some(owner.gid()));
        }
        File::open(&self.0)?.sync_all()?;
        // The parent may be unreadable, and then existed before.
        let _ = File::open(self.0.join("..")).and_then(|parent| parent.sync_all());
        // A crash leaves a staged file behind. But a staged request belongs to another process.
        if directory == Request::DIRECTORY {
            return Ok(());
        }
        let mut staged =
            self.list(directory, None)?.files.into_iter().filter(|it| it.0.starts_with(".tmp"));
        staged.try_for_each(|(name, _)| self.remove(&format!("{directory}/{name}")))
    }

    fn list(&self, directory: &str, _: Option<&str>) -> Result<Page, StorageError> {
        let mut files = Vec::new();
        for entry in unless_missing(fs::read_dir(self.0.join(directory)))?.into_iter().flatten() {
            let entry = entry?;
            let metadata = unless_missing(fs::metadata(entry.path()))?.filter(|it| it.is_file());
            let listed = metadata.map(|it| Listed {
                bytes: it.len(),
                written_ms: it.mtime().saturating_mul(1000).try_into().unwrap_or(0),
            });
            files.extend(entry.file_name().into_string().ok().zip(listed));
        }
        Ok(Page { files, next: None })
    }

    fn exists(&self, path: &str) -> Result<bool, StorageError> {
        Ok(fs::exists(self.0.join(path))?)
    }

    fn read(&self, path: &str) -> Result<Option<Vec<u8>>, StorageError> {
        let path = self.0.join(path);
        // Opening a named pipe would block.
        if unless_missing(fs::metadata(&path))?.is_none_or(|it| !it.is_file()) {
            return Ok(None);
        }
        let Some(file) = unless_missing(File::open(path))? else { return Ok(None) };
        let mut content = Vec::new();
        file.take(FILE_BYTES_MAX).read_to_end(&mut content)?;
        Ok(Some(content))
    }

    fn create(&self, path: &str, content: &[u8]) -> Result<Created, StorageError> {
        let path = self.0.join(path);
        let directory = path.parent().unwrap_or(&self.0);
        // A temporary file has mode 0600.
        let mut staged = NamedTempFile::new_in(directory)?;
        staged.write_all(content)?;
        let _ = self.owner().map(|it| fchown(&staged, Some(it.uid()), Some(it.gid())));
        staged.as_file().sync_all()?;
        // A stream of files must not displace a server's data from the page cache.
        #[cfg(target_os = "linux")]
        let _ = rustix::fs::fadvise(&staged, 0, None, rustix::fs::Advice::DontNeed);
        match staged.persist_noclobber(&path).map_err(io::Error::from) {
            Ok(_) => Ok(File::open(directory)?.sync_all().map(|()| Created::New)?),
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(Created::Exists),
            Err(error) => Err(error.into()),
        }
    }

    fn remove(&self, path: &str) -> Result<(), StorageError> {
        Ok(unless_missing(fs::remove_file(self.0.join(path))).map(drop)?)
    }
}
