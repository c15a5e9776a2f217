//! Builds the first checkpoint of a server before that server has a directory.
//!
//! ```text
//! HASH.data   a value file
//! catalog     where those files have the values of an earlier import, which are only a cache
//! any name    a checkpoint
//! ```
//!
//! Each value is written once: the server's directory gets links to the same files.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use raft::bootstrap::InitialCluster;
use raft::node::{Configuration, Member, Position, SnapshotPoint};
use raft::storage::{Attachment, Disk, SnapshotOptions, StagedSnapshots, restore_staged_member};

use super::new_cluster::offline_log_options;
use crate::config::Config;
use crate::machine::checkpoint;
use crate::server::error::ServeError;
use crate::store::{Conversion, ConversionError, HistoryImport, References, Revision, Store};
use crate::value_files::{Catalog, RestoredFiles, ValueFiles, ValueImport, ValueOptions};

const CATALOG: &str = "catalog";
const SNAPSHOTS: &str = "snapshots";

/// There are more threads than cores, because each one often waits for the disk.
const URGENT_THREADS: usize = 4;

/// How much of the machine an import uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pace {
    /// Clients are waiting.
    Urgent,
    /// Another server is syncing its log to the same disk.
    Background,
}

/// The directory, which is locked.
#[derive(Debug)]
pub struct Staging {
    path: PathBuf,
    snapshots: StagedSnapshots,
    pace: Pace,
    kept: Mutex<Kept>,
}

/// What keeps value files on the disk, besides the stores.
#[derive(Debug, Default)]
struct Kept {
    /// The contents of the file `catalog`. Its value files are verified before they are used.
    saved: Arc<Catalog>,
    /// The catalog of the last import.
    imported: Arc<Catalog>,
    /// The revision up to which that catalog has all large values.
    imported_through: Revision,
    checkpoints: BTreeMap<String, Vec<Attachment>>,
}

impl Staging {
    /// Opens or creates the directory. A damaged catalog counts as an empty one.
    ///
    /// # Errors
    /// The disk failed, or with [`io::ErrorKind::WouldBlock`], another process has the directory.
    pub fn open(path: &Path, pace: Pace) -> io::Result<Staging> {
        let disk: Arc<dyn Disk> = wal::RealDisk::open(path)?;
        let options = ValueOptions { cache_bytes: 0, ..ValueOptions::default() };
        let piece_bytes = match pace {
            Pace::Urgent => 4 * options.file_bytes,
            Pace::Background => SnapshotOptions::default().piece_bytes_max,
        };
        let lock = disk.lock("LOCK")?;
        let snapshots = StagedSnapshots::open(disk, lock, Arc::new(options), piece_bytes)?;
        let saved = Arc::new(snapshots.read(CATALOG, Catalog::read).unwrap_or_default());
        let kept = Mutex::new(Kept { saved, ..Kept::default() });
        Ok(Staging { path: path.to_owned(), snapshots, pace, kept })
    }

