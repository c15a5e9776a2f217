//! Garbage collection: moves the live values out of files that are mostly dead or damaged.
//!
//! It is the first step of a checkpoint, because only a checkpoint that no longer lists a file
//! allows its removal. It moves only the values of that checkpoint. A value that only an older view
//! has stays where it is, and keeps its file on the disk until the view ends. A file that was
//! written since the previous checkpoint then also waits for the next one.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use raft::storage::{Attachment, AttachmentId};
use wal::disk::is_no_space;

use super::file::ValueFile;
use super::flush::{Batch, encode};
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
    /// Whether a checkpoint would replace a damaged file, or free enough space to be worth
    /// `checkpoint_bytes`.
    pub(crate) fn wants_checkpoint(&self, checkpoint_bytes: u64) -> bool {
        let files = locked(&self.files).clone();
        if files.is_empty() {
            return false;
        }
        if files.iter().any(|file| file.attachment().is_damaged()) && self.unreadable().is_empty() {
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
        self.flush_for_checkpoint();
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

    /// The damaged files, and then those with the largest share of garbage.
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
        for survivors in candidates {
            let attachment = survivors.file.attachment();
            if budget == 0 || !attachment.is_damaged() && garbage <= total / divisor {
                break;
            }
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
                content.push((place.offset, value));
            }
        }
        let (mut batch, mut bytes) = (Batch::new(), 0);
        for mut content in victims.iter().filter_map(|victim| contents.remove(victim)) {
            let length: u64 = content.iter().map(|(_, value)| u64::from(value.length())).sum();
            let spare = self.attachments.spare_bytes(checkpoint_bytes);
            if bytes + length > self.options.file_bytes.min(spare) {
                self.rewrite(&std::mem::take(&mut batch), checkpoint_bytes)?;
                bytes = 0;
            }
            content.sort_by_key(|(offset, _)| *offset);
            for (_, value) in content {
                // Equal files are one victim, which can therefore have any number of values.
                if bytes >= 2 * self.options.file_bytes {
                    self.rewrite(&std::mem::take(&mut batch), checkpoint_bytes)?;
                    bytes = 0;
                }
                bytes += u64::from(value.length());
                // An unreadable value stays until it is repaired.
                batch.extend(value.load().ok().map(|piece| (Arc::clone(value), piece)));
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
        let content = encode(batch)?;
        let needed = content.bytes.len() as u64;
        if self.attachments.spare_bytes(checkpoint_bytes) < needed {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let bytes = match self.write(&content, batch) {
            Err(error) if is_no_space(&error) => {
                let released = needed.max(2 * self.options.file_bytes);
                self.attachments.release_reserved(released, checkpoint_bytes)?;
                self.write(&content, batch)?
            }
            written => written?,
        };
        self.counters.collected_bytes.fetch_add(bytes, Relaxed);
        Ok(())
    }

    /// The space that the next checkpoint may need in addition to its references: for the values
    /// that cannot be flushed, and for the collection. It is steady between flushes.
    pub(crate) fn reserve_bytes(&self) -> u64 {
        let one_file = self.options.file_bytes;
        self.pending_bytes().max(one_file) + one_file.min(self.file_bytes())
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
