//! etcd's snapshot files: a bbolt database, followed by its SHA-256.
//!
//! Opening a file verifies all of it and builds an index of the current keys. Values stay in the
//! file until they are printed or restored. A takeover reads etcd's database with the same code.
//!
//! A file without a SHA-256 may be a copy of `member/snap/db`, which can lack acknowledged writes
//! or be corrupt without any sign. It is therefore read only with `--skip-hash-check`.

mod report;

use std::fs::{File, TryLockError};
use std::io;
use std::iter;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use etcdfile::bolt::{self, Database, Meta, Source};
use kvstore::store::{ConversionError, ImportedState, KeyVersion, Store};
use kvstore::value_files::ValueFiles;
use migration::database::{Buckets, Contents, Finding, HistoryError, Kind, MODIFIED};
use ring::digest::{Context, SHA256, SHA256_OUTPUT_LEN};
use serde_json::Value;

use super::console::Console;
use crate::args::HashCheckArgs;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::size;

const CHECKSUM_BYTES: u64 = SHA256_OUTPUT_LEN as u64;

/// The size of one read for the checksum.
const CHUNK_BYTES: u64 = 256 << 10;

const SAVE_HINT: &str = "save a new snapshot: etcdctl snapshot save FILE";

/// Whether this file, which starts with `head`, is a bbolt database.
pub(super) fn is_database(head: &[u8], file: &File) -> bool {
    bolt::has_magic(head) || Meta::read(file).is_ok()
}

/// The size of the database that begins in this file, if it has a valid meta page.
pub(super) fn declared_bytes(file: &File) -> Option<u64> {
    Meta::read(file).ok().map(|meta| meta.database_bytes())
}

/// An etcd snapshot that is not corrupt. It may still exceed kvctl's limits.
#[derive(Debug)]
pub(super) struct EtcdSnapshot {
    file: File,
    path: PathBuf,
    bytes: u64,
    /// When the file was last modified before it was verified.
    modified: Option<SystemTime>,
    /// The verified SHA-256, if the file has one.
    checksum: Option<Vec<u8>>,
    contents: Contents,
}

impl EtcdSnapshot {
    /// Reads and checks the whole file.
    pub(super) fn open(
        file: File,
        path: &Path,
        check: HashCheckArgs,
        console: &Console,
    ) -> Result<EtcdSnapshot, Failure> {
        let failed = |error| failure(path, error);
        // etcd holds an exclusive lock on its database.
        if let Err(TryLockError::WouldBlock) = file.try_lock_shared() {
            let what = format!("{} is in use by a running etcd", path.display());
            return Err(Failure::new(Exit::Refused, what).hint(SAVE_HINT));
        }
        let metadata = file.metadata().map_err(|error| failed(error.into()))?;
        let (bytes, modified) = (metadata.len(), metadata.modified().ok());
        let database = Database::open(&file, bytes).map_err(failed)?;
        let meta = database.meta();
        let checksum = match bytes % meta.page_bytes {
            CHECKSUM_BYTES => Some(verify_checksum(&file, path, bytes, console)?),
            0 => None,
            _ => {
                let what = "its size is not that of a database and a checksum";
                return Err(corrupt(path, what).detail("it was truncated, or data was appended"));
            }
        };
        let progress = console.progress("reading", meta.database_bytes());
        let mut buckets = Buckets::new(database).map_err(failed)?;
        let contents =
            Contents::read(&mut buckets, |bytes| progress.advance(bytes)).map_err(failed)?;
        let mut contents = contents.ok_or_else(|| not_of_etcd(path))?;
        if checksum.is_none() {
            if !check.skip_hash_check {
                return Err(no_checksum(path));
            }
            contents.findings.set(Kind::NoChecksum, None);
        }
        if meta.is_only_copy {
            contents.findings.set(Kind::OneMetaPage, None);
        }
        Ok(EtcdSnapshot { file, path: path.to_owned(), bytes, modified, checksum, contents })
    }

    /// Adds a warning if the keys fill the configured quota, or the default one.
    pub(super) fn check_quota(&mut self, configured: Option<u64>) {
        self.contents.check_quota(configured);
    }

    /// Prints the findings that do not prevent a restore.
    pub(super) fn warn(&self, console: &Console) {
        self.contents.findings.warnings().for_each(|warning| console.warn(&warning.text()));
    }

    /// The same findings as JSON.
    pub(super) fn warnings(&self) -> Vec<Value> {
        self.contents.findings.warnings().map(Finding::json).collect()
    }

    /// Fails with everything that exceeds kvctl's limits.
    pub(super) fn check_limits(&self) -> Result<(), Failure> {
        let problems: Vec<&Finding> = self.contents.findings.problems().collect();
        if problems.is_empty() {
            return Ok(());
        }
        let what = format!("{} is intact, but exceeds kvctl's limits", self.path.display());
        let failure = Failure::new(Exit::Refused, what)
            .field("problems", problems.iter().map(|it| it.json()).collect::<Vec<_>>());
        // The examples are the user's keys, in which no command may be rewritten.
        let failure = problems.iter().fold(failure, |failure, it| failure.verbatim(it.text()));
        Err(failure.verbatim(format!("hint: change these in etcd, then {SAVE_HINT}")))
    }

