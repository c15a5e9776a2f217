//! The two files of the audit log: the current one, and its predecessor with the suffix `.1`.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

#[derive(Debug)]
pub(super) struct Writer {
    path: PathBuf,
    file_bytes_max: u64,
}

impl Writer {
    /// Checks that the file can be opened. Both files together get at most `bytes_max` bytes.
    pub(super) fn open(path: &Path, bytes_max: u64) -> io::Result<Writer> {
        let create = |directory| DirBuilder::new().recursive(true).mode(0o700).create(directory);
        path.parent().filter(|it| !it.exists()).map_or(Ok(()), create)?;
        let writer = Writer { path: path.to_owned(), file_bytes_max: bytes_max / 2 };
        writer.file().map(|_| writer)
    }

    /// The file is opened for each write, so that another program may move or delete it.
    fn file(&self) -> io::Result<File> {
        // Opening a pipe without a reader must fail instead of waiting.
        let flags = rustix::fs::OFlags::NONBLOCK.bits().cast_signed();
        OpenOptions::new()
            .append(true)
            .create(true)
            .mode(0o600)
            .custom_flags(flags)
            .open(&self.path)
    }

    /// Appends complete lines. The error has the number of those that were not written.
    pub(super) fn append(&mut self, mut lines: &[u8]) -> Result<(), (u64, io::Error)> {
        while !lines.is_empty() {
            let count = |lines: &[u8]| lines.iter().filter(|byte| **byte == b'\n').count() as u64;
            let written = self.append_fitting(lines).map_err(|error| (count(lines), error))?;
            lines = lines.get(written..).unwrap_or_default();
        }
        Ok(())
    }

    /// Appends the lines that fit in the current file, or else rotates it. Returns their size.
    fn append_fitting(&self, lines: &[u8]) -> io::Result<usize> {
        let mut file = self.file()?;
        let length = file.metadata()?.len();
        let room =
            usize::try_from(self.file_bytes_max.saturating_sub(length)).unwrap_or(usize::MAX);
        let last_end = lines.iter().take(room).rposition(|byte| *byte == b'\n');
        let fitting = match last_end {
            Some(end) => lines.get(..=end).unwrap_or(lines),
            None if length == 0 => lines,
            None => return fs::rename(&self.path, self.path.with_added_extension("1")).map(|()| 0),
        };
        // A full disk must not leave a part of a line.
        file.write_all(fitting).inspect_err(|_| _ = file.set_len(length))?;
        Ok(fitting.len())
    }
}
