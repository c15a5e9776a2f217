//! Reads and writes the files of an archive, and retries while its storage is unavailable.

use std::collections::BTreeMap;
use std::io::{self, Cursor, Read};
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::thread::sleep;
use std::time::{Duration, Instant};

use kvstore::wire::feed::Changes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::destination::{Destination, StorageOptions};
use crate::envelope::{self, Envelope};
use crate::error::FileError;
use crate::keys::Keys;
use crate::layout::{Base, FileName, Segment, SegmentId};
use crate::prefetch::prefetch;
use crate::reporter::{Reporter, Step};
use crate::settings::SettingsError;
use crate::storage::{self, Created, Listed, Page, Storage, StorageError, StorageErrorKind};

/// A storage that has never responded is probably misconfigured, so it gets little time.
const FIRST_PATIENCE: Duration = Duration::from_secs(2);
const PATIENCE: Duration = Duration::from_mins(2);
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// A failure that persists is reported again after this time.
const WARN_EVERY: Duration = Duration::from_mins(1);

/// With 1,000 files in each page, this is enough for several years of segments.
const PAGES_MAX: u32 = 50_000;

const PARTS_AHEAD: usize = 3;
pub(crate) const SEGMENTS_AHEAD: usize = 8;

/// An archive, and the keys for its files. Its methods block, so a task must not call them.
pub struct Archive {
    storage: Box<dyn Storage>,
    pub(crate) keys: Keys,
    pub(crate) reporter: Arc<dyn Reporter>,
    has_responded: AtomicBool,
    /// No failure of the storage is final, except that of a delete.
    retries_forever: AtomicBool,
    pub(crate) failed_requests: AtomicU64,
    pub(crate) written_bytes: AtomicU64,
}

impl Archive {
    pub(crate) fn new(
        storage: Box<dyn Storage>,
        keys: Keys,
        reporter: Arc<dyn Reporter>,
    ) -> Arc<Archive> {
        let (has_responded, retries_forever, failed_requests, written_bytes) = Default::default();
        Arc::new(Archive {
            storage,
            keys,
            reporter,
            has_responded,
            retries_forever,
            failed_requests,
            written_bytes,
        })
    }

    /// Reads the settings of the storage, and sends no request.
    ///
    /// # Errors
    /// A setting is missing or invalid.
    pub fn open(
        destination: &Destination,
        options: &StorageOptions,
        keys: Keys,
        reporter: Arc<dyn Reporter>,
    ) -> Result<Arc<Archive>, SettingsError> {
        Ok(Archive::new(storage::open(destination, options)?, keys, reporter))
    }

    pub(crate) fn retry_forever(&self) {
        self.retries_forever.store(true, Relaxed);
    }

    /// The full path or URL of a file, or of the archive if `path` is empty.
    pub fn location(&self, path: &str) -> String {
        self.storage.location(path)
    }

