//! One stored value. All records of the same version share it, so it can move between memory and
//! files without a change to the store, and it is dead when the last view drops it.

use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::{fmt, io};

use super::file::ValueFile;
use super::{ValueFiles, locked};

/// A value with its *head*: the bytes that precede it in its record, which stay in memory. A
/// *piece* is the head followed by the value.
pub(crate) struct StoredValue {
    head: Box<[u8]>,
    length: u32,
    /// The CRC-32 of the value. It was computed when the command was applied.
    checksum: u32,
    state: Mutex<State>,
    files: Arc<ValueFiles>,
}

/// Invariant: there is a piece, a place, or both. The value is pending if it has no place.
#[derive(Default)]
struct State {
    piece: Option<Arc<[u8]>>,
    place: Option<Place>,
    /// It was read since the cache last examined or evicted it.
    was_read: bool,
    is_unreadable: bool,
}

/// Where a value is in a file. It is compressed if `bytes` is less than its length.
#[derive(Clone)]
pub(super) struct Place {
    pub(super) file: Arc<ValueFile>,
    pub(super) offset: u32,
    pub(super) bytes: u32,
}

impl ValueFiles {
    /// Takes a new value, which follows `head_bytes` in `piece`. It does not wait for the disk.
    pub(crate) fn insert(
        self: &Arc<Self>,
        piece: Arc<[u8]>,
        head_bytes: usize,
    ) -> Arc<StoredValue> {
        let (head, value) = piece.split_at(head_bytes);
        let content = (value.len() as u32, crc32fast::hash(value));
        let value = StoredValue::new(self, head.into(), content);
        value.update(|state| state.piece = Some(piece));
        locked(&self.incoming).push(Arc::downgrade(&value));
        value
    }
}

impl StoredValue {
    /// The caller must give it a piece or a place.
    pub(super) fn new(
        files: &Arc<ValueFiles>,
        head: Box<[u8]>,
        (length, checksum): (u32, u32),
    ) -> Arc<StoredValue> {
        let (state, files) = (Mutex::default(), Arc::clone(files));
        Arc::new(StoredValue { head, length, checksum, state, files })
    }

    #[inline]
    pub(crate) fn head(&self) -> &[u8] {
        &self.head
    }

    #[inline]
    pub(crate) fn length(&self) -> u32 {
        self.length
    }

    pub(crate) fn checksum(&self) -> u32 {
        self.checksum
    }

    /// Whether a read would not wait now.
    pub(crate) fn is_in_memory(&self) -> bool {
        locked(&self.state).piece.is_some()
    }

    /// The piece, if it is in memory. The cache then keeps it longer.
    pub(crate) fn cached(&self) -> Option<Arc<[u8]>> {
        let mut state = locked(&self.state);
        let piece = state.piece.clone()?;
        state.was_read = true;
        self.files.counters.cache_hits.fetch_add(1, Relaxed);
        Some(piece)
    }

    /// Returns the piece, and waits for the disk if necessary. It does not affect the cache.
    pub(crate) fn load(self: &Arc<Self>) -> io::Result<Arc<[u8]>> {
        let (place, was_unreadable) = match &*locked(&self.state) {
            State { piece: Some(piece), .. } => return Ok(Arc::clone(piece)),
            State { place: Some(place), is_unreadable, .. } => (place.clone(), *is_unreadable),
            State { .. } => return Err(io::Error::other("the value has no place")),
        };
        self.files.counters.file_reads.fetch_add(1, Relaxed);
        let (piece, read) = self.new_piece(|value| place.file.read(&place, value, self.checksum));
        match &read {
            Ok(()) if was_unreadable => locked(&self.state).is_unreadable = false,
            Ok(()) => {}
            Err(_) => self.on_read_error(&place),
        }
        read.map(|()| piece)
    }

    /// Lets the disk start to read the value, so that the loads of several values overlap.
    pub(crate) fn read_ahead(&self) {
        let place = match &*locked(&self.state) {
            State { piece: None, place: Some(place), .. } => place.clone(),
            State { .. } => return,
        };
        place.file.attachment().read_ahead(place.offset.into(), place.bytes.into());
    }

    /// Like [`load`](Self::load). The cache admits a value at its second such read, so that values
    /// which are read only once displace none.
    pub(crate) fn load_and_cache(self: &Arc<Self>) -> io::Result<Arc<[u8]>> {
        let piece = self.load()?;
        if std::mem::replace(&mut locked(&self.state).was_read, true) {
            self.files.admit(self, &piece);
        }
        Ok(piece)
    }

