//! Snapshot files outside a data directory: saving a streamed snapshot as a backup, and inspecting
//! such a file. The format is the same as in a data directory, so both kinds can be inspected.

use std::io::{self, Read, Write};
use std::sync::Arc;

use wal::disk::{read_exact_at, uninterrupted};
use wal::{Disk, File};

use super::attachments::Attachments;
use super::snapshot_file::{
    HeaderStatus, PieceSizes, SECTOR, SnapshotError, SnapshotHeader, StateHasher, StateWriter,
    StopFlag, check_block, to_size,
};
use super::snapshot_reader::StateReader;
use super::snapshot_store::SnapshotOptions;
use super::snapshot_trailer::{bytes_before_trailer, check_trailer};
use crate::node::{Configuration, Position, SnapshotId, SnapshotPoint};
use crate::storage::state_machine::StateMachine;

/// Saves a snapshot to a file. The file gets its final name only when it is complete and durable.
/// Dropping the writer before that removes the temporary file.
///
/// The writer buffers only one piece, regardless of the size of the snapshot.
#[derive(Debug)]
pub struct SnapshotWriter {
    disk: Arc<dyn Disk>,
    name: String,
    temporary: String,
    /// `None` once `finish` has been called.
    writer: Option<StateWriter>,
}

impl SnapshotWriter {
    /// Starts saving a snapshot to the file `name`, which must not exist. `tag` distinguishes the
    /// temporary file from those of concurrent attempts.
    ///
    /// # Errors
    /// The file already exists, or the disk failed.
    pub fn begin(
        disk: Arc<dyn Disk>,
        name: &str,
        tag: u32,
        point: SnapshotPoint,
    ) -> Result<Self, SnapshotError> {
        let temporary = format!("{name}.part-{tag}");
        let failed = |name: &str, source| SnapshotError::Write { path: disk.path(name), source };
        let names = disk.list().map_err(|source| failed(name, source))?;
        if names.iter().any(|there| there == name) {
            return Err(failed(name, io::ErrorKind::AlreadyExists.into()));
        }
        if names.contains(&temporary) {
            disk.remove(&temporary).map_err(|source| failed(&temporary, source))?;
        }
        let file = disk.create(&temporary).map_err(|source| failed(&temporary, source))?;
        let SnapshotOptions { block_bytes, piece_bytes_max, .. } = SnapshotOptions::default();
        let sizes = PieceSizes { block_bytes, piece_bytes_max };
        let SnapshotPoint { position, configuration } = point;
        let stop = StopFlag::default();
        let writer = StateWriter::new(file, position, configuration, sizes, stop);
        Ok(Self { disk, name: name.to_string(), temporary, writer: Some(writer) })
    }

    /// Records the [version of the state](StateMachine::state_version) in the header.
    pub fn set_state_version(&mut self, version: u16) {
        self.writer.iter_mut().for_each(|writer| writer.set_state_version(version));
    }

    /// Appends the next part of the state.
    ///
    /// # Errors
    /// The disk failed, or is full.
    pub fn write(&mut self, state: &[u8]) -> Result<(), SnapshotError> {
        let written = self.writer.as_mut().map_or(Ok(()), |writer| writer.write_all(state));
        written.map_err(|source| self.failed(source))
    }

    /// Completes and syncs the file, checks that its hash equals `hash`, and durably renames it.
    ///
    /// # Errors
    /// The hash does not match, a file of that name was created meanwhile, or the disk failed.
    pub fn finish(mut self, hash: [u8; 16]) -> Result<SnapshotId, SnapshotError> {
        let Some(writer) = self.writer.take() else { return Err(SnapshotError::Stopped) };
        let result = self.end(writer, hash);
        if result.is_err() {
            self.discard();
        }
        result
    }

    fn end(&self, writer: StateWriter, hash: [u8; 16]) -> Result<SnapshotId, SnapshotError> {
        let id = writer.finish().map_err(|source| self.failed(source))?;
        if id.hash != hash {
            let what = "hash mismatch: the snapshot was corrupted in transit".to_string();
            return Err(SnapshotError::Damaged { path: self.disk.path(&self.name), what });
        }
        let named = self.disk.rename_new(&self.temporary, &self.name);
        let named = named.and_then(|()| uninterrupted(|| self.disk.sync()));
        named.map_err(|source| self.failed(source))?;
        Ok(id)
    }

