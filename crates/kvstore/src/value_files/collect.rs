//! Garbage collection: moves the live values out of files that are mostly dead, damaged or stale.
//!
//! It is the first step of a checkpoint, because only a checkpoint that no longer lists a file
//! allows its removal. It moves only the values of that checkpoint. A value that only an older view
//! has stays where it is, and keeps its file on the disk until the view ends. A file that was
//! written since the previous checkpoint then also waits for the next one.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use raft::storage::{Attachment, AttachmentId};

use super::file::ValueFile;
use super::flush::Batch;
use super::value::StoredValue;
use super::{ValueFiles, locked};

/// The collection continues until garbage is at most this part of the files. With random
/// overwrites, it then rewrites about one byte for each new byte.
const GARBAGE_DIVISOR: u64 = 4;

/// The same on a disk that has room for fewer than [`SCARCE_FILES`] files.
const SCARCE_GARBAGE_DIVISOR: u64 = 16;
const SCARCE_FILES: u64 = 16;

/// One checkpoint moves the values of this many files, which bounds the space that it needs.
const MOVED_FILES_MAX: u64 = 8;

/// For a purge, one checkpoint uses at most this part of the free space.
const PURGE_SPACE_DIVISOR: u64 = 4;

/// A checkpoint of many values takes long, so it may move this much for each of them.
const MOVED_BYTES_PER_VALUE: u64 = 256;

/// The values that a checkpoint has in one file.
struct Survivors {
    file: Arc<ValueFile>,
    count: u64,
    /// Their size in the file, and uncompressed.
    bytes: u64,
    length: u64,
}

/// The files in which a checkpoint has values. Two files with equal content are one attachment.
type Survey = BTreeMap<AttachmentId, Survivors>;

impl Survivors {
    fn garbage_bytes(&self) -> u64 {
        self.file.value_bytes().saturating_sub(self.bytes)
    }
}

impl ValueFiles {
    /// Whether a checkpoint would replace a damaged or stale file, or free enough space to be
    /// worth `checkpoint_bytes`.
    pub(crate) fn wants_checkpoint(&self, checkpoint_bytes: u64) -> bool {
        let files = locked(&self.files).clone();
        if files.is_empty() {
            return false;
        }
        let places = self.unreadable().into_iter().filter_map(|value| value.place());
        let awaiting_repair = BTreeSet::from_iter(places.map(|place| place.file.id()));
        let mut others = files.iter().filter(|file| !awaiting_repair.contains(&file.id()));
        if others.any(|file| file.attachment().is_damaged() || file.attachment().is_stale()) {
            return true;
        }
        let (mut dead, mut garbage, mut total) = (0, 0, 0);
        for file in &files {
            if file.live_bytes.load(Relaxed) == 0 {
                dead += file.attachment().bytes();
            } else if !file.attachment().is_damaged() {
                garbage += file.garbage_bytes();
                total += file.value_bytes();
            }
        }
        let divisor = self.garbage_divisor();
        // The margin keeps a collection from being due again just after it has ended.
        let freed = dead + garbage.saturating_sub(total / divisor + total / (4 * divisor));
        let cost = if divisor == SCARCE_GARBAGE_DIVISOR { 0 } else { checkpoint_bytes };
        freed > cost.max(self.options.file_bytes / 32)
    }

