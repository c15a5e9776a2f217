//! Reads the state of a snapshot file as a stream, and verifies every byte of it. A large file is
//! read and verified on a second thread, while the caller's thread decodes it.

use std::io::{self, Read};
use std::sync::mpsc;
use std::thread;

use wal::File;
use wal::disk::read_exact_at;

use super::attachments::{AttachmentId, Attachments, read_list};
use super::snapshot_file::{
    SnapshotError, SnapshotHeader, StateHasher, StopFlag, check_block, to_size,
};
use crate::storage::state_machine::StateMachine;

/// Smaller states load faster without additional threads.
pub(super) const PARALLEL_BYTES_MIN: u64 = 4 << 20;

/// The blocks that are read at once. At the default size they fit into the CPU cache.
const RUN_BLOCKS: u64 = 8;

/// The runs that may wait for the decoding thread.
const QUEUED_RUNS_MAX: usize = 8;

const CHECKSUM_BYTES: usize = 4;

/// The state of a snapshot file that has not been read yet.
pub(super) struct StateReader<'a> {
    file: &'a dyn File,
    stop: &'a StopFlag,
    header: SnapshotHeader,
    hash: StateHasher,
    offset: u64,
    blocks: u64,
    /// The state bytes that have not been read.
    left: u64,
}

impl<'a> StateReader<'a> {
    /// Opens a reader for the file at `path`. It drops the cached pages, so that it reads the disk.
    pub(super) fn open(
        file: &'a dyn File,
        path: &str,
        stop: &'a StopFlag,
    ) -> Result<Self, SnapshotError> {
        // Dropping the cache is best effort.
        let _ = file.drop_cache();
        Ok(Self::with_header(file, SnapshotHeader::read(file, path)?, stop))
    }

    /// Opens a reader for a file whose header has already been read.
    pub(super) fn with_header(
        file: &'a dyn File,
        header: SnapshotHeader,
        stop: &'a StopFlag,
    ) -> Self {
        let hash = StateHasher::new(header.id.position, &header.configuration);
        let (offset, left) = (header.state_offset(), header.state_bytes);
        Self { file, stop, header, hash, offset, blocks: 0, left }
    }

    pub(super) fn state_version(&self) -> u16 {
        self.header.state_version
    }

    /// Verifies the state without decoding it.
    pub(super) fn verify(mut self) -> io::Result<SnapshotHeader> {
        let mut run = Vec::new();
        while self.left > 0 {
            self.read_run(&mut run)?;
        }
        self.finish()
    }

    /// Reads only the list of its attachments.
    pub(super) fn attachments(mut self) -> io::Result<Vec<AttachmentId>> {
        match self.header.has_attachments {
            true => read_list(&mut Stream::new(|run| self.read_run(run))),
            false => Ok(Vec::new()),
        }
    }

    /// Restores a state machine. The snapshot's attachments must be among `attachments`.
    pub(super) fn restore<M: StateMachine>(
        self,
        attachments: &Attachments,
    ) -> io::Result<(SnapshotHeader, M)> {
        let SnapshotHeader { has_attachments, configuration, .. } = self.header.clone();
        self.decode(|input| {
            let listed = match has_attachments {
                true => attachments.open_to_restore(&read_list(input)?, &configuration)?,
                false => Vec::new(),
            };
            M::restore_attached(input, attachments, listed)
        })
    }

    /// Passes the state to `decode`, which runs on this thread and must consume all of it.
    pub(super) fn decode<T>(
        mut self,
        decode: impl FnOnce(&mut dyn Read) -> io::Result<T>,
    ) -> io::Result<(SnapshotHeader, T)> {
        let decoded = match self.decode_in_parallel(decode) {
            Ok(decoded) => decoded,
            Err(decode) => Stream::new(|run| self.read_run(run)).decode(decode),
        }?;
        Ok((self.finish()?, decoded))
    }

