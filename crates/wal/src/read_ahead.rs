//! Turns many small reads of a cold file into one sequential read.
//!
//! A scan in key order reads a few kilobytes from each of hundreds of files in turn, which a disk
//! serves at a small fraction of its bandwidth. Once several announced reads of a file have missed
//! the page cache, a thread loads the whole file. The scan continues meanwhile.
//!
//! If the files exceed the page cache, a loaded file may be evicted before it is used. Each further
//! load of a file therefore needs many more misses than the one before.

use std::collections::{BTreeMap, VecDeque};
use std::fs;
use std::io::{self, IoSliceMut};
use std::num::NonZero;
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rustix::fs::{Advice, Mode, OFlags, fadvise, openat};
use rustix::io::{Errno, ReadWriteFlags, preadv2};

/// The first load of a file needs this many misses, and each further one this many times more.
const MISSES_PER_LOAD: u32 = 16;

/// After this many hits in a row, only one in so many reads of a file is announced to the kernel.
/// An announcement takes more system calls than the read.
const HITS_UNTIL_SAMPLING: u32 = 16;

/// A queued file is not loaded if no read of it was announced for this long. Its scan has ended.
const INTEREST: Duration = Duration::from_millis(500);

/// Misses and loads are forgotten after this time.
const MEMORY: Duration = Duration::from_mins(10);

/// At most two pieces are in flight, so a sync of the log waits for no more than these.
const PIECE_BYTES: u64 = 256 << 10;

/// After this many bytes, a load pauses for as long as they took. It thus uses at most half of the
/// disk's time, and a disk that limits its bandwidth does not throttle the log.
const BYTES_PER_PAUSE: u64 = 4 * PIECE_BYTES;
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// The announced reads of one directory.
#[derive(Debug, Default)]
pub(crate) struct ReadAhead(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    files: BTreeMap<String, Misses>,
    /// When `files` was last emptied.
    since: Option<Instant>,
    /// The files to load. The thread runs while there is one, and is loading the first.
    queue: VecDeque<String>,
}

#[derive(Debug, Default)]
struct Misses {
    /// The number of misses since the last load.
    count: u32,
    loads: u32,
    is_queued: bool,
    /// The reads since the last miss.
    hits: u32,
    last_read: Option<Instant>,
}