    fn failed(&self, source: io::Error) -> SnapshotError {
        SnapshotError::Write { path: self.disk.path(&self.name), source }
    }

    fn discard(&self) {
        // The removal is best effort.
        let _ = self.disk.remove(&self.temporary);
    }
}

impl Drop for SnapshotWriter {
    fn drop(&mut self) {
        if self.writer.is_some() {
            self.discard();
        }
    }
}

/// The metadata in the header of a snapshot file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotMetadata {
    /// The last entry that the snapshot covers.
    pub position: Position,
    /// The size of the file.
    pub bytes: u64,
    /// The hash of the position, the configuration and the state.
    pub hash: [u8; 16],
    /// The members of the cluster at that entry.
    pub configuration: Configuration,
    /// The size of the serialized state.
    pub state_bytes: u64,
}

impl From<SnapshotHeader> for SnapshotMetadata {
    fn from(header: SnapshotHeader) -> Self {
        let SnapshotId { position, bytes, hash } = header.id;
        let (configuration, state_bytes) = (header.configuration, header.state_bytes);
        Self { position, bytes, hash, configuration, state_bytes }
    }
}

/// A corrupt byte range of a snapshot file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CorruptRange {
    /// The file offset of the range.
    pub offset: u64,
    /// The length of the range.
    pub bytes: u64,
    /// A description of the corruption.
    pub what: String,
}

/// A snapshot file that is open for inspection or restore, such as a backup.
#[derive(Debug)]
pub struct SnapshotFile {
    file: Box<dyn File>,
    path: String,
    header: SnapshotHeader,
    /// Whether the file ends with the trailer that etcd's clients expect.
    has_trailer: bool,
    file_bytes: u64,
    /// The directory in which its attachments are expected.
    attachments: Option<Attachments>,
}

impl SnapshotFile {
    /// Returns the size of the snapshot that starts with these bytes, or `None` if the first 512
    /// bytes are not an intact header.
    #[must_use]
    pub fn declared_bytes(head: &[u8]) -> Option<u64> {
        super::snapshot_file::declared_bytes(head)
    }

    /// Opens a snapshot file and reads its header.
    ///
    /// # Errors
    /// The file is unreadable, truncated or not a snapshot, or a newer version of the program wrote
    /// it.
    pub fn open(disk: &dyn Disk, name: &str) -> Result<Self, SnapshotError> {
        let path = disk.path(name);
        let unreadable = |error: io::Error| SnapshotError::Damaged {
            path: path.clone(),
            what: error.to_string(),
        };
        let file = disk.open(name).map_err(unreadable)?;
        // Dropping the cache is best effort.
        let _ = file.drop_cache();
        let file_bytes = file.len().map_err(unreadable)?;
        let before_trailer = bytes_before_trailer(file.as_ref(), file_bytes);
        let bytes = before_trailer.unwrap_or(file_bytes);
        let header = SnapshotHeader::read_within(file.as_ref(), &path, bytes)?;
        let has_trailer = before_trailer.is_some();
        Ok(Self { file, path, header, has_trailer, file_bytes, attachments: None })
    }

    /// Whether the snapshot depends on attachments in its data directory.
    #[doc(hidden)]
    #[must_use]
    pub fn has_attachments(&self) -> bool {
        self.header.has_attachments
    }

    /// Sets the directory in which [`restore`](Self::restore) finds the attachments.
    #[doc(hidden)]
    #[must_use]
    pub fn with_attachments(self, directory: Arc<dyn Disk>) -> Self {
        Self { attachments: Some(Attachments::new(directory, None)), ..self }
    }

    /// Restores a state machine from the snapshot and its attachments, if any.
    ///
    /// # Errors
    /// The file is corrupt, an attachment is missing, or the state cannot be decoded.
    #[doc(hidden)]
    pub fn restore<M: StateMachine>(&self) -> Result<M, SnapshotError> {
        let Some(attachments) = self.attachments.as_ref().filter(|_| self.has_attachments()) else {
            return self.read_state(M::restore);
        };
        let stop = StopFlag::default();
        let reader = StateReader::with_header(self.file.as_ref(), self.header.clone(), &stop);
        reader
            .restore(attachments)
            .map(|(_, machine)| machine)
            .map_err(|error| self.damaged(&error))
    }

    /// The error for a state that cannot be read.
    #[doc(hidden)]
    #[must_use]
    pub fn damaged(&self, error: &io::Error) -> SnapshotError {
        SnapshotError::Damaged { path: self.path.clone(), what: error.to_string() }
    }

