//! A buffered sequential reader that detects inconsistent reads.
//!
//! If a large read fails, the reader retries with only the requested bytes, so that a bad sector
//! affects only the data in it.
//!
//! The reader also remembers failed reads, and reports an inconsistency if the same bytes are read
//! successfully later. Recovery reads some data more than once, and must not act on contradictory
//! results. For example, a link that was briefly unreadable could make an intact segment look like
//! a torn tail, which recovery would erase.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use crate::disk::{File, read_exact_at};
use crate::file_cache::is_not_opened;

/// The read-ahead size. It is large enough for efficient I/O, and small enough to stay in the CPU
/// cache until the checksums are computed.
const READ_AHEAD_BYTES: u64 = 512 * 1024;

/// The maximum number of failed reads to remember: one for each sector of eight segments of the
/// default size. Further failures are reported as an inconsistency.
const REFUSED_MAX: usize = 1 << 20;

/// A reusable read buffer for one file at a time.
///
/// The buffer is tied to a file handle, and writes do not invalidate it. After writing to a file,
/// the caller must therefore open a new handle to read it.
#[derive(Debug, Default)]
pub(crate) struct CheckedReader {
    /// The file whose data is in the buffer. Holding it prevents the reuse of its address.
    file: Option<Arc<dyn File>>,
    buffer: Vec<u8>,
    begin: u64,
    filled: usize,
    /// The reduced read-ahead after a failed one. It doubles with each successful read, so a bad
    /// sector fails a logarithmic number of reads before the reader arrives there.
    window: Option<u64>,
    /// The failed reads, by file and start offset. For each start, only the shortest is kept,
    /// because any successful read that covers a longer one also covers it.
    refused: BTreeMap<(usize, u64), FailedRead>,
    /// The reason why the reads so far are unreliable, if they are.
    inconsistency: Option<io::Error>,
}

/// The end offset and the error of a failed read.
#[derive(Debug)]
struct FailedRead {
    end: u64,
    kind: io::ErrorKind,
    code: Option<i32>,
}

impl FailedRead {
    fn error(&self) -> io::Error {
        self.code.map_or_else(|| self.kind.into(), io::Error::from_raw_os_error)
    }
}

/// Identifies a file by its address, which is unique only while the caller keeps the file open.
fn address(file: &dyn File) -> usize {
    std::ptr::from_ref(file).cast::<()>().addr()
}

impl CheckedReader {
    /// Clears the failed reads and the inconsistency, before the files are opened and read again.
    pub(crate) fn forget_refused(&mut self) {
        self.refused.clear();
        self.inconsistency = None;
    }

    /// Takes the reason why the reads since the last reset are unreliable: a failed read later
    /// succeeded, a file could not be reopened, or too many reads failed.
    pub(crate) fn take_inconsistency(&mut self) -> Option<io::Error> {
        self.inconsistency.take()
    }

    /// Retries the failed reads of a file, so that a transient error shows as an inconsistency.
    #[cfg(feature = "extract")]
    pub(crate) fn retry_refused(&mut self, file: &Arc<dyn File>) {
        let key = address(&**file);
        let pieces = self.refused.range((key, 0)..=(key, u64::MAX));
        let pieces: Vec<_> = pieces.map(|((_, begin), refused)| (*begin, refused.end)).collect();
        for (begin, end) in pieces {
            self.file = Some(Arc::clone(file));
            if self.read(&**file, begin, end.saturating_sub(begin)).is_ok() {
                self.note_read(&**file);
            }
        }
    }

    /// Fills `bytes` without read-ahead, and leaves the buffer as it is.
    #[cfg(feature = "extract")]
    pub(crate) fn read_unbuffered(
        &mut self,
        file: &dyn File,
        bytes: &mut [u8],
        offset: u64,
    ) -> io::Result<()> {
        read_exact_at(file, bytes, offset)
            .inspect_err(|error| self.note_refused(file, offset, bytes.len() as u64, error))
    }

    fn note_refused(&mut self, file: &dyn File, offset: u64, length: u64, error: &io::Error) {
        if is_not_opened(error) {
            self.inconsistency = Some(io::Error::new(error.kind(), error.to_string()));
        }
        if self.refused.len() >= REFUSED_MAX {
            let text = format!("more than {REFUSED_MAX} regions of the log could not be read");
            self.inconsistency = Some(io::Error::other(text));
            return;
        }
        let end = offset.saturating_add(length);
        let refused = FailedRead { end, kind: error.kind(), code: error.raw_os_error() };
        let shortest = self.refused.entry((address(file), offset)).or_insert(refused);
        shortest.end = shortest.end.min(end);
    }

