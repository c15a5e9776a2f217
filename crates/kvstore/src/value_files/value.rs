//! One stored value. All records of the same version share it, so it can move between memory and
//! files without a change to the store, and it is dead when the last view drops it.
//!
//! A version that keeps the value of the previous one has only a head of its own. It shares
//! everything else with the *origin* of the value.
//!
//! The alternative is a table from value IDs to locations. The event loop would share its lock with
//! helper threads of low priority, and finding dead values would need a search.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::{fmt, io};

use super::file::{ReadFrom, ValueFile};
use super::{ValueFiles, locked};

/// A value with its *head*: the bytes that precede it in its record, which stay in memory. A
/// *piece* is a head followed by the value.
pub(crate) struct StoredValue {
    head: Box<[u8]>,
    length: u32,
    /// The CRC-32 of the value. It was computed when the command was applied.
    checksum: u32,
    source: Mutex<Source>,
    files: Arc<ValueFiles>,
}

enum Source {
    Own(State),
    /// The origin has a state of its own.
    Origin(Arc<StoredValue>),
}

/// Invariant: there is a piece, a place, or both. The value is pending if it has no place.
#[derive(Default)]
struct State {
    piece: Option<Arc<[u8]>>,
    place: Option<Place>,
    /// The number of versions of which this is the origin.
    sharer_count: u32,
    /// It was read since the cache last examined or evicted it.
    was_read: bool,
    health: Health,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Health {
    #[default]
    Intact,
    /// The last read has failed.
    Unreadable,
    /// The repair has failed too.
    Lost,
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
        let (source, files) = (Mutex::new(Source::Own(State::default())), Arc::clone(files));
        Arc::new(StoredValue { head, length, checksum, source, files })
    }

    /// The same value with another head. It is neither read nor copied.
    pub(crate) fn share(self: &Arc<Self>, head: Box<[u8]>) -> Arc<StoredValue> {
        self.update(|state| state.sharer_count += 1);
        let (source, files) = (Mutex::new(Source::Origin(self.origin())), Arc::clone(&self.files));
        Arc::new(StoredValue { head, length: self.length, checksum: self.checksum, source, files })
    }

    /// Only an origin may be queued for a flush or an eviction, because it outlives its sharers.
    fn origin(self: &Arc<Self>) -> Arc<StoredValue> {
        match &*locked(&self.source) {
            Source::Own(_) => Arc::clone(self),
            Source::Origin(origin) => Arc::clone(origin),
        }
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
        self.with_state(|state| state.piece.is_some())
    }

    /// The piece, if it is in memory. The cache then keeps it longer.
    pub(crate) fn cached(&self) -> Option<Arc<[u8]>> {
        let piece = self.with_state(|state| {
            state.was_read |= state.piece.is_some();
            state.piece.clone()
        })?;
        self.files.counters.cache_hits.fetch_add(1, Relaxed);
        Some(self.with_own_head(piece))
    }

    /// Returns the piece, and waits for the disk if necessary. It does not affect the cache.
    pub(crate) fn load(self: &Arc<Self>) -> io::Result<Arc<[u8]>> {
        self.load_from(|_| ReadFrom::File)
    }

