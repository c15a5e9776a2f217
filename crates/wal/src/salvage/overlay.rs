//! A copy-on-write [`Disk`] that keeps all changes in memory and only reads the underlying disk.
//!
//! A salvage runs the ordinary recovery code on an overlay to compute its exact result before it
//! changes any file.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};

use crate::backup::read_or_zeros;
use crate::disk::{Disk, File, Lock};
use crate::sync::locked;

/// The granularity of copy-on-write. A page that is overwritten with zeros needs no buffer.
const PAGE_BYTES: u64 = 4096;

/// A directory whose changes exist only in memory.
#[derive(Debug)]
pub(crate) struct OverlayDisk {
    base: Arc<dyn Disk>,
    names: Mutex<BTreeMap<String, Name>>,
}

/// The file that a name refers to.
#[derive(Clone, Debug)]
enum Name {
    /// A file that has not been opened yet, identified by its name on the underlying disk.
    Untouched(String),
    Opened(Arc<OverlayFileState>),
}

/// The underlying file, if there is one, and the changes to it.
#[derive(Debug)]
struct OverlayFileState {
    base: Option<Box<dyn File>>,
    changes: Mutex<Changes>,
}

#[derive(Debug)]
struct Changes {
    length: u64,
    /// The modified pages by page number. `None` is a page of zeros.
    pages: BTreeMap<u64, Option<Vec<u8>>>,
}

impl OverlayDisk {
    /// Creates an overlay without changes.
    pub(crate) fn over(base: Arc<dyn Disk>) -> io::Result<Arc<OverlayDisk>> {
        let names = base.list()?.into_iter().map(|name| (name.clone(), Name::Untouched(name)));
        let names = Mutex::new(names.collect());
        Ok(Arc::new(OverlayDisk { base, names }))
    }

    /// The names of the files that were created or written on the overlay.
    pub(crate) fn changed(&self) -> Vec<String> {
        let names = locked(&self.names);
        let is_changed = |name: &Name| match name {
            Name::Untouched(_) => false,
            Name::Opened(state) => state.base.is_none() || !locked(&state.changes).pages.is_empty(),
        };
        names.iter().filter(|(_, it)| is_changed(it)).map(|(name, _)| name.clone()).collect()
    }
}

fn not_found() -> io::Error {
    io::ErrorKind::NotFound.into()
}