    /// The leases, users and roles, and the revision.
    pub(super) fn state(&self) -> &ImportedState {
        &self.contents.state
    }

    /// The last log entry that etcd had applied.
    pub(super) fn index(&self) -> u64 {
        self.contents.index.unwrap_or(0)
    }

    /// The number of current keys.
    pub(super) fn key_count(&self) -> u64 {
        self.contents.keys.count()
    }

    /// The total size of the current keys and values.
    pub(super) fn live_bytes(&self) -> u64 {
        self.contents.keys.live_bytes()
    }

    /// Reads the current keys in ascending order.
    pub(super) fn keys(&self) -> impl ExactSizeIterator<Item = io::Result<KeyVersion>> {
        let keys = self.contents.keys.read_all(&self.file, self.state());
        let count = keys.len();
        keys.enumerate().map(move |(number, key)| match number + 1 == count {
            true => self.check_unmodified().and(key),
            false => key,
        })
    }

    /// Reads all versions of the keys into a store. Returns `None` if they do not fit.
    pub(super) fn with_history(
        &self,
        scratch: Arc<ValueFiles>,
        console: &Console,
    ) -> Result<Option<Store>, Failure> {
        let without = |why: &dyn std::fmt::Display| {
            console.warn(&format!("only the current keys are restored, without history: {why}"));
            Ok(None)
        };
        let needed = self.contents.keys.memory_bytes();
        if kvstore::memory_limit::limit_bytes().is_some_and(|limit| limit < needed) {
            return without(&format!("it needs {} of memory", size(needed)));
        }
        let failed = |error| failure(&self.path, error);
        let mut buckets =
            Database::open(&self.file, self.bytes).and_then(Buckets::new).map_err(failed)?;
        match self.contents.read_history(&mut buckets, scratch) {
            Ok(conversion) => {
                self.check_unmodified().map_err(|error| failed(error.into()))?;
                Ok(Some(conversion.finish(0)))
            }
            Err(HistoryError::Database(error)) => Err(failed(error)),
            Err(HistoryError::Conversion(ConversionError::Scratch(why))) => {
                Err(crate::scratch::failure(why))
            }
            Err(HistoryError::Conversion(error)) => without(&error),
        }
    }

    /// The values are read after the checksum was verified, so the file must not have changed.
    fn check_unmodified(&self) -> io::Result<()> {
        let metadata = self.file.metadata()?;
        match (metadata.len(), metadata.modified().ok()) == (self.bytes, self.modified) {
            true => Ok(()),
            false => Err(io::Error::other(MODIFIED)),
        }
    }

    /// Reads the current keys with this prefix in ascending order.
    pub(super) fn keys_with_prefix(
        &self,
        prefix: &[u8],
    ) -> impl Iterator<Item = Result<KeyVersion, Failure>> {
        let keys = self.contents.keys.read_prefix(&self.file, self.state(), prefix);
        let modified = iter::once_with(|| self.check_unmodified().err()).flatten().map(Err);
        keys.chain(modified)
            .map(|key| key.map_err(|error| Failure::file("read", &self.path, &error)))
    }
}

/// Compares the SHA-256 at the end of a file of this size with that of the rest, and returns it.
fn verify_checksum(
    file: &File,
    path: &Path,
    bytes: u64,
    console: &Console,
) -> Result<Vec<u8>, Failure> {
    let end = bytes - CHECKSUM_BYTES;
    let read = |offset, bytes| {
        file.bytes_at(offset, bytes).map_err(|error| Failure::file("read", path, &error))
    };
    let (mut hash, progress) = (Context::new(&SHA256), console.progress("checksum", end));
    for offset in (0..end).step_by(CHUNK_BYTES as usize) {
        let chunk = read(offset, CHUNK_BYTES.min(end - offset))?;
        hash.update(&chunk);
        progress.advance(chunk.len() as u64);
    }
    let stored = read(end, CHECKSUM_BYTES)?;
    match hash.finish().as_ref() == stored {
        true => Ok(stored),
        false => Err(corrupt(path, "SHA-256 checksum mismatch")),
    }
}

fn failure(path: &Path, error: bolt::Error) -> Failure {
    match error {
        bolt::Error::Io(error) => Failure::file("read", path, &error),
        error => corrupt(path, &error.to_string()),
    }
}

fn corrupt(path: &Path, what: &str) -> Failure {
    let what = format!("{} is an etcd snapshot that cannot be read: {what}", path.display());
    Failure::new(Exit::Damaged, what).verbatim(format!("hint: use another copy, or {SAVE_HINT}"))
}

fn not_of_etcd(path: &Path) -> Failure {
    let what = format!("{} is a bbolt database, but not an etcd snapshot", path.display());
    Failure::new(Exit::Damaged, what)
        .detail("it does not have the buckets `key` and `meta`")
        .hint(SAVE_HINT)
}

fn no_checksum(path: &Path) -> Failure {
    Failure::new(Exit::Damaged, format!("{} has no checksum", path.display()))
        .detail("it is a truncated etcd snapshot, or a copy of etcd's member/snap/db")
        .detail("such a copy may lack acknowledged writes that are only in etcd's WAL")
        .hint(SAVE_HINT)
        .hint("if etcd cannot run any more, add --skip-hash-check to use this file")
}