    /// The metadata from the header, with the size of the file including any trailer.
    #[must_use]
    pub fn metadata(&self) -> SnapshotMetadata {
        SnapshotMetadata { bytes: self.file_bytes, ..self.header.clone().into() }
    }

    /// Returns the file if `M` supports the version of its state.
    ///
    /// # Errors
    /// [`SnapshotError::Version`].
    pub fn readable_by<M: StateMachine>(self) -> Result<Self, SnapshotError> {
        match self.header.state_version {
            version if version > M::STATE_VERSION_MAX => {
                Err(SnapshotError::Version { path: self.path, version })
            }
            _ => Ok(self),
        }
    }

    /// Passes the state to `read`, which must consume all of it, and verifies the checksums and
    /// hash.
    ///
    /// # Errors
    /// The file is corrupt or depends on attachments, or `read` failed.
    pub fn read_state<T>(
        &self,
        read: impl FnOnce(&mut dyn Read) -> io::Result<T>,
    ) -> Result<T, SnapshotError> {
        let stop = StopFlag::default();
        let damaged = |error: io::Error| self.damaged(&error);
        if self.has_attachments() {
            let what = "it is incomplete without the other files of its data directory";
            return Err(damaged(io::Error::other(what)));
        }
        // Dropping the cache is best effort.
        let _ = self.file.drop_cache();
        let reader = StateReader::with_header(self.file.as_ref(), self.header.clone(), &stop);
        let (_, state) = reader.decode(read).map_err(damaged)?;
        self.check_trailer().map_err(|range| damaged(io::Error::other(range.what)))?;
        Ok(state)
    }

    fn check_trailer(&self) -> Result<(), CorruptRange> {
        match self.has_trailer {
            true => check_trailer(self.file.as_ref(), self.header.id.bytes),
            false => Ok(()),
        }
    }

    /// Verifies the whole file, and returns at most [`CORRUPT_RANGES_MAX`] corrupt ranges.
    #[must_use]
    pub fn corrupt_ranges(&self) -> Vec<CorruptRange> {
        let mut corrupt_ranges = Vec::new();
        let SnapshotId { bytes, .. } = self.header.id;
        let state_offset = self.header.state_offset();
        for (place, which) in [(0, "first"), (bytes.saturating_sub(SECTOR), "second")] {
            let problem = match SnapshotHeader::read_at(self.file.as_ref(), place, bytes) {
                // A transfer can take the two copies from servers that know different terms.
                Ok(HeaderStatus::Whole(mut header)) => {
                    header.terms.clone_from(&self.header.terms);
                    header.tags.clone_from(&self.header.tags);
                    if *header == self.header {
                        continue;
                    }
                    "it differs from the other header".to_string()
                }
                Ok(HeaderStatus::Version(version)) => format!("unsupported version {version}"),
                Err(what) => what,
            };
            let offset = if place == 0 { 0 } else { bytes.saturating_sub(state_offset) };
            let what = format!("the {which} of the two headers is damaged: {problem}");
            corrupt_ranges.push(CorruptRange { offset, bytes: state_offset, what });
        }
        self.check_blocks(&mut corrupt_ranges);
        // Any other damage also changes the checksum, although the trailer is intact.
        if corrupt_ranges.is_empty() {
            corrupt_ranges.extend(self.check_trailer().err());
        }
        corrupt_ranges
    }

    fn check_blocks(&self, corrupt_ranges: &mut Vec<CorruptRange>) {
        let SnapshotId { position, hash, .. } = self.header.id;
        let mut hasher = StateHasher::new(position, &self.header.configuration);
        let (mut offset, mut left) = (self.header.state_offset(), self.header.state_bytes);
        let (mut number, mut block) = (0, Vec::new());
        let before = corrupt_ranges.len();
        while left > 0 && corrupt_ranges.len() < CORRUPT_RANGES_MAX {
            let content = left.min(self.header.content_bytes());
            let bytes = content + 4;
            block.resize(to_size(bytes), 0);
            let problem = match read_exact_at(self.file.as_ref(), &mut block, offset) {
                Err(error) => Some(error.to_string()),
                Ok(()) if !check_block(number, &block) => Some("checksum mismatch".into()),
                Ok(()) => None,
            };
            let corrupt_range = |problem| CorruptRange {
                offset,
                bytes,
                what: format!("block {number}: {problem}"),
            };
            corrupt_ranges.extend(problem.map(corrupt_range));
            hasher.update(block.get(4..).unwrap_or_default());
            (offset, number, left) = (offset + bytes, number + 1, left - content);
        }
        if corrupt_ranges.len() == before && hasher.finish() != hash {
            let what = "the hash of the state does not match the header".to_string();
            let bytes = offset - self.header.state_offset();
            corrupt_ranges.push(CorruptRange { offset: self.header.state_offset(), bytes, what });
        }
    }
}