    /// Returns `decode` unused if the state is small, or if no thread can be started.
    fn decode_in_parallel<T, D>(&mut self, decode: D) -> Result<io::Result<T>, D>
    where
        D: FnOnce(&mut dyn Read) -> io::Result<T>,
    {
        if self.left < PARALLEL_BYTES_MIN {
            return Err(decode);
        }
        thread::scope(|scope| {
            // The reader ends when `runs` is dropped, also if `decode` fails or panics.
            let (filled, runs) = mpsc::sync_channel(QUEUED_RUNS_MAX);
            let (consumed, reusable) = mpsc::channel();
            let read = move || {
                while self.left > 0 {
                    let mut run = reusable.try_recv().unwrap_or_default();
                    let result = self.read_run(&mut run).map(|()| run);
                    let has_failed = result.is_err();
                    if filled.send(result).is_err() || has_failed {
                        return;
                    }
                }
            };
            let reader = thread::Builder::new().name("snapshot-read".into());
            if reader.spawn_scoped(scope, read).is_err() {
                return Err(decode);
            }
            let next = |run: &mut Vec<u8>| {
                let next = runs.recv().unwrap_or_else(|_| Ok(Vec::new()))?;
                // After the last run, the reader takes no buffer back.
                let _ = consumed.send(std::mem::replace(run, next));
                Ok(())
            };
            Ok(Stream::new(next).decode(decode))
        })
    }

    /// Replaces `run` with the content of the next blocks. It is empty at the end of the state.
    fn read_run(&mut self, run: &mut Vec<u8>) -> io::Result<()> {
        self.stop.check()?;
        let content_bytes = self.header.content_bytes();
        let state_bytes = self.left.min(RUN_BLOCKS * content_bytes);
        let count = state_bytes.div_ceil(content_bytes);
        let file_bytes = to_size(state_bytes) + to_size(count) * CHECKSUM_BYTES;
        run.resize(file_bytes, 0);
        read_exact_at(self.file, run, self.offset)?;

        let (block_bytes, mut kept) = (to_size(self.header.block_bytes.into()), 0);
        for (number, start) in (self.blocks..).zip((0..file_bytes).step_by(block_bytes)) {
            let end = file_bytes.min(start + block_bytes);
            if !check_block(number, run.get(start..end).unwrap_or_default()) {
                return Err(damage(format!("block {number} is damaged")));
            }
            // BLAKE3 is faster on one long input than on several that end inside its chunks.
            run.copy_within(start + CHECKSUM_BYTES..end, kept);
            kept += end - start - CHECKSUM_BYTES;
        }
        run.truncate(kept);
        self.hash.update(run);
        self.offset += file_bytes as u64;
        self.left -= state_bytes;
        self.blocks += count;
        Ok(())
    }

    /// Checks the hash of the state against the header, and returns the header.
    fn finish(self) -> io::Result<SnapshotHeader> {
        match self.hash.finish() == self.header.id.hash {
            true => Ok(self.header),
            false => Err(damage("hash mismatch".into())),
        }
    }
}

/// The runs that `next` provides, as one stream.
struct Stream<N> {
    next: N,
    run: Vec<u8>,
    given: usize,
}

impl<N: FnMut(&mut Vec<u8>) -> io::Result<()>> Stream<N> {
    fn new(next: N) -> Self {
        Self { next, run: Vec::new(), given: 0 }
    }

    fn decode<T>(mut self, decode: impl FnOnce(&mut dyn Read) -> io::Result<T>) -> io::Result<T> {
        let decoded = decode(&mut self)?;
        match io::copy(&mut self, &mut io::sink())? {
            0 => Ok(decoded),
            rest => Err(damage(format!("{rest} unexpected bytes after the state"))),
        }
    }
}

impl<N: FnMut(&mut Vec<u8>) -> io::Result<()>> Read for Stream<N> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.given >= self.run.len() {
            self.given = 0;
            // A caller that continues to read after an error must not get unverified bytes.
            (self.next)(&mut self.run).inspect_err(|_| self.run.clear())?;
        }
        let given = self.run.get(self.given..).unwrap_or_default().read(buffer)?;
        self.given += given;
        Ok(given)
    }
}

fn damage(what: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}