    /// Replaces an unreadable value. Returns false, and changes nothing, if `value` is another one.
    pub(crate) fn repair(self: &Arc<Self>, value: &[u8]) -> bool {
        if (value.len(), crc32fast::hash(value)) != (self.length as usize, self.checksum) {
            return false;
        }
        let (piece, ()) = self.new_piece(|place| place.copy_from_slice(value));
        self.update(|state| {
            state.set_place(None);
            *state = State { piece: Some(piece), ..State::default() };
        });
        locked(&self.files.incoming).push(Arc::downgrade(self));
        self.files.counters.repairs.fetch_add(1, Relaxed);
        true
    }

    pub(super) fn is_unreadable(&self) -> bool {
        locked(&self.state).is_unreadable
    }

    pub(super) fn place(&self) -> Option<Place> {
        locked(&self.state).place.clone()
    }

    /// The piece, if it is in no file.
    pub(super) fn pending(&self) -> Option<Arc<[u8]>> {
        let state = locked(&self.state);
        state.piece.clone().filter(|_| state.place.is_none())
    }

    /// Records where a durable file has the value.
    pub(super) fn move_to(&self, place: Place) {
        self.update(|state| {
            state.set_place(Some(place));
            state.is_unreadable = false;
        });
    }

    /// Keeps a piece that was read. Returns false if it has one already.
    pub(super) fn keep(&self, piece: &Arc<[u8]>) -> bool {
        self.update(|state| {
            state.was_read = false;
            state.piece.replace(Arc::clone(piece)).is_none()
        })
    }

    /// Drops the piece if a file has the value. Returns false if it was read since the last call,
    /// and therefore stays.
    pub(super) fn evict(&self) -> bool {
        self.update(|state| {
            let was_read = std::mem::take(&mut state.was_read);
            if !was_read && state.place.is_some() {
                state.piece = None;
            }
            !was_read
        })
    }

    fn on_read_error(self: &Arc<Self>, place: &Place) {
        self.files.counters.read_errors.fetch_add(1, Relaxed);
        let mut state = locked(&self.state);
        let is_there = state.place.as_ref().is_some_and(|it| Arc::ptr_eq(&it.file, &place.file));
        if is_there
            && place.file.attachment().is_damaged()
            && !std::mem::replace(&mut state.is_unreadable, true)
        {
            drop(state);
            locked(&self.files.unreadable).push(Arc::downgrade(self));
        }
    }

    fn new_piece<T>(&self, fill: impl FnOnce(&mut [u8]) -> T) -> (Arc<[u8]>, T) {
        let bytes = self.head.len() + self.length as usize;
        let mut piece: Arc<[u8]> = bytemuck::zeroed_arc_slice(bytes);
        let (head, value) = Arc::make_mut(&mut piece).split_at_mut(self.head.len());
        head.copy_from_slice(&self.head);
        let filled = fill(value);
        (piece, filled)
    }

    /// Every change of the piece or the place goes through here, so that the counters are exact.
    fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = locked(&self.state);
        state.count(&self.files, u64::wrapping_neg);
        let result = change(&mut state);
        state.count(&self.files, std::convert::identity);
        result
    }
}

impl State {
    /// Adds its memory to the counters, or subtracts it if `sign` negates.
    fn count(&self, files: &ValueFiles, sign: fn(u64) -> u64) {
        if let Some(piece) = &self.piece {
            let counter = match self.place {
                Some(_) => &files.counters.cached_bytes,
                None => &files.counters.pending_bytes,
            };
            counter.fetch_add(sign(piece.len() as u64), Relaxed);
        }
    }

    /// Adds before it subtracts, so that a concurrent checkpoint never sees a used file as dead.
    fn set_place(&mut self, place: Option<Place>) {
        if let Some(new) = &place {
            new.file.live_bytes.fetch_add(new.bytes.into(), Relaxed);
        }
        if let Some(old) = std::mem::replace(&mut self.place, place) {
            old.file.live_bytes.fetch_sub(old.bytes.into(), Relaxed);
        }
    }
}

impl Drop for StoredValue {
    fn drop(&mut self) {
        let mut state = locked(&self.state);
        state.count(&self.files, u64::wrapping_neg);
        state.set_place(None);
    }
}

impl UnwindSafe for StoredValue {}
impl RefUnwindSafe for StoredValue {}

impl fmt::Debug for StoredValue {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:?} and a stored value of {} bytes", self.head, self.length)
    }
}