impl Disk for OverlayDisk {
    fn list(&self) -> io::Result<Vec<String>> {
        Ok(locked(&self.names).keys().cloned().collect())
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn File>> {
        let mut names = locked(&self.names);
        let entry = names.get_mut(name).ok_or_else(not_found)?;
        let state = match entry {
            Name::Opened(state) => Arc::clone(state),
            Name::Untouched(original) => {
                let base = self.base.open(original)?;
                let changes = Changes { length: base.len()?, pages: BTreeMap::new() };
                Arc::new(OverlayFileState { base: Some(base), changes: Mutex::new(changes) })
            }
        };
        *entry = Name::Opened(Arc::clone(&state));
        Ok(Box::new(OverlayFile { state }))
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn File>> {
        let mut names = locked(&self.names);
        if names.contains_key(name) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let changes = Changes { length: 0, pages: BTreeMap::new() };
        let state = Arc::new(OverlayFileState { base: None, changes: Mutex::new(changes) });
        names.insert(name.to_owned(), Name::Opened(Arc::clone(&state)));
        Ok(Box::new(OverlayFile { state }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut names = locked(&self.names);
        let moved = names.remove(from).ok_or_else(not_found)?;
        names.insert(to.to_owned(), moved);
        Ok(())
    }

    fn rename_new(&self, from: &str, to: &str) -> io::Result<()> {
        if locked(&self.names).contains_key(to) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        self.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        locked(&self.names).remove(name).map(drop).ok_or_else(not_found)
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    /// Needs no lock: the overlay's only user already holds the lock of the underlying disk.
    fn lock(&self, _: &str) -> io::Result<Lock> {
        Ok(Lock::new(()))
    }

    fn subdirectory(&self, _: &str) -> io::Result<Arc<dyn Disk>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn room(&self) -> io::Result<u64> {
        Ok(u64::MAX)
    }

    fn path(&self, name: &str) -> String {
        self.base.path(name)
    }
}

#[derive(Debug)]
struct OverlayFile {
    state: Arc<OverlayFileState>,
}

/// The number of the page that contains `offset`, and the offset within that page.
fn page_and_offset(offset: u64) -> (u64, usize) {
    let within = usize::try_from(offset % PAGE_BYTES).unwrap_or_default();
    (offset / PAGE_BYTES, within)
}

/// Limits `length` to the rest of a page from the offset `within`.
fn in_page(length: usize, within: usize) -> usize {
    let page = usize::try_from(PAGE_BYTES).unwrap_or(usize::MAX);
    length.min(page.saturating_sub(within))
}

impl OverlayFile {
    /// Reads a page before a part of it is overwritten. Unreadable sectors become zeros, as in a
    /// backup, because the write may be about to replace exactly those sectors.
    fn page(&self, changes: &Changes, number: u64) -> io::Result<Vec<u8>> {
        let mut page = vec![0; usize::try_from(PAGE_BYTES).unwrap_or_default()];
        match (changes.pages.get(&number), &self.state.base) {
            (Some(None), _) | (None, None) => {}
            (Some(Some(changed)), _) => page.clone_from(changed),
            (None, Some(base)) => {
                let offset = number.saturating_mul(PAGE_BYTES);
                let held = base.len()?.saturating_sub(offset).min(PAGE_BYTES);
                let held = usize::try_from(held).unwrap_or_default();
                if let Some(held) = page.get_mut(..held) {
                    read_or_zeros(&**base, held, offset);
                }
            }
        }
        Ok(page)
    }
}

impl File for OverlayFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let changes = locked(&self.state.changes);
        let left = changes.length.saturating_sub(offset);
        let length = usize::try_from(left).unwrap_or(usize::MAX).min(buffer.len());
        let (number, within) = page_and_offset(offset);
        if let (Some(base), false) = (&self.state.base, changes.pages.contains_key(&number)) {
            // One read of the underlying file covers everything up to the next modified page.
            let next = changes.pages.range(number..).next().map(|(next, _)| *next);
            let until = next.map_or(u64::MAX, |next| next.saturating_mul(PAGE_BYTES));
            let reach = until.saturating_sub(offset).min(length as u64);
            let reach = usize::try_from(reach).unwrap_or_default();
            let target = buffer.get_mut(..reach).unwrap_or_default();
            return base.read_at(target, offset);
        }
        let length = in_page(length, within);
        let target = buffer.get_mut(..length).unwrap_or_default();
        match changes.pages.get(&number) {
            Some(Some(page)) => {
                let held = page.get(within..within.saturating_add(length)).unwrap_or_default();
                target.copy_from_slice(held);
            }
            Some(None) | None => target.fill(0),
        }
        Ok(length)
    }

    fn write_at(&self, buffer: &[u8], offset: u64) -> io::Result<usize> {
        let mut changes = locked(&self.state.changes);
        let (number, within) = page_and_offset(offset);
        let length = in_page(buffer.len(), within);
        let bytes = buffer.get(..length).unwrap_or_default();
        let is_whole = length as u64 == PAGE_BYTES;
        if is_whole && bytes.iter().all(|byte| *byte == 0) {
            changes.pages.insert(number, None);
        } else {
            let mut page = if is_whole { bytes.to_vec() } else { self.page(&changes, number)? };
            if let Some(target) = page.get_mut(within..within.saturating_add(length)) {
                target.copy_from_slice(bytes);
            }
            changes.pages.insert(number, Some(page));
        }
        changes.length = changes.length.max(offset.saturating_add(length as u64));
        Ok(length)
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn sync_all(&self) -> io::Result<()> {
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(locked(&self.state.changes).length)
    }

    /// Unsupported, because the log never resizes a file.
    fn set_len(&self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn drop_cache(&self) -> io::Result<()> {
        Ok(())
    }
}
