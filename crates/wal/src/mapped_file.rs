//! Reads a sealed segment through a memory map. Only `ReadOnlyDisk` uses this, for logs that no
//! server has open.
//!
//! A memory access cannot return an error: if a page is unreadable or beyond the end of the file,
//! the process is killed by SIGBUS. Each range is therefore faulted in with `MADV_POPULATE_READ`
//! (Linux 5.14) before it is accessed. If that fails, [`FileMap`] returns `None`, and the caller
//! reads the range with `pread`, which reports the error.
//!
//! A running server must not read this way. A page can be evicted between the check and the access,
//! and a bad sector would then kill the server instead of being repaired from a peer.

#![allow(unsafe_code, reason = "memmap2 cannot promise that the file keeps its bytes")]

use std::fs::File;
use std::sync::Mutex;

use memmap2::{Advice, Mmap, MmapOptions};

use crate::sync::locked;

/// The size of the range that is mapped at a time.
const WINDOW_BYTES: u64 = 1024 * 1024;

/// The currently mapped range of one file.
#[derive(Debug, Default)]
pub(crate) struct FileMap {
    window: Mutex<Option<Window>>,
}

#[derive(Debug)]
struct Window {
    begin: u64,
    map: Mmap,
}

impl FileMap {
    /// Reads like `pread`, and may return fewer bytes than requested. Returns `None` at the end of
    /// the file and after any failure, and the caller then falls back to `pread`.
    ///
    /// Every call must pass the same file. The segment must be sealed, and the caller must hold the
    /// shared lock of the log.
    pub(crate) fn read_at(&self, file: &File, buffer: &mut [u8], offset: u64) -> Option<usize> {
        let within = offset % WINDOW_BYTES;
        let begin = offset.saturating_sub(within);
        let mut window = locked(&self.window);
        if window.as_ref().is_none_or(|window| window.begin != begin) {
            *window = Some(Window { begin, map: map(file, begin)? });
        }
        let count = copy(&window.as_ref()?.map, usize::try_from(within).ok()?, buffer)?;
        // The part of the last page that is beyond the end of the file reads as zeros.
        let is_in_file = offset.saturating_add(count as u64) <= file.metadata().ok()?.len();
        is_in_file.then_some(count)
    }
}

/// Maps the window at offset `begin`, up to the end of the file.
fn map(file: &File, begin: u64) -> Option<Mmap> {
    let length = file.metadata().ok()?.len().checked_sub(begin)?.min(WINDOW_BYTES);
    let length = usize::try_from(length).ok().filter(|length| *length > 0)?;
    let mut options = MmapOptions::new();
    options.offset(begin).len(length);
    // SAFETY: The mapped bytes must not be modified or truncated while they are read. The segment
    // is sealed, and the shared lock excludes servers and repairs. A program that ignores the lock
    // can still truncate the file, in which case the check in `copy` fails and nothing is read.
    // Only a truncation in the microseconds between the check and the copy causes SIGBUS. The
    // process only reads the log, so no data is corrupted and the command can be retried.
    unsafe { options.map(file) }.ok()
}

/// Copies a range from `map` after the kernel has confirmed that it is readable.
fn copy(map: &Mmap, from: usize, buffer: &mut [u8]) -> Option<usize> {
    let count = map.len().checked_sub(from)?.min(buffer.len());
    if count == 0 {
        return None;
    }
    map.advise_range(Advice::PopulateRead, from, count).ok()?;
    buffer.get_mut(..count)?.copy_from_slice(map.get(from..from.checked_add(count)?)?);
    Some(count)
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::unix::fs::FileExt;

    use super::*;

    const PAGE_BYTES: usize = 4096;

    fn file(bytes: &[u8]) -> File {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(bytes).unwrap();
        file
    }

    #[test]
    fn a_map_reads_what_pread_reads() {
        let window = usize::try_from(WINDOW_BYTES).unwrap();
        let bytes: Vec<u8> = (0..window + 10_001).map(|at| (at / 7) as u8).collect();
        let (file, map) = (file(&bytes), FileMap::default());
        for (offset, length) in [(0, 1), (5000, 9000), (window - 3, 3), (window, 4096), (1, 512)] {
            let (mut mapped, mut read) = (vec![0; length], vec![1; length]);
            assert_eq!(map.read_at(&file, &mut mapped, offset as u64), Some(length));
            file.read_exact_at(&mut read, offset as u64).unwrap();
            assert_eq!(mapped, read, "{length} bytes at {offset}");
        }
        let mut buffer = vec![0; window];
        assert_eq!(map.read_at(&file, &mut buffer, WINDOW_BYTES - 3), Some(3), "a window ends");
        assert_eq!(map.read_at(&file, &mut buffer, WINDOW_BYTES + 1), Some(10_000));
        assert_eq!(map.read_at(&file, &mut buffer, bytes.len() as u64), None);
        assert_eq!(map.read_at(&file, &mut buffer, u64::MAX), None);
    }

    /// An access to any of these pages would kill the test process with SIGBUS.
    #[test]
    fn what_is_cut_off_a_mapped_file_is_not_read() {
        let (file, map) = (file(&[7; 4 * PAGE_BYTES]), FileMap::default());
        let mut page = [0; PAGE_BYTES];
        let third = 2 * PAGE_BYTES as u64;
        assert_eq!(map.read_at(&file, &mut page, 0), Some(PAGE_BYTES));
        assert_eq!(map.read_at(&file, &mut page, third), Some(PAGE_BYTES));
        file.set_len(third + 10).unwrap();
        assert_eq!(map.read_at(&file, &mut page, third + PAGE_BYTES as u64), None);
        assert_eq!(map.read_at(&file, &mut page, third), None, "behind the end stand no zeros");
        assert_eq!(map.read_at(&file, &mut page[..10], third), Some(10));
        assert_eq!(page[..10], [7; 10]);
        file.set_len(0).unwrap();
        assert_eq!(map.read_at(&file, &mut page, 0), None);
    }

    #[test]
    fn what_cannot_be_mapped_is_left_to_pread() {
        let mut buffer = [0; 10];
        assert_eq!(FileMap::default().read_at(&file(b""), &mut buffer, 0), None);
        let directory = File::open(std::env::temp_dir()).unwrap();
        assert_eq!(FileMap::default().read_at(&directory, &mut buffer, 0), None);
        let device = File::open("/dev/zero").unwrap();
        assert_eq!(FileMap::default().read_at(&device, &mut buffer, 0), None);
    }
}