fn open(directory: &fs::File, name: &str) -> io::Result<fs::File> {
    Ok(openat(directory, name, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())?.into())
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

impl ReadAhead {
    /// Starts to read a part of a file into the page cache.
    pub(crate) fn announce(
        &self,
        directory: &fs::File,
        name: &str,
        (offset, bytes): (u64, u64),
    ) -> io::Result<()> {
        let Some(bytes) = NonZero::new(bytes) else { return Ok(()) };
        if lock(&self.0).skips(name, Instant::now()) {
            return Ok(());
        }
        let file = open(directory, name)?;
        fadvise(&file, offset, Some(bytes), Advice::WillNeed)?;
        let probe =
            preadv2(&file, &mut [IoSliceMut::new(&mut [0])], offset, ReadWriteFlags::NOWAIT);
        // If the file system cannot report cache misses, every read is announced and the file is
        // never loaded as a whole.
        if probe.is_err_and(|error| error != Errno::AGAIN) {
            lock(&self.0).files.remove(name);
        }
        if probe == Err(Errno::AGAIN) && lock(&self.0).on_miss(name) {
            self.spawn(directory).inspect_err(|_| *lock(&self.0) = State::default())?;
        }
        Ok(())
    }

    fn spawn(&self, directory: &fs::File) -> io::Result<()> {
        let (state, directory) = (Arc::clone(&self.0), directory.try_clone()?);
        let run = move || {
            let mut next = lock(&state).queue.front().cloned();
            while let Some(name) = next {
                // The file may be gone, and the reads of the scan report any other error.
                let _ = open(&directory, &name).and_then(|file| load(&file));
                next = lock(&state).on_loaded(Instant::now());
            }
        };
        std::thread::Builder::new().name("read-ahead".to_owned()).spawn(run).map(drop)
    }
}

impl State {
    /// Counts a read, and returns whether the page cache probably has it.
    fn skips(&mut self, name: &str, now: Instant) -> bool {
        if self.queue.is_empty() && self.since.is_none_or(|since| now >= since + MEMORY) {
            (self.files, self.since) = (BTreeMap::new(), Some(now));
        }
        let misses = self.files.entry(name.to_owned()).or_default();
        (misses.hits, misses.last_read) = (misses.hits.wrapping_add(1), Some(now));
        misses.hits > HITS_UNTIL_SAMPLING && !misses.hits.is_multiple_of(HITS_UNTIL_SAMPLING)
    }

    /// Returns whether the thread must be started.
    fn on_miss(&mut self, name: &str) -> bool {
        let misses = self.files.entry(name.to_owned()).or_default();
        misses.hits = 0;
        misses.count += u32::from(!misses.is_queued);
        if misses.count < MISSES_PER_LOAD.saturating_pow(misses.loads + 1) {
            return false;
        }
        (misses.count, misses.is_queued) = (0, true);
        self.queue.push_back(name.to_owned());
        self.queue.len() == 1
    }

    /// Returns the next file to load.
    fn on_loaded(&mut self, now: Instant) -> Option<String> {
        let loaded = self.files.entry(self.queue.pop_front()?).or_default();
        (loaded.loads, loaded.is_queued) = (loaded.loads + 1, false);
        while let Some(name) = self.queue.pop_front() {
            let Some(misses) = self.files.get_mut(&name) else { continue };
            misses.is_queued = misses.last_read.is_some_and(|time| now < time + INTEREST);
            if misses.is_queued {
                self.queue.push_front(name.clone());
                return Some(name);
            }
        }
        None
    }
}

/// Reads a file into the page cache, without copying it.
fn load(file: &fs::File) -> io::Result<()> {
    // The reads that wait for a piece must not start further ones.
    fadvise(file, 0, None, Advice::Random)?;
    let mut resumed = Instant::now();
    for offset in (0..file.metadata()?.len()).step_by(PIECE_BYTES as usize) {
        fadvise(file, offset, NonZero::new(PIECE_BYTES), Advice::WillNeed)?;
        if let Some(end_of_previous) = offset.checked_sub(1) {
            file.read_at(&mut [0], end_of_previous)?;
        }
        if (offset + PIECE_BYTES).is_multiple_of(BYTES_PER_PAUSE) {
            std::thread::sleep(resumed.elapsed().min(PAUSE_MAX));
            resumed = Instant::now();
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Counts the misses that it takes to load a file.
    fn misses_until_load(state: &mut State, now: Instant) -> usize {
        assert!(!state.skips("file", now));
        let count = (1..10_000).find(|_| state.on_miss("file")).unwrap();
        assert!((0..1000).all(|_| !state.on_miss("file")));
        assert_eq!(state.on_loaded(now), None);
        count
    }

    #[test]
    fn a_file_that_does_not_stay_in_the_cache_is_loaded_less_and_less_often() {
        let (mut state, now) = (State::default(), Instant::now());
        assert_eq!([(); 3].map(|()| misses_until_load(&mut state, now)), [16, 256, 4096]);
        assert_eq!(misses_until_load(&mut state, now + MEMORY), 16);
    }

    #[test]
    fn few_reads_of_a_cached_file_are_announced_until_one_misses() {
        let (mut state, now) = (State::default(), Instant::now());
        assert_eq!((0..160).filter(|_| !state.skips("file", now)).count(), 16 + 9);
        state.on_miss("file");
        assert!((0..16).all(|_| !state.skips("file", now)));
    }

    #[test]
    fn one_thread_loads_the_files_in_turn_while_they_are_read() {
        let (mut state, now) = (State::default(), Instant::now());
        let names = ["a", "b", "c"].into_iter().cycle().take(3 * MISSES_PER_LOAD as usize);
        assert_eq!(names.filter(|name| !state.skips(name, now) && state.on_miss(name)).count(), 1);
        let later = now + INTEREST;
        state.skips("c", later);
        assert_eq!([(); 2].map(|()| state.on_loaded(later)), [Some("c".to_owned()), None]);
        assert_eq!((0..MISSES_PER_LOAD).filter(|_| state.on_miss("b")).count(), 1);
    }
}
