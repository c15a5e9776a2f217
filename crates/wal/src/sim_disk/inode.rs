//! A simulated file: its current contents, and the durable contents of every unsynced sector.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;

use super::crash::{Fate, Pending, garbage};

/// The size of a sector, which is the unit of atomic writes.
pub const SECTOR_BYTES: u64 = 512;

type Sector = [u8; SECTOR_BYTES as usize];

/// The original value of every byte that injected damage has changed, by offset.
type Damaged = BTreeMap<u64, u8>;

/// Whether the next successful sync will make a sector durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Dirty,
    /// A sync of the sector failed. It is marked clean and is still read from the cache, but it is
    /// not durable.
    Abandoned,
}

#[derive(Clone, Debug)]
struct PendingSector {
    before: Sector,
    /// The damage in `before`, which returns if the write is lost.
    damaged: Damaged,
    state: State,
}

/// A file.
#[derive(Clone, Debug, Default)]
pub(super) struct Inode {
    data: Vec<u8>,
    durable_len: u64,
    pending: BTreeMap<u64, PendingSector>,
    spoiled: BTreeSet<u64>,
    /// The damage in `data`.
    damaged: Damaged,
}

/// Copies as many bytes as fit in both slices, and returns their number.
fn copy(target: &mut [u8], source: &[u8]) -> usize {
    let count = target.len().min(source.len());
    if let (Some(target), Some(source)) = (target.get_mut(..count), source.get(..count)) {
        target.copy_from_slice(source);
    }
    count
}

fn position(offset: u64) -> usize {
    usize::try_from(offset).unwrap_or(usize::MAX)
}

fn unreadable() -> io::Error {
    io::Error::from_raw_os_error(5)
}

impl Inode {
    pub(super) fn len(&self) -> u64 {
        self.data.len() as u64
    }

    pub(super) fn data(&self) -> &[u8] {
        &self.data
    }

    pub(super) fn read(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let source = self.data.get(position(offset)..).unwrap_or_default();
        let count = source.len().min(buffer.len());
        let end = offset.saturating_add(count as u64);
        let sectors = offset / SECTOR_BYTES..end.div_ceil(SECTOR_BYTES);
        if count > 0 && self.spoiled.range(sectors).next().is_some() {
            return Err(unreadable());
        }
        Ok(copy(buffer, source))
    }

    fn sector(&self, number: u64) -> Sector {
        let mut sector = [0; SECTOR_BYTES as usize];
        let begin = position(number.saturating_mul(SECTOR_BYTES));
        copy(&mut sector, self.data.get(begin..).unwrap_or_default());
        sector
    }

    /// Saves the durable contents of the sectors in `begin..end` before that range is modified. The
    /// modification replaces all damage in the range.
    fn touch(&mut self, begin: u64, end: u64) {
        for number in begin / SECTOR_BYTES..end.div_ceil(SECTOR_BYTES) {
            let before = self.sector(number);
            let first = number.saturating_mul(SECTOR_BYTES);
            let damaged = self.damaged.range(first..first.saturating_add(SECTOR_BYTES));
            let damaged = damaged.map(|(offset, original)| (*offset, *original)).collect();
            let pending = PendingSector { before, damaged, state: State::Dirty };
            self.pending.entry(number).or_insert(pending).state = State::Dirty;
            self.spoiled.remove(&number);
        }
        self.damaged.retain(|offset, _| !(begin..end).contains(offset));
    }

    /// Writes `buffer` at `offset`. A partial write of an unreadable sector fails.
    pub(super) fn write(&mut self, buffer: &[u8], offset: u64) -> io::Result<()> {
        let end = offset.saturating_add(buffer.len() as u64);
        for edge in [offset, end] {
            let sector = edge / SECTOR_BYTES;
            if edge % SECTOR_BYTES != 0 && self.spoiled.contains(&sector) {
                return Err(unreadable());
            }
        }
        self.touch(offset, end);
        if self.len() < end {
            self.data.resize(position(end), 0);
        }
        if let Some(target) = self.data.get_mut(position(offset)..position(end)) {
            target.copy_from_slice(buffer);
        }
        Ok(())
    }

    pub(super) fn set_len(&mut self, len: u64) {
        if len < self.len() {
            self.touch(len, self.len());
        }
        self.data.resize(position(len), 0);
    }