/// The maximum number of corrupt ranges that are reported for one file.
pub const CORRUPT_RANGES_MAX: usize = 1000;

#[cfg(test)]
mod tests {
    use wal::sim_disk::{Fault, SimDisk};

    use super::*;
    use crate::node::{Incarnation, Index, Member, NodeId, Term, Voter};

    fn point() -> SnapshotPoint {
        let member = Member { id: NodeId::new("s1").unwrap(), incarnation: Incarnation(3) };
        let voters = vec![Voter { member, address: "127.0.0.1:1".into() }];
        let configuration = Configuration::new(voters).unwrap();
        SnapshotPoint { position: Position { index: Index(7), term: Term(2) }, configuration }
    }

    fn state() -> Vec<u8> {
        (0..200_000_u32).map(|number| number.to_le_bytes()[0]).collect()
    }

    fn hash() -> [u8; 16] {
        let SnapshotPoint { position, configuration } = point();
        let mut hasher = StateHasher::new(position, &configuration);
        hasher.update(&state());
        hasher.finish()
    }

    fn save(disk: &SimDisk, hash: [u8; 16]) -> Result<SnapshotId, SnapshotError> {
        let mut saving = SnapshotWriter::begin(disk.disk(), "file", 1, point())?;
        state().chunks(1000).try_for_each(|part| saving.write(part))?;
        saving.finish(hash)
    }

    fn corrupt_ranges(disk: &SimDisk) -> Vec<CorruptRange> {
        SnapshotFile::open(disk.disk().as_ref(), "file").unwrap().corrupt_ranges()
    }

    #[test]
    fn a_saved_snapshot_survives_a_power_cut_and_is_whole() {
        let disk = SimDisk::new();
        let id = save(&disk, hash()).unwrap();
        disk.crash(1);
        assert_eq!(disk.files(), ["file"]);
        let file = SnapshotFile::open(disk.disk().as_ref(), "file").unwrap();
        let metadata = file.metadata();
        assert_eq!((metadata.position, metadata.hash), (point().position, id.hash));
        assert_eq!(
            (metadata.state_bytes, metadata.configuration),
            (200_000, point().configuration)
        );
        assert_eq!(file.corrupt_ranges(), []);
        let read = |input: &mut dyn Read| {
            let mut read = Vec::new();
            input.read_to_end(&mut read)?;
            Ok(read)
        };
        assert!(file.read_state(read).unwrap() == state());
    }

    #[test]
    fn a_file_that_is_there_stays_and_what_does_not_become_one_goes() {
        let disk = SimDisk::new();
        let error = save(&disk, [0; 16]).unwrap_err();
        assert!(error.to_string().contains("corrupted in transit"), "{error}");
        assert_eq!(disk.files(), Vec::<String>::new());
        disk.disk().create("file").unwrap();
        let error = save(&disk, hash()).unwrap_err();
        assert!(
            matches!(&error, SnapshotError::Write { source, .. }
            if source.kind() == io::ErrorKind::AlreadyExists),
            "{error}"
        );
        assert_eq!(disk.files(), ["file"]);
    }

    #[test]
    fn wherever_the_disk_fails_or_is_full_no_file_is_left() {
        let whole = SimDisk::new();
        save(&whole, hash()).unwrap();
        for fault in [Fault::EIO, Fault::ENOSPC] {
            // The last operation makes the name durable, which it has by then.
            for after in 0..whole.count(None) - 1 {
                let disk = SimDisk::new();
                disk.inject(after, None, fault);
                assert!(save(&disk, hash()).is_err(), "operation {after}");
                assert_eq!(disk.files(), Vec::<String>::new(), "operation {after}");
            }
        }
        let full = SimDisk::new();
        full.set_room(Some(100_000));
        assert!(save(&full, hash()).is_err());
        assert_eq!(full.files(), Vec::<String>::new());
    }