    /// Like [`load`](Self::load). `source` may already have the bytes of the value's current place.
    pub(super) fn load_from<'a>(
        self: &Arc<Self>,
        source: impl FnOnce(&Place) -> ReadFrom<'a>,
    ) -> io::Result<Arc<[u8]>> {
        let found = self.with_state(|state| {
            state.piece.clone().ok_or_else(|| (state.place.clone(), state.health))
        });
        let (place, health) = match found {
            Ok(piece) => return Ok(self.with_own_head(piece)),
            Err((Some(place), health)) => (place, health),
            Err((None, _)) => return Err(io::Error::other("the value has no place")),
        };
        let (piece, read) = self.read(&place, source(&place));
        match &read {
            Ok(()) if health == Health::Intact => {}
            Ok(()) => self.with_state(|state| state.health = Health::Intact),
            Err(_) => self.on_read_error(&place),
        }
        read.map(|()| piece)
    }

    /// Returns the piece of an intact value from the page cache. Any failure is left to
    /// [`load`](Self::load), which starts the repair.
    pub(crate) fn load_without_wait(&self) -> Option<Arc<[u8]>> {
        let place =
            self.with_state(|it| it.place.clone().filter(|_| it.health == Health::Intact))?;
        let bytes = place.file.cached_bytes(&place, self.length)?;
        let (piece, read) = self.read(&place, ReadFrom::Buffer(&bytes));
        read.ok().map(|()| piece)
    }

    /// Checks the copy that a restart would find. If it is damaged, so is the file from now on, and
    /// the next checkpoint replaces it.
    pub(crate) fn verify_file_copy(&self) -> io::Result<()> {
        self.place().map_or(Ok(()), |place| self.read(&place, ReadFrom::Name).1)
    }

    pub(crate) fn is_in_file(&self) -> bool {
        self.with_state(|state| state.place.is_some())
    }

    fn read(&self, place: &Place, from: ReadFrom<'_>) -> (Arc<[u8]>, io::Result<()>) {
        self.files.counters.file_reads.fetch_add(1, Relaxed);
        self.new_piece(|value| place.file.read((place, from), value, self.checksum))
    }

    /// Lets the disk start to read the value, so that the loads of several values overlap.
    pub(crate) fn read_ahead(&self) {
        if let Some(Place { file, offset, bytes }) = self.place_on_disk() {
            file.attachment().read_ahead(offset.into(), bytes.into());
        }
    }

    /// Like [`load`](Self::load), for a read that is likely to be repeated.
    pub(crate) fn load_and_cache(self: &Arc<Self>) -> io::Result<Arc<[u8]>> {
        self.load().inspect(|piece| self.offer_to_cache(piece))
    }

    /// The cache admits a value when it is offered for the second time, so that values which are
    /// read only once displace none.
    pub(crate) fn offer_to_cache(self: &Arc<Self>, piece: &Arc<[u8]>) {
        if self.with_state(|state| std::mem::replace(&mut state.was_read, true)) {
            self.files.admit(&self.origin(), piece);
        }
    }

    /// Replaces an unreadable value. Returns false, and changes nothing, if `value` is another one.
    pub(crate) fn repair(self: &Arc<Self>, value: &[u8]) -> bool {
        if (value.len(), crc32fast::hash(value)) != (self.length as usize, self.checksum) {
            return false;
        }
        let (piece, ()) = self.new_piece(|place| place.copy_from_slice(value));
        self.update(|state| {
            state.set_place(None);
            (state.piece, state.was_read, state.health) = (Some(piece), false, Health::Intact);
        });
        let origin = Arc::downgrade(&self.origin());
        locked(&self.files.incoming).push(origin);
        self.files.counters.repairs.fetch_add(1, Relaxed);
        true
    }

    pub(crate) fn is_unreadable(&self) -> bool {
        self.with_state(|state| state.health != Health::Intact)
    }

    /// Whether it is unreadable, and no other member has supplied it.
    pub(crate) fn is_lost(&self) -> bool {
        self.with_state(|state| state.health == Health::Lost)
    }

    pub(crate) fn on_repair_failed(&self) {
        self.with_state(|state| {
            if state.health == Health::Unreadable {
                state.health = Health::Lost;
            }
        });
    }

    pub(super) fn place(&self) -> Option<Place> {
        self.with_state(|state| state.place.clone())
    }

    /// The place, unless the value is in memory.
    pub(super) fn place_on_disk(&self) -> Option<Place> {
        self.with_state(|state| state.place.as_ref().filter(|_| state.piece.is_none()).cloned())
    }

    /// A piece with any head, if the value is in no file.
    pub(super) fn pending(&self) -> Option<Arc<[u8]>> {
        self.with_state(|state| state.piece.clone().filter(|_| state.place.is_none()))
    }

    /// The value in a piece with any head.
    pub(super) fn value_in<'a>(&self, piece: &'a [u8]) -> &'a [u8] {
        piece.split_at(piece.len() - self.length as usize).1
    }

    /// Records where a durable file has the value.
    pub(super) fn move_to(&self, place: Place) {
        self.update(|state| {
            state.set_place(Some(place));
            state.health = Health::Intact;
        });
    }

    /// Keeps a piece that was read. Returns false if it has one already.
    pub(super) fn keep(&self, piece: &Arc<[u8]>) -> bool {
        self.update(|state| {
            state.was_read = false;
            state.piece.replace(Arc::clone(piece)).is_none()
        })
    }

    /// Whether it was read since the last call.
    pub(super) fn take_was_read(&self) -> bool {
        self.with_state(|state| std::mem::take(&mut state.was_read))
    }

    /// Drops the piece if a file has the value.
    pub(super) fn evict(&self) {
        self.update(|state| {
            state.was_read = false;
            state.piece.take_if(|_| state.place.is_some());
        });
    }

    /// Each version that fails is listed, because other members may have only some of them.
    fn on_read_error(self: &Arc<Self>, place: &Place) {
        self.files.counters.read_errors.fetch_add(1, Relaxed);
        let is_damaged = self.with_state(|state| {
            let is_there =
                state.place.as_ref().is_some_and(|it| Arc::ptr_eq(&it.file, &place.file));
            let is_damaged = is_there && place.file.attachment().is_damaged();
            if is_damaged && state.health == Health::Intact {
                state.health = Health::Unreadable;
            }
            is_damaged
        });
        if is_damaged {
            locked(&self.files.unreadable).insert(self.head.clone(), Arc::downgrade(self));
        }
    }

    fn with_own_head(&self, piece: Arc<[u8]>) -> Arc<[u8]> {
        if piece.len() == self.head.len() + self.length as usize && piece.starts_with(&self.head) {
            return piece;
        }
        self.new_piece(|value| value.copy_from_slice(self.value_in(&piece))).0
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
        self.with_state(|state| {
            state.count(&self.files, u64::wrapping_neg);
            let result = change(state);
            state.count(&self.files, std::convert::identity);
            result
        })
    }

    fn with_state<T>(&self, access: impl FnOnce(&mut State) -> T) -> T {
        match &mut *locked(&self.source) {
            Source::Own(state) => access(state),
            Source::Origin(origin) => origin.with_state(access),
        }
    }
}

impl State {
    /// Adds its memory to the counters, or subtracts it if `sign` negates.
    fn count(&self, files: &ValueFiles, sign: fn(u64) -> u64) {
        if let Some(piece) = &self.piece {
            let (counter, copies) = match self.place {
                Some(_) => (&files.counters.cached_bytes, 1),
                // A checkpoint would contain a pending value once for each version.
                None => (&files.counters.pending_bytes, 1 + u64::from(self.sharer_count)),
            };
            counter.fetch_add(sign(copies * piece.len() as u64), Relaxed);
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
        match &mut *locked(&self.source) {
            Source::Own(state) => {
                state.count(&self.files, u64::wrapping_neg);
                state.set_place(None);
            }
            Source::Origin(origin) => origin.update(|state| state.sharer_count -= 1),
        }
    }
}

// A large store has millions of them, so the second source must not take additional memory.
const _: () = assert!(size_of::<Source>() == size_of::<State>());

impl fmt::Debug for StoredValue {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:?} and a stored value of {} bytes", self.head, self.length)
    }
}