    /// Writes the pending values, collects garbage, and returns the files that a checkpoint of
    /// `values` needs. If a file cannot be written, its values stay where they are.
    /// `checkpoint_bytes` is the largest size of the checkpoint, without its pending values.
    pub(crate) fn prepare_checkpoint<'a, I>(
        &self,
        checkpoint_bytes: u64,
        values: impl Fn() -> I,
    ) -> Vec<Attachment>
    where
        I: Iterator<Item = &'a Arc<StoredValue>>,
    {
        self.flush_for_checkpoint(checkpoint_bytes);
        if self.attachments.take_purge_request() {
            self.begin_purge(checkpoint_bytes, values());
        }
        let mut needed = survey(values());
        let victims = self.choose_victims(&needed);
        if !victims.is_empty() {
            // The next checkpoint tries again, and its own write reports a failed disk.
            let _ = self.evacuate(&victims, values(), checkpoint_bytes + self.pending_bytes());
            needed = survey(values());
        }
        self.update_files(|files| {
            // A new file may have values that are newer than the checkpoint, even if it was a
            // victim. It must still be scrubbed, and replaced if it is damaged.
            files.retain(|file| {
                let is_used = file.is_new.swap(false, Relaxed) && file.live_bytes.load(Relaxed) > 0;
                is_used && !needed.contains_key(&file.id())
            });
            for Survivors { file, .. } in needed.values() {
                file.is_new.store(false, Relaxed);
                files.push(Arc::clone(file));
            }
        });
        needed.values().map(|it| it.file.attachment().clone()).collect()
    }

    fn garbage_divisor(&self) -> u64 {
        let is_scarce = self.attachments.free_bytes() < SCARCE_FILES * self.options.file_bytes;
        if is_scarce { SCARCE_GARBAGE_DIVISOR } else { GARBAGE_DIVISOR }
    }

    /// The damaged files, and then those with the largest share of garbage. A stale file is chosen
    /// however little garbage it has.
    fn choose_victims(&self, survey: &Survey) -> Vec<AttachmentId> {
        let sum = |field: fn(&Survivors) -> u64| survey.values().map(field).sum::<u64>();
        let mut garbage = sum(Survivors::garbage_bytes);
        let mut total = sum(|it| it.file.value_bytes());
        let mut budget = (MOVED_FILES_MAX * self.options.file_bytes)
            .max(MOVED_BYTES_PER_VALUE * sum(|it| it.count));
        let mut candidates = Vec::from_iter(survey.values());
        candidates.sort_by_cached_key(|it| {
            (!it.file.attachment().is_damaged(), (it.bytes << 16) / it.file.value_bytes().max(1))
        });
        let (divisor, mut victims) = (self.garbage_divisor(), Vec::new());
        let mut purge_space = self.attachments.free_bytes() / PURGE_SPACE_DIVISOR;
        for survivors in candidates {
            let attachment = survivors.file.attachment();
            let is_purged = attachment.is_stale() && attachment.bytes() <= purge_space;
            if budget == 0 || !attachment.is_damaged() && !is_purged && garbage <= total / divisor {
                continue;
            }
            purge_space = purge_space.saturating_sub(attachment.bytes());
            garbage -= survivors.garbage_bytes();
            total -= survivors.garbage_bytes();
            budget = budget.saturating_sub(survivors.length);
            victims.push(attachment.id());
        }
        victims
    }

    /// Moves the values out of the victims. A new file takes whole victims, so that even a single
    /// one frees space.
    fn evacuate<'a>(
        &self,
        victims: &[AttachmentId],
        values: impl Iterator<Item = &'a Arc<StoredValue>>,
        checkpoint_bytes: u64,
    ) -> io::Result<()> {
        let mut contents = BTreeMap::from_iter(victims.iter().map(|it| (*it, Vec::new())));
        for value in values {
            if let Some(place) = value.place()
                && let Some(content) = contents.get_mut(&place.file.id())
            {
                // Equal files are one attachment, even if their bytes are divided into values
                // differently. The offset alone therefore does not identify a value.
                content.push(((place.offset, place.bytes, value.length()), value));
            }
        }
        let (mut batch, mut bytes) = (Batch::new(), 0);
        for mut content in victims.iter().filter_map(|victim| contents.remove(victim)) {
            content.sort_by_key(|(extent, _)| *extent);
            // Versions that share a value must share its new place too.
            let groups = || content.chunk_by(|one, next| one.0 == next.0);
            let length_of = |group: &[(_, &Arc<StoredValue>)]| {
                group.first().map_or(0, |(_, value)| u64::from(value.length()))
            };
            let length: u64 = groups().map(length_of).sum();
            let spare = self.attachments.spare_bytes(checkpoint_bytes);
            if bytes + length > self.options.file_bytes.min(spare) {
                self.rewrite(&std::mem::take(&mut batch), checkpoint_bytes)?;
                bytes = 0;
            }
            bytes += length;
            for group in groups() {
                // An unreadable value stays until it is repaired.
                let Some(piece) = group.iter().find_map(|(_, value)| value.load().ok()) else {
                    continue;
                };
                let mut piece = Some(piece);
                batch.extend(group.iter().map(|(_, value)| (Arc::clone(value), piece.take())));
            }
        }
        self.rewrite(&batch, checkpoint_bytes)
    }

    /// Writes one file, from the reserve if the disk is full. It never takes the space of the
    /// checkpoint, without which no file could be removed again.
    fn rewrite(&self, batch: &Batch, checkpoint_bytes: u64) -> io::Result<()> {
        if batch.is_empty() {
            return Ok(());
        }
        let bytes = self.write(batch, Some(checkpoint_bytes), &|_| {})?;
        self.counters.collected_bytes.fetch_add(bytes, Relaxed);
        Ok(())
    }

    /// The space that the next checkpoint may need in addition to its references: for the values
    /// that cannot be flushed, and for the collection. It is steady between flushes.
    pub(crate) fn reserve_bytes(&self) -> u64 {
        let one_file = self.options.file_bytes;
        self.pending_bytes().max(one_file) + one_file.min(self.file_bytes()).max(1)
    }
}

fn survey<'a>(values: impl Iterator<Item = &'a Arc<StoredValue>>) -> Survey {
    let mut survey = Survey::new();
    for value in values {
        let Some(place) = value.place() else { continue };
        let empty = || Survivors { file: Arc::clone(&place.file), count: 0, bytes: 0, length: 0 };
        let survivors = survey.entry(place.file.id()).or_insert_with(empty);
        survivors.count += 1;
        survivors.bytes += u64::from(place.bytes);
        survivors.length += u64::from(value.length());
    }
    survey
}