    /// Records an inconsistency if the buffer now covers a range whose read failed earlier.
    fn note_read(&mut self, file: &dyn File) {
        let (file, begin) = (address(file), self.begin);
        let end = begin.saturating_add(self.filled as u64);
        let mut inside = self.refused.range((file, begin)..(file, end));
        if let Some(((_, begin), refused)) = inside.find(|(_, it)| it.end <= end) {
            let why = refused.error();
            let what = format!(
                "inconsistent reads at offset {begin}: a read failed ({why}), and a later read \
                 succeeded"
            );
            self.inconsistency = Some(io::Error::other(what));
        }
    }

    /// The bytes `offset..offset + length` of a file that is `end` bytes long.
    ///
    /// The buffer grows to `length` at most; callers check lengths against the file first.
    pub(crate) fn view(
        &mut self,
        file: &Arc<dyn File>,
        end: u64,
        offset: u64,
        length: u64,
    ) -> io::Result<&[u8]> {
        let past_end = offset.checked_add(length).is_none_or(|after| after > end);
        if past_end {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if !self.holds(file, offset, length) {
            self.file = Some(Arc::clone(file));
            if let Err(error) = self.fill(&**file, end, offset, length) {
                self.note_refused(&**file, offset, length, &error);
                return Err(error);
            }
            self.note_read(&**file);
        }
        let from = usize::try_from(offset.saturating_sub(self.begin)).unwrap_or(usize::MAX);
        let to = from.saturating_add(usize::try_from(length).unwrap_or(usize::MAX));
        self.buffer.get(from..to).ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }

    fn holds(&self, file: &Arc<dyn File>, offset: u64, length: u64) -> bool {
        let is_same = self.file.as_ref().is_some_and(|held| Arc::ptr_eq(held, file));
        let held_end = self.begin.saturating_add(self.filled as u64);
        is_same && self.begin <= offset && offset.saturating_add(length) <= held_end
    }

    fn fill(&mut self, file: &dyn File, end: u64, offset: u64, length: u64) -> io::Result<()> {
        let full = length.max(READ_AHEAD_BYTES).min(end.saturating_sub(offset));
        // After an error the window is full again, so that the next read covers the failed piece.
        let window = self.window.take();
        let ahead = window.map_or(full, |window| window.max(length).min(full));
        let window = match self.read(file, offset, ahead) {
            Err(_) if full > length => self.read(file, offset, length).map(|()| Some(length)),
            result => result.map(|()| window.map(|window| window.max(length))),
        }?;
        self.window = window.map(|it| it.saturating_mul(2)).filter(|it| *it < READ_AHEAD_BYTES);
        Ok(())
    }

    fn read(&mut self, file: &dyn File, offset: u64, length: u64) -> io::Result<()> {
        self.filled = 0;
        let length = usize::try_from(length).map_err(|_| io::ErrorKind::OutOfMemory)?;
        if self.buffer.len() < length {
            self.buffer.resize(length, 0);
        }
        let target = self.buffer.get_mut(..length).ok_or(io::ErrorKind::InvalidInput)?;
        read_exact_at(file, target, offset)?;
        self.begin = offset;
        self.filled = length;
        Ok(())
    }
}

#[cfg(test)]
#[cfg(feature = "sim")]
mod tests {
    use super::*;
    use crate::disk::write_all_at;
    use crate::sim_disk::SimDisk;

    #[test]
    fn what_was_read_of_one_file_is_never_taken_for_another() {
        let disk = SimDisk::new().disk();
        for name in ["1", "2"] {
            let file = disk.create(name).unwrap();
            write_all_at(&*file, name.as_bytes(), 0).unwrap();
        }
        let open = |name| -> Arc<dyn File> { disk.open(name).unwrap().into() };
        let mut reader = CheckedReader::default();
        let (one, two) = (open("1"), open("2"));
        for _ in 0..2 {
            assert_eq!(reader.view(&one, 1, 0, 1).unwrap(), b"1");
            assert_eq!(reader.view(&two, 1, 0, 1).unwrap(), b"2");
        }
        drop((one, two));
        // A newly opened file may get the address of one that was just dropped.
        for _ in 0..20 {
            for name in ["1", "2"] {
                let file = open(name);
                assert_eq!(reader.view(&file, 1, 0, 1).unwrap(), name.as_bytes());
            }
        }
    }
}
