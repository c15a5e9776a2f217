//! `-` instead of a file. A snapshot begins with its length and its hash, which are known only at
//! its end, and it is not read in one direction either. A pipe allows neither, so the snapshot is
//! kept in a temporary file without a name, which the system removes when this process ends.

use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use wal::{Disk, File, disk::Lock};

use crate::exit::Exit;
use crate::failure::Failure;

/// What the snapshot is called on this disk. There is no other.
pub(super) const NAME: &str = "-";

/// Whether standard output or input is meant.
pub(super) fn is_meant(path: &Path) -> bool {
    path == Path::new(NAME)
}

/// A disk that holds one file, which has no name.
#[derive(Debug)]
pub(super) struct Unnamed {
    file: Arc<fs::File>,
}

impl Unnamed {
    /// An empty file, where temporary files lie.
    pub(super) fn new() -> Result<Arc<Unnamed>, Failure> {
        let file = tempfile::tempfile().map_err(|error| no_room(&std::env::temp_dir(), &error))?;
        Ok(Unnamed::of(file))
    }

    /// A disk with this file.
    pub(super) fn of(file: fs::File) -> Arc<Unnamed> {
        Arc::new(Unnamed { file: Arc::new(file) })
    }

    /// Copies all of it to standard output, and empties it. Fails if any byte cannot be written.
    pub(super) async fn print(&self) -> Result<(), Failure> {
        let file = Arc::clone(&self.file);
        // On another thread, so that Ctrl-C works meanwhile.
        let copying = tokio::task::spawn_blocking(move || {
            let mut stdout = io::stdout().lock();
            // `write_at` has not moved the file's position, so this begins at the start.
            io::copy(&mut &*file, &mut stdout)?;
            stdout.flush()?;
            // Freeing gigabytes at once would stall a server on the same disk.
            let _ = wal::free_gradually(&file);
            Ok(())
        });
        let copied = copying.await.map_err(io::Error::other).and_then(|copied| copied);
        copied.map_err(|error| {
            let what = format!("cannot write the snapshot to standard output: {error}");
            Failure::new(Exit::Unexpected, what).detail("the output is incomplete")
        })
    }
}

/// The failure to write a temporary file in this directory.
pub(super) fn no_room(directory: &Path, error: &io::Error) -> Failure {
    let what = format!("cannot buffer the snapshot in {}: {error}", directory.display());
    Failure::new(Exit::Unexpected, what).hint("set TMPDIR to use another directory")
}

/// What this disk does not do.
fn unsupported<T>() -> io::Result<T> {
    Err(io::ErrorKind::Unsupported.into())
}

impl Disk for Unnamed {
    fn list(&self) -> io::Result<Vec<String>> {
        Ok(Vec::new())
    }

    fn open(&self, _: &str) -> io::Result<Box<dyn File>> {
        Ok(Box::new(Content(Arc::clone(&self.file))))
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn File>> {
        self.open(name)
    }

    fn rename(&self, _: &str, _: &str) -> io::Result<()> {
        Ok(())
    }

    fn rename_new(&self, _: &str, _: &str) -> io::Result<()> {
        Ok(())
    }

    fn remove(&self, _: &str) -> io::Result<()> {
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    fn lock(&self, _: &str) -> io::Result<Lock> {
        unsupported()
    }

    fn subdirectory(&self, _: &str) -> io::Result<Arc<dyn Disk>> {
        unsupported()
    }

    fn room(&self) -> io::Result<u64> {
        Ok(u64::MAX)
    }

    fn path(&self, _: &str) -> String {
        "the snapshot".to_owned()
    }
}

/// The bytes of the file. They need not be durable, but they are synced as they are written:
/// otherwise the kernel writes them in bursts, which stall a server on the same disk.
#[derive(Debug)]
struct Content(Arc<fs::File>);

impl File for Content {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        FileExt::read_at(&*self.0, buffer, offset)
    }

    fn write_at(&self, buffer: &[u8], offset: u64) -> io::Result<usize> {
        FileExt::write_at(&*self.0, buffer, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    fn sync_all(&self) -> io::Result<()> {
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn drop_cache(&self) -> io::Result<()> {
        Ok(())
    }
}
