//! A disk on which a test decides what happens when a value file is opened. It allows no idle
//! files, so every read of a stored value opens its file.

use std::sync::Arc;
use std::{fmt, io};

use wal::disk::FileId;
use wal::{Disk, File, Lock};

/// Opens a value file in place of the directory that it is given.
pub type OpenValueFile = dyn Fn(&dyn Disk, &str) -> io::Result<Box<dyn File>> + Send + Sync;

/// Passes everything else on to another disk.
pub struct InterceptedDisk {
    disk: Arc<dyn Disk>,
    open: Arc<OpenValueFile>,
}

impl InterceptedDisk {
    /// Intercepts `disk` and its subdirectories.
    pub fn around(disk: Arc<dyn Disk>, open: Arc<OpenValueFile>) -> Arc<dyn Disk> {
        Arc::new(InterceptedDisk { disk, open })
    }
}

impl Disk for InterceptedDisk {
    fn open(&self, name: &str) -> io::Result<Box<dyn File>> {
        if name.ends_with(".data") { (self.open)(&*self.disk, name) } else { self.disk.open(name) }
    }

    fn subdirectory(&self, name: &str) -> io::Result<Arc<dyn Disk>> {
        Ok(InterceptedDisk::around(self.disk.subdirectory(name)?, Arc::clone(&self.open)))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.disk.list()
    }

    fn subdirectories(&self) -> io::Result<Vec<String>> {
        self.disk.subdirectories()
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn File>> {
        self.disk.create(name)
    }

    fn file_id(&self, name: &str) -> io::Result<FileId> {
        self.disk.file_id(name)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn rename_new(&self, from: &str, to: &str) -> io::Result<()> {
        self.disk.rename_new(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.disk.remove(name)
    }

    fn remove_gradually(&self, name: &str) -> io::Result<()> {
        self.disk.remove_gradually(name)
    }

    fn sync(&self) -> io::Result<()> {
        self.disk.sync()
    }

    fn lock(&self, name: &str) -> io::Result<Lock> {
        self.disk.lock(name)
    }

    fn room(&self) -> io::Result<u64> {
        self.disk.room()
    }

    fn path(&self, name: &str) -> String {
        self.disk.path(name)
    }
}

impl fmt::Debug for InterceptedDisk {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.disk.fmt(formatter)
    }
}