    fn kept(&self) -> MutexGuard<'_, Kept> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn new_files(&self) -> Arc<ValueFiles> {
        ValueFiles::new(self.snapshots.attachments())
    }

    /// Begins to write values that the saved catalog lacks.
    ///
    /// # Errors
    /// A thread cannot be started.
    pub fn import_values(&self) -> io::Result<ValueImport> {
        let threads = if self.pace == Pace::Urgent { URGENT_THREADS } else { 1 };
        ValueImport::start(&self.new_files(), Arc::clone(&self.kept().saved), threads)
    }

    /// Ends an import, and replaces the saved catalog. Returns the size of its values.
    ///
    /// # Errors
    /// The disk failed.
    pub fn save_catalog(&self, values: ValueImport) -> io::Result<u64> {
        let catalog = Arc::new(values.finish()?);
        let point = SnapshotPoint {
            position: Position::default(),
            configuration: Configuration::default(),
        };
        self.snapshots.write(CATALOG, &point, (0, &catalog.listed), |out| catalog.write(out))?;
        self.kept().saved = Arc::clone(&catalog);
        Ok(catalog.value_bytes())
    }

    /// Lets this directory take the large values of a history.
    ///
    /// # Errors
    /// A thread cannot be started.
    pub fn begin(&self, history: HistoryImport) -> io::Result<HistoryImport> {
        let values = self.import_values()?;
        let mut history = history.with_value_files(Arc::clone(values.files()));
        history.values = Some(values);
        Ok(history)
    }

    /// Ends that history. Also returns the size of the values that the saved catalog had.
    ///
    /// # Errors
    /// A file cannot be written or read.
    pub fn finish(&self, mut history: HistoryImport) -> Result<(Conversion, u64), ConversionError> {
        let values = history.values.take();
        let reused_bytes = values.as_ref().map_or(0, ValueImport::reused_bytes);
        let catalog = values.map(ValueImport::finish).transpose();
        let catalog = catalog.map_err(ConversionError::not_written)?.unwrap_or_default();
        let conversion = history.finish()?;
        let mut kept = self.kept();
        (kept.imported, kept.imported_through) = (Arc::new(catalog), conversion.store().revision());
        Ok((conversion, reused_bytes))
    }

    /// The revision up to which another member need not [send](Self::send) large values.
    #[must_use]
    pub fn values_through(&self) -> Revision {
        self.kept().imported_through
    }

    /// Writes a store for a member that has the large values up to this revision.
    ///
    /// # Errors
    /// `out` failed, or a value cannot be read.
    pub fn send(store: &Store, values_through: Revision, out: &mut dyn Write) -> io::Result<()> {
        checkpoint::write_referring(store, References::Through(values_through), out)
    }

    /// An upper bound of what [`send`](Self::send) writes.
    #[must_use]
    pub fn sent_bytes_max(store: &Store) -> u64 {
        store.records_bytes_max()
    }

    /// Reads what [`send`](Self::send) has written, and [saves](Self::save) it.
    ///
    /// # Errors
    /// The disk or `input` failed, or a value is missing. If the cause may be the latter, this
    /// directory then claims to have no values, so that the next attempt brings all of them.
    pub fn receive(
        &self,
        name: &str,
        point: &SnapshotPoint,
        input: &mut dyn Read,
    ) -> io::Result<()> {
        let files = RestoredFiles::of_catalog(self.new_files(), Arc::clone(&self.kept().imported));
        let received = checkpoint::load_or_fail(input, files).and_then(|store| {
            match store.applied() == point.position.index.0 {
                true => self.save(name, point, &store),
                false => Err(io::Error::other("the state does not end at the planned index")),
            }
        });
        let is_unrelated = |error: &io::Error| {
            matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::StorageFull)
        };
        if received.as_ref().is_err_and(|error| !is_unrelated(error)) {
            self.kept().imported_through = Revision::default();
        }
        received
    }

    /// Durably writes the checkpoint of a store whose values are in this directory.
    ///
    /// # Errors
    /// The disk failed, or a value file is missing.
    pub fn save(&self, name: &str, point: &SnapshotPoint, store: &Store) -> io::Result<()> {
        store.value_files().into_iter().for_each(|files| files.flush_for_checkpoint(0));
        let listed = ValueFiles::files_of(store.stored_values());
        let write = |out: &mut dyn Write| checkpoint::write(store.clone(), &listed, out);
        self.snapshots.write(name, point, (store.level().0, &listed), write)?;
        self.kept().checkpoints.insert(name.to_owned(), listed);
        Ok(())
    }

    /// Whether this process has saved or verified the checkpoint, and all its files still exist.
    #[must_use]
    pub fn has(&self, name: &str) -> bool {
        let listed = self.kept().checkpoints.get(name).cloned();
        listed.is_some_and(|it| self.snapshots.require(&it).is_ok())
            && self.path.join(name).exists()
    }

    /// Loads a checkpoint.
    ///
    /// # Errors
    /// It is missing or damaged.
    pub fn load(&self, name: &str) -> io::Result<Store> {
        let attachments = self.snapshots.attachments();
        self.snapshots.read(name, |input, listed| checkpoint::restore(input, attachments, listed))
    }

    /// Verifies the checkpoint of an earlier process with all its value files, and keeps them.
    ///
    /// # Errors
    /// One of them is missing or damaged.
    pub fn verify(&self, name: &str) -> io::Result<()> {
        let skip = |input: &mut dyn Read, listed| io::copy(input, &mut io::sink()).map(|_| listed);
        let listed: Vec<Attachment> = self.snapshots.read(name, skip)?;
        listed.iter().try_for_each(Attachment::verify)?;
        self.kept().checkpoints.insert(name.to_owned(), listed);
        Ok(())
    }

    /// Removes a checkpoint.
    pub fn discard(&self, name: &str) {
        self.kept().checkpoints.remove(name);
        // A file that stays is removed with the directory.
        let _ = fs::remove_file(self.path.join(name));
    }

    /// Removes the value files that no store, catalog or verified checkpoint has.
    ///
    /// # Errors
    /// The disk failed.
    pub fn remove_unused(&self) -> io::Result<()> {
        self.snapshots.remove_unused()
    }

    /// Removes everything except the saved catalog and the files that it or a store has.
    ///
    /// # Errors
    /// The disk failed.
    pub fn clear(&self) -> io::Result<()> {
        let names = Vec::from_iter(self.kept().checkpoints.keys().cloned());
        names.iter().for_each(|name| self.discard(name));
        self.kept().imported = Default::default();
        match self.kept().saved.listed.is_empty() {
            true => fs::remove_dir_all(&self.path),
            false => self.remove_unused(),
        }
    }

    /// Links the files of the last import into the directory of a member that has no state yet. Its
    /// leader sends only the files that it lacks.
    pub fn offer_values(&self, directory: &Path) {
        for path in self.kept().imported.listed.iter().map(Attachment::path) {
            let name = Path::new(&path).file_name().unwrap_or_default();
            // A file that is missing is sent.
            let _ = fs::hard_link(self.path.join(name), directory.join(SNAPSHOTS).join(name));
        }
    }

    /// Creates the directory of a member of `cluster`, which starts from this checkpoint. The
    /// caller must then unlink the staged files, and never truncate them.
    ///
    /// # Errors
    /// The directory is in use or not empty, or the disk failed.
    pub fn install(
        &self,
        name: &str,
        directory: &Path,
        config: &Config,
        member: (&InitialCluster, Member),
    ) -> Result<(), ServeError> {
        let failed = |source| ServeError::Data { path: directory.to_path_buf(), source };
        let disk: Arc<dyn Disk> = wal::RealDisk::open(directory).map_err(failed)?;
        let link = |from: &str, to: &str| {
            let (from, to) = (self.path.join(from), directory.join(SNAPSHOTS).join(to));
            // Some file systems have no hard links.
            let copy = |_| {
                let mut file = File::create_new(&to)?;
                io::copy(&mut File::open(&from)?, &mut file).and_then(|_| file.sync_all())
            };
            fs::hard_link(&from, &to).or_else(copy)
        };
        let options = offline_log_options(config)?;
        Ok(restore_staged_member(&disk, member, (&self.snapshots, name), &link, &options)?)
    }
}