    pub(super) fn sync(&mut self) {
        self.pending.retain(|_, pending| pending.state == State::Abandoned);
        self.durable_len = self.len();
    }

    /// Simulates a failed sync, which marks the dirty pages as clean without making them durable.
    pub(super) fn abandon(&mut self) {
        self.pending.values_mut().for_each(|pending| pending.state = State::Abandoned);
    }

    /// Evicts clean pages, so that abandoned sectors revert to their durable contents.
    pub(super) fn drop_cache(&mut self) {
        let pending = std::mem::take(&mut self.pending);
        for (number, sector) in pending {
            if sector.state == State::Abandoned {
                self.put_sector(number, &sector.before);
                self.damaged.extend(sector.damaged);
            } else {
                self.pending.insert(number, sector);
            }
        }
    }

    fn put_sector(&mut self, number: u64, content: &Sector) {
        let begin = position(number.saturating_mul(SECTOR_BYTES));
        copy(self.data.get_mut(begin..).unwrap_or_default(), content);
    }

    /// Whether the file has no unsynced changes, so that a crash does not affect it.
    pub(super) fn is_durable(&self) -> bool {
        self.pending.is_empty() && self.durable_len == self.len()
    }

    /// Simulates a crash, in which `choose` decides the outcome for the length and for each
    /// unsynced sector.
    pub(super) fn crash(&mut self, path: &str, choose: &mut dyn FnMut(&Pending) -> Fate) {
        let mut len = self.len();
        if self.durable_len != self.len() {
            let pending = Pending::Length {
                path: path.to_owned(),
                before: self.durable_len,
                after: self.len(),
            };
            if choose(&pending) == Fate::Lose {
                len = self.durable_len;
            }
        }
        let longest = self.len().max(len);
        self.data.resize(position(longest), 0);
        for (number, sector) in std::mem::take(&mut self.pending) {
            let is_blank = sector.before.iter().all(|byte| *byte == 0);
            let pending = Pending::Sector { path: path.to_owned(), number, is_blank };
            let fate = choose(&pending);
            let mut content = self.sector(number);
            match fate {
                Fate::Keep => {}
                Fate::Tear { bytes } if is_blank => {
                    content.iter_mut().skip(usize::from(bytes)).for_each(|byte| *byte = 0);
                }
                Fate::Garble { seed } if is_blank => content = garbage(seed),
                _ => content = sector.before,
            }
            self.put_sector(number, &content);
            if fate != Fate::Keep {
                self.damaged.extend(sector.damaged);
            }
        }
        self.data.resize(position(len), 0);
        self.damaged.retain(|offset, _| *offset < len);
        self.durable_len = len;
    }

    pub(super) fn corrupt(&mut self, change: impl FnOnce(&mut Vec<u8>)) {
        self.sync();
        self.pending.clear();
        change(&mut self.data);
        self.durable_len = self.len();
    }

    /// Overwrites durable bytes. Returns `false` if the range is not durable or would not change.
    pub(super) fn damage(&mut self, offset: u64, bytes: &[u8]) -> bool {
        let end = offset.saturating_add(bytes.len() as u64);
        let sectors = offset / SECTOR_BYTES..end.div_ceil(SECTOR_BYTES);
        if end > self.durable_len || self.pending.range(sectors).next().is_some() {
            return false;
        }
        match self.data.get_mut(position(offset)..position(end)) {
            Some(target) if target != bytes => {
                for (offset, (old, new)) in (offset..).zip(target.iter().zip(bytes)) {
                    let original = self.damaged.remove(&offset).unwrap_or(*old);
                    if original != *new {
                        self.damaged.insert(offset, original);
                    }
                }
                target.copy_from_slice(bytes);
                true
            }
            _ => false,
        }
    }

    /// Returns whether a byte in `range` is damaged, or was rewritten only in a sector that the
    /// next sync will not make durable.
    pub(super) fn is_damaged(&self, range: &Range<u64>, has_power: bool) -> bool {
        let overlaps = |damaged: &Damaged| damaged.keys().any(|offset| range.contains(offset));
        let is_at_risk = |sector: &&PendingSector| !has_power || sector.state == State::Abandoned;
        overlaps(&self.damaged)
            || self.pending.values().filter(is_at_risk).any(|sector| overlaps(&sector.damaged))
    }

    pub(super) fn spoil_sector(&mut self, number: u64) {
        self.spoiled.insert(number);
    }
}
