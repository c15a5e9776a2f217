//! Writes a replayed state as a snapshot file, which gets its name only when it is complete.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use kvstore::Replay;
use raft::storage::{SnapshotWriter, StateHasher};
use tempfile::NamedTempFile;
use tokio::task::spawn_blocking;

use super::console::Console;
use super::save::{SYNC_BYTES, check_new_file, check_stdout, failure};
use super::unnamed::{self, Unnamed};
use crate::args::SnapshotFormat;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{self, Answer};
use crate::signals::Signals;
use crate::staged_file::directory_of;

/// A snapshot file in the making. Dropping it leaves nothing behind.
pub(crate) enum NewSnapshot {
    Named(NamedTempFile, PathBuf),
    Stdout(File),
}

/// Fills a [`NewSnapshot`], on any thread.
pub(crate) struct ReplayWriter {
    file: File,
    path: PathBuf,
}

impl NewSnapshot {
    /// `path` must not exist, or be `-`.
    pub(crate) fn create(path: &Path) -> Result<NewSnapshot, Failure> {
        if unnamed::is_meant(path) {
            check_stdout("name a file instead of -, or add: | gzip > FILE")?;
            let no_room = |error| unnamed::no_room(&std::env::temp_dir(), &error);
            return tempfile::tempfile().map(NewSnapshot::Stdout).map_err(no_room);
        }
        let (parent, _) = check_new_file(path)?;
        let partial = tempfile::Builder::new().suffix(".part").tempfile_in(parent);
        let partial = partial.map_err(|error| Failure::file("write to", parent, &error))?;
        Ok(NewSnapshot::Named(partial, path.to_owned()))
    }

    /// The directory in which it is written.
    pub(crate) fn directory(&self) -> PathBuf {
        match self {
            NewSnapshot::Named(_, path) => directory_of(path).to_owned(),
            NewSnapshot::Stdout(_) => std::env::temp_dir(),
        }
    }

    fn writer(&self) -> Result<ReplayWriter, Failure> {
        let (file, path) = match self {
            NewSnapshot::Named(partial, path) => (partial.as_file(), path.clone()),
            NewSnapshot::Stdout(file) => (file, self.directory()),
        };
        let file = file.try_clone().map_err(|error| Failure::file("write to", &path, &error))?;
        Ok(ReplayWriter { file, path })
    }

    /// Fills the file on another thread, and prints the result. A signal leaves no file behind.
    pub(crate) async fn fill<A: Answer + Send + 'static>(
        self,
        (console, mut signals): (&Console, Signals),
        work: impl FnOnce(ReplayWriter) -> Result<A, Failure> + Send + 'static,
    ) -> Result<(), Failure> {
        let writer = self.writer()?;
        let filling = async {
            let done = spawn_blocking(move || work(writer)).await;
            let answer = done.map_err(|it| Failure::new(Exit::Unexpected, it.to_string()))??;
            match self.finish().await? {
                true => Ok(output::print(&answer, console.format, &mut io::stderr())?),
                false => console.print(&answer),
            }
        };
        tokio::select! {
            result = filling => result,
            _ = signals.next() => {
                console.clear();
                Err(Failure::interrupted().detail("no partial file was kept"))
            }
        }
    }

    /// Gives the file its name, or prints it. Returns whether it went to standard output.
    async fn finish(self) -> Result<bool, Failure> {
        match self {
            NewSnapshot::Stdout(file) => Unnamed::of(file).print().await.map(|()| true),
            NewSnapshot::Named(partial, path) => {
                let named = partial.as_file().sync_all().and_then(|()| {
                    wal::rename_new(partial.path(), &path)?;
                    File::open(directory_of(&path))?.sync_all()
                });
                named.map(|()| false).map_err(|error| Failure::file("write", &path, &error))
            }
        }
    }
}

/// Passes each piece to a function.
struct Sink<F>(F);

impl<F: FnMut(&[u8]) -> io::Result<()>> Write for Sink<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        (self.0)(bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl ReplayWriter {
    /// Returns the size of the file.
    pub(crate) fn write(
        self,
        replay: &Replay,
        format: SnapshotFormat,
        console: &Console,
    ) -> Result<u64, Failure> {
        let ReplayWriter { file, path } = self;
        let failed = |error: io::Error| Failure::file("write", &path, &error);
        let bar = console.progress("write", replay.store().size().live_bytes);
        if format == SnapshotFormat::Etcd {
            let mut bytes = 0;
            let sink = Sink(|piece: &[u8]| {
                file.write_all_at(piece, bytes)?;
                bytes += piece.len() as u64;
                bar.advance(piece.len() as u64);
                file.sync_data()
            });
            let mut out = BufWriter::with_capacity(SYNC_BYTES as usize, sink);
            replay.write_for_etcd(&mut out).and_then(|()| out.flush()).map_err(failed)?;
            drop(out);
            return Ok(bytes);
        }
        let point = replay.point().clone();
        let mut hash = StateHasher::new(point.position, &point.configuration);
        let writer = SnapshotWriter::begin(Unnamed::of(file), unnamed::NAME, 0, point);
        let mut writer = writer.map_err(|error| failure(&path, error))?;
        writer.set_state_version(replay.store().level().0);
        let mut sink = Sink(|piece: &[u8]| {
            hash.update(piece);
            bar.advance(piece.len() as u64);
            writer.write(piece).map_err(io::Error::other)
        });
        replay.write_backup(&mut sink).map_err(failed)?;
        writer.finish(hash.finish()).map(|id| id.bytes).map_err(|error| failure(&path, error))
    }
}
