//! Where an archive is: in a directory, or in an object store.

mod cloud;
mod directory;

use self::directory::Directory;
use crate::destination::{Destination, Service, StorageOptions};
use crate::settings::SettingsError;

#[derive(Debug)]
pub(crate) struct StorageError {
    pub(crate) text: String,
    pub(crate) kind: StorageErrorKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StorageErrorKind {
    /// The same request may succeed later.
    Transient,
    /// It fails until a setting or a permission is changed.
    Refused,
    /// The file is in an archive tier, and cannot be read until it is rehydrated.
    Archived,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Listed {
    pub(crate) bytes: u64,
    /// When the file was written, on the clock of the storage.
    pub(crate) written_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Created {
    New,
    Exists,
}

#[derive(Debug)]
pub(crate) struct Page {
    pub(crate) files: Vec<(String, Listed)>,
    pub(crate) next: Option<String>,
}

/// Files that are created whole and never replaced. Paths are relative to the archive.
pub(crate) trait Storage: Send + Sync {
    /// The full path or URL.
    fn location(&self, path: &str) -> String;

    /// Makes a directory ready for [`create`](Self::create).
    fn prepare(&self, directory: &str) -> Result<(), StorageError>;

    /// Lists a directory, which may not exist. `token` is the `next` of the previous page.
    fn list(&self, directory: &str, token: Option<&str>) -> Result<Page, StorageError>;

    fn exists(&self, path: &str) -> Result<bool, StorageError>;

    /// Reads a file, but no more of it than a valid one can have.
    fn read(&self, path: &str) -> Result<Option<Vec<u8>>, StorageError>;

    /// Creates a file atomically and durably, unless it exists.
    fn create(&self, path: &str, content: &[u8]) -> Result<Created, StorageError>;

    /// Removes a file, if it exists.
    fn remove(&self, path: &str) -> Result<(), StorageError>;

    /// Whether the last created file has shown that a removal frees no space.
    fn keeps_removed_files(&self) -> bool {
        false
    }
}

pub(crate) fn open(
    destination: &Destination,
    options: &StorageOptions,
) -> Result<Box<dyn Storage>, SettingsError> {
    match destination {
        Destination::Directory(_) if options.is_given() => Err(SettingsError::new(
            "an option for a bucket was given, but DEST is a local directory",
        )
        .hint("write DEST as s3://BUCKET/PREFIX")),
        Destination::Directory(path) => Ok(Box::new(Directory(path.clone()))),
        Destination::Bucket(url) if url.service != Service::S3 && options.is_for_s3() => Err(
            SettingsError::new("an option for S3 was given, but DEST does not start with s3://")
                .hint("for the variables of Google and Azure, see: kvctl help backup"),
        ),
        Destination::Bucket(url) => Ok(Box::new(cloud::Bucket::new(url, options)?)),
    }
}