    pub(crate) fn step(&self, name: &'static str, bytes: u64) -> Step<'_> {
        Step::begin(&*self.reporter, name, bytes)
    }

    pub(crate) fn missing(&self, name: impl FileName) -> FileError {
        FileError::Missing(self.location(&name.path()))
    }

    fn request<T>(
        &self,
        path: &str,
        attempt: impl Fn(&dyn Storage) -> Result<T, StorageError>,
    ) -> Result<T, FileError> {
        self.retry(path, || self.retries_forever.load(Relaxed), attempt)
    }

    fn retry<T>(
        &self,
        path: &str,
        must_succeed: impl Fn() -> bool,
        attempt: impl Fn(&dyn Storage) -> Result<T, StorageError>,
    ) -> Result<T, FileError> {
        let (start, mut pause, mut warn_at) = (Instant::now(), PAUSE_MIN, FIRST_PATIENCE);
        loop {
            let error = match attempt(&*self.storage) {
                Ok(result) => {
                    self.has_responded.store(true, Relaxed);
                    return Ok(result);
                }
                Err(error) if error.kind == StorageErrorKind::Archived => {
                    return Err(FileError::Archived(self.location(path)));
                }
                Err(error) => error,
            };
            self.failed_requests.fetch_add(1, Relaxed);
            let patience = if self.has_responded.load(Relaxed) { PATIENCE } else { FIRST_PATIENCE };
            let may_retry = error.kind == StorageErrorKind::Transient
                && (start.elapsed() < patience || pause == PAUSE_MIN);
            let error = FileError::Storage(self.location(path), error.text);
            if !may_retry && !must_succeed() {
                return Err(error);
            }
            if start.elapsed() >= warn_at {
                self.reporter.warn(&format!("{error}; retrying"));
                warn_at += WARN_EVERY;
            }
            sleep(pause);
            pause = PAUSE_MAX.min(2 * pause);
        }
    }

    /// Prepares the storage for writing.
    pub(crate) fn prepare(&self, directories: &[&str]) -> Result<(), FileError> {
        directories.iter().try_for_each(|path| self.request(path, |it| it.prepare(path)))
    }

    /// The files of one kind. Files with other names are ignored.
    pub(crate) fn list<Name: FileName + FromStr>(
        &self,
    ) -> Result<BTreeMap<Name, Listed>, FileError> {
        let parse = |text: &str| text.parse().ok().filter(|it: &Name| it.to_string() == text);
        let (mut listed, mut token) = (BTreeMap::new(), None);
        for _ in 0..PAGES_MAX {
            let list = |storage: &dyn Storage| storage.list(Name::DIRECTORY, token.as_deref());
            let Page { files, next } = self.request(Name::DIRECTORY, list)?;
            listed.extend(files.iter().filter_map(|(name, it)| Some((parse(name)?, *it))));
            match next {
                None => return Ok(listed),
                _ if next == token => break,
                _ => token = next,
            }
        }
        Err(FileError::Storage(self.location(Name::DIRECTORY), "its list does not end".into()))
    }

    pub(crate) fn exists(&self, name: impl FileName) -> Result<bool, FileError> {
        self.request(&name.path(), |it| it.exists(&name.path()))
    }

    /// Reads a file that has no envelope.
    pub(crate) fn read_bytes(&self, name: impl FileName) -> Result<Option<Vec<u8>>, FileError> {
        self.request(&name.path(), |it| it.read(&name.path()))
    }

    /// Removes files in order, until one fails. A bucket may refuse deletes for years, so no other
    /// work may wait for this.
    pub(crate) fn remove_all(&self, paths: &[String]) -> Result<(), FileError> {
        paths.iter().try_for_each(|path| self.retry(path, || false, |it| it.remove(path)))
    }

    /// Makes one attempt to remove a file that does no harm if it stays.
    pub(crate) fn discard(&self, name: impl FileName) {
        let _ = self.storage.remove(&name.path());
    }

    /// Reads a file. If `cluster_id` is given, it must belong to that cluster.
    pub(crate) fn read<T: DeserializeOwned>(
        &self,
        name: impl FileName,
        cluster_id: Option<&str>,
    ) -> Result<Envelope<T>, FileError> {
        let path = name.path();
        let bytes = self.read_bytes(name)?.ok_or_else(|| self.missing(name))?;
        let file = Envelope::decode(&bytes, &path, self.location(&path))?;
        match cluster_id.is_none_or(|id| id == file.cluster_id()) {
            true => Ok(file),
            false => Err(file.damaged("it belongs to another cluster")),
        }
    }

    pub(crate) fn encode(
        &self,
        (name, cluster_id): (impl FileName, &str),
        content: &impl Serialize,
        body: &[u8],
        file: &mut Vec<u8>,
    ) -> Result<(), FileError> {
        envelope::encode((&name.path(), cluster_id), content, body, &self.keys, file)
            .map_err(|error| FileError::Storage(self.location(&name.path()), error.to_string()))
    }

    pub(crate) fn try_create(&self, path: &str, file: &[u8]) -> Result<Created, FileError> {
        self.request(path, |storage| match storage.create(path, file) {
            // A server may refuse a large file that exists by closing the connection, and a locked
            // one with an error of its own.
            Err(_) if storage.exists(path).unwrap_or(false) => Ok(Created::Exists),
            created => created,
        })
    }

    /// Whether the storage itself refuses to create a file that exists.
    pub(crate) fn refuses_to_replace(&self, path: &str, file: &[u8]) -> Result<bool, FileError> {
        self.request(path, |storage| match storage.create(path, file) {
            Err(error) if error.kind != StorageErrorKind::Transient => Ok(true),
            created => Ok(created? == Created::Exists),
        })
    }

    pub(crate) fn keeps_removed_files(&self) -> bool {
        self.storage.keeps_removed_files()
    }

    /// Creates a file. If it exists with the same bytes, an earlier attempt has succeeded.
    pub(crate) fn create(&self, name: impl FileName, file: &[u8]) -> Result<(), FileError> {
        let path = name.path();
        if self.try_create(&path, file)? == Created::Exists
            && self.read_bytes(name)?.is_none_or(|found| found != file)
        {
            return Err(FileError::Conflict(self.location(&path)));
        }
        self.written_bytes.fetch_add(file.len() as u64, Relaxed);
        Ok(())
    }

    /// Decodes the body of a segment.
    pub(crate) fn changes(&self, file: &Envelope<Segment>) -> Result<Changes, FileError> {
        let (body, Segment { after, end, .. }) = (file.body(&self.keys)?, file.content());
        let changes = match body.is_empty() {
            true => Changes::default(),
            false => Changes::from_bytes(&body).map_err(|error| file.damaged(error))?,
        };
        match after.checked_add(changes.entries.len() as u64) == Some(end.index) {
            true => Ok(changes),
            false => Err(file.damaged("its entries do not match its header")),
        }
    }

    /// The segments from `first` through `last` of one chain.
    pub(crate) fn segments(
        self: &Arc<Self>,
        (first, last): (SegmentId, SegmentId),
        cluster_id: &str,
    ) -> impl Iterator<Item = Result<(Envelope<Segment>, Changes), FileError>> + use<> {
        let (archive, cluster_id) = (Arc::clone(self), cluster_id.to_owned());
        let ids = (first.number..=last.number).map(move |number| SegmentId { number, ..first });
        prefetch(ids, SEGMENTS_AHEAD, move |id| {
            let file = archive.read(id, Some(&cluster_id))?;
            archive.changes(&file).map(|changes| (file, changes))
        })
    }

    /// Verifies the checksums of the parts of a base, which needs no key.
    pub(crate) fn check_parts(
        &self,
        (base, cluster_id): (&Base, &str),
        on_read: impl Fn(),
    ) -> Result<(), FileError> {
        base.part_ids().try_for_each(|id| self.read::<()>(id, Some(cluster_id)).map(|_| on_read()))
    }

    /// Passes the state in a base to `read`. The outer error is that of a part, and the inner one
    /// that of `read`. `on_read` gets the size of each part.
    pub(crate) fn read_base<T>(
        self: &Arc<Self>,
        (base, cluster_id): (&Base, &str),
        on_read: &dyn Fn(u64),
        read: impl FnOnce(&mut dyn Read) -> io::Result<T>,
    ) -> Result<io::Result<T>, FileError> {
        let (archive, cluster_id) = (Arc::clone(self), cluster_id.to_owned());
        let parts = prefetch(base.part_ids(), PARTS_AHEAD, move |id| {
            archive.read::<()>(id, Some(&cluster_id))?.body(&archive.keys)
        });
        let parts = parts.inspect(|part| part.iter().for_each(|it| on_read(it.len() as u64)));
        let mut reader = PartsReader { parts, part: Cursor::default(), error: None };
        let result = read(&mut reader);
        reader.error.map_or(Ok(result), Err)
    }
}

struct PartsReader<Parts> {
    parts: Parts,
    part: Cursor<Vec<u8>>,
    error: Option<FileError>,
}

impl<Parts: Iterator<Item = Result<Vec<u8>, FileError>>> Read for PartsReader<Parts> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.part.position() == self.part.get_ref().len() as u64 {
            match self.parts.next() {
                Some(Ok(part)) => self.part = Cursor::new(part),
                Some(Err(error)) => return Err(io::Error::other(self.error.insert(error).clone())),
                None => break,
            }
        }
        self.part.read(buffer)
    }
}