    #[test]
    fn any_flipped_byte_is_told_with_its_place() {
        let disk = SimDisk::new();
        let id = save(&disk, hash()).unwrap();
        let step = usize::try_from(id.bytes / 700).unwrap();
        for at in (0..id.bytes).step_by(step).chain(id.bytes - 600..id.bytes) {
            let corrupt = disk.fork();
            assert!(corrupt.corrupt("file", |bytes| bytes[usize::try_from(at).unwrap()] ^= 4));
            let corrupt_ranges = corrupt_ranges(&corrupt);
            let covers = |corrupt_range: &CorruptRange| {
                (corrupt_range.offset..corrupt_range.offset + corrupt_range.bytes).contains(&at)
            };
            assert!(
                corrupt_ranges.len() == 1 && corrupt_ranges.iter().all(covers),
                "byte {at}: {corrupt_ranges:?}"
            );
        }
    }

    fn streamed(state: &[u8]) -> SimDisk {
        let (saved, point) = (SimDisk::new(), point());
        let mut hasher = StateHasher::new(point.position, &point.configuration);
        hasher.update(state);
        let mut saving = SnapshotWriter::begin(saved.disk(), "file", 1, point).unwrap();
        saving.write(state).unwrap();
        let mut bytes = vec![0; saving.finish(hasher.finish()).unwrap().bytes as usize];
        read_exact_at(saved.disk().open("file").unwrap().as_ref(), &mut bytes, 0).unwrap();
        bytes.resize(bytes.len().next_multiple_of(512), 0);
        bytes.extend(<sha2::Sha256 as sha2::Digest>::digest(&bytes));
        let disk = SimDisk::new();
        wal::disk::write_all_at(disk.disk().create("file").unwrap().as_ref(), &bytes, 0).unwrap();
        disk
    }

    fn read_all(disk: &SimDisk) -> Result<Vec<u8>, SnapshotError> {
        let mut state = Vec::new();
        let file = SnapshotFile::open(disk.disk().as_ref(), "file")?;
        file.read_state(|input| input.read_to_end(&mut state)).map(|_| state)
    }

    #[test]
    fn a_streamed_snapshot_is_read_whether_or_not_it_needs_padding() {
        let content_bytes = SnapshotOptions::default().block_bytes as usize - 4;
        // 28 bytes give a file of 32 modulo 512 before the padding, and 508 need no padding.
        for bytes in [0, 28, 508, 509, content_bytes, 2 * content_bytes + 1] {
            let state = &state()[..bytes];
            let disk = streamed(state);
            assert!(read_all(&disk).unwrap() == state, "{bytes} bytes");
            assert_eq!(corrupt_ranges(&disk), [], "{bytes} bytes");
        }
    }

    #[test]
    fn any_flipped_byte_of_a_streamed_snapshot_is_located_and_fails_the_read() {
        let disk = streamed(&state()[..700]);
        let bytes = SnapshotFile::open(disk.disk().as_ref(), "file").unwrap().metadata().bytes;
        for at in (0..bytes).step_by(7).chain([bytes - 1]) {
            let corrupt = disk.fork();
            assert!(corrupt.corrupt("file", |bytes| bytes[usize::try_from(at).unwrap()] ^= 4));
            let ranges = corrupt_ranges(&corrupt);
            let covers = |it: &CorruptRange| (it.offset..it.offset + it.bytes).contains(&at);
            assert!(ranges.len() == 1 && ranges.iter().all(covers), "byte {at}: {ranges:?}");
            assert!(read_all(&corrupt).is_err(), "byte {at}");
        }
    }

    #[test]
    fn a_file_that_is_cut_short_or_none_is_refused_with_its_length() {
        let disk = SimDisk::new();
        let id = save(&disk, hash()).unwrap();
        assert!(disk.corrupt("file", |bytes| bytes.truncate(100_000)));
        let error = SnapshotFile::open(disk.disk().as_ref(), "file").unwrap_err();
        let words = format!("its size is 100000 bytes, expected {}", id.bytes);
        assert!(error.to_string().contains(&words), "{error}");
        for content in [&b""[..], b"something else"] {
            assert!(disk.corrupt("file", |bytes| *bytes = content.to_vec()));
            let error = SnapshotFile::open(disk.disk().as_ref(), "file").unwrap_err();
            assert!(error.to_string().contains("not a snapshot file"), "{error}");
        }
    }
}
