//! Writes a new attachment, and reads it back.

use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use wal::disk::{is_no_space, uninterrupted, write_all_at};

use super::parts::Parts;
use super::{Attachment, AttachmentId, Attachments, Writing};
use crate::storage::reserved_space::file_bytes_max;
use crate::storage::snapshot_file::to_size;

/// Writing an attachment takes about this share of the time, and reading it back the rest.
const WRITING_SHARE: f64 = 0.85;

/// An urgent attachment is synced after this many pieces.
const URGENT_PIECES: u64 = 4;

/// If a log sync takes `n` times this long, `n` pieces are written between two attachment syncs.
const FAST_SYNC_MS: u64 = 20;

/// How an attachment is added.
#[derive(Clone, Copy, Default)]
#[non_exhaustive]
pub struct AddOptions<'a> {
    /// Lets a full disk use the space that is reserved for the next snapshot, except for what a
    /// state of this size needs. The state machine must count the difference in
    /// [`state_bytes_max`](crate::StateMachine::state_bytes_max).
    pub state_bytes: Option<u64>,
    /// Writes wait for it, so its speed matters more than that of the log's syncs.
    pub is_urgent: bool,
    /// Gets the share of the work that is done, from 0 to 1.
    pub on_progress: Option<&'a dyn Fn(f64)>,
}

impl Attachments {
    /// Reports how long a write of the log has taken. Frequent syncs of an attachment keep those of
    /// the log short. But if every sync is slow anyway, they would only make the attachments fall
    /// behind, until the state machine has to wait for them.
    pub(crate) fn set_sync_time(&self, took: Duration) {
        self.0.sync_ms.store(took.as_millis().try_into().unwrap_or(u64::MAX), Relaxed);
    }

    /// Writes an attachment. It is durable, and was read back from the medium, when this returns.
    ///
    /// # Errors
    /// The disk is full or has failed, or the server is stopping.
    pub fn add(&self, content: &[u8]) -> io::Result<Attachment> {
        self.add_parts(&[content], AddOptions::default())
    }

    /// Like [`add`](Self::add) for the concatenation of `parts`, which it never has in memory.
    ///
    /// # Errors
    /// As for `add`.
    pub fn add_parts(&self, parts: &[&[u8]], how: AddOptions<'_>) -> io::Result<Attachment> {
        let content = Parts::new(parts);
        let add = || self.write(content, how);
        let (Some(state_bytes), bytes) = (how.state_bytes, content.bytes()) else { return add() };
        if self.spare_bytes(state_bytes) < bytes {
            return Err(io::ErrorKind::StorageFull.into());
        }
        match add() {
            Err(error) if is_no_space(&error) => {}
            added => return added,
        }
        let Writing { options, reserved, .. } = self.0.writing()?;
        // The lock keeps the released space from being reserved again.
        let turn = reserved.lock();
        let spare = reserved.bytes().saturating_sub(file_bytes_max(options, state_bytes));
        if spare == 0 || self.free_bytes().saturating_add(spare) < bytes {
            return Err(io::ErrorKind::StorageFull.into());
        }
        // The file system needs some space for the file itself.
        reserved.shrink(&turn, self.0.disk.as_ref(), spare.min(bytes + bytes / 8))?;
        add()
    }

    fn write(&self, content: Parts<'_>, how: AddOptions<'_>) -> io::Result<Attachment> {
        let (disk, Writing { options, stop, .. }) = (&self.0.disk, self.0.writing()?);
        // An attempt that cannot succeed would take the space that the log needs meanwhile.
        if disk.room()? < content.bytes() {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let on_progress = |share| how.on_progress.into_iter().for_each(|report| report(share));
        let pieces = if how.is_urgent { URGENT_PIECES } else { 1 };
        let piece_bytes = to_size(options.piece_bytes_max.saturating_mul(pieces)).max(1);
        let temporary = self.0.temporary_name();
        let write = || {
            let (file, mut hasher) = (disk.create(&temporary)?, blake3::Hasher::new());
            let (mut unwritten, mut piece, mut unsynced) = (content, Vec::new(), 0);
            // A sync of the log may have to wait for one piece.
            while unwritten.take_into(&mut piece, piece_bytes) {
                stop.check()?;
                write_all_at(file.as_ref(), &piece, hasher.count())?;
                hasher.update(&piece);
                unsynced += 1;
                if unwritten.is_empty() || unsynced >= self.0.sync_ms.load(Relaxed) / FAST_SYNC_MS {
                    uninterrupted(|| file.sync_data())?;
                    unsynced = 0;
                }
                on_progress(WRITING_SHARE * unwritten.share_taken());
            }
            // A comparison is several times as fast as a second hash.
            let (mut unread, mut is_equal) = (content, true);
            self.0.read_from_medium(&temporary, |piece| {
                is_equal &= unread.take_equal(piece);
                on_progress(WRITING_SHARE + (1.0 - WRITING_SHARE) * unread.share_taken());
            })?;
            self.0.require_match(&temporary, is_equal && unread.is_empty())?;
            self.give_name(&temporary, AttachmentId::of(&hasher))
        };
        // If this removal fails too, the next start removes the file.
        write().inspect_err(|_| drop(disk.remove(&temporary)))
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::sync::Arc;

    use wal::sim_disk::SimDisk;

    use super::*;

    #[test]
    fn a_slow_disk_gets_fewer_syncs() {
        let syncs = |took_ms| {
            let disk = SimDisk::default();
            let attachments = Attachments::standalone(disk.disk(), Arc::new(()));
            attachments.set_sync_time(Duration::from_millis(took_ms));
            attachments.add(&vec![7; 4 << 20]).unwrap();
            disk.count(Some(wal::sim_disk::OperationKind::SyncData))
        };
        assert_eq!([0, 30, 40, 60_000].map(syncs), [4, 4, 2, 1]);
    }

    #[test]
    fn parts_make_the_same_attachment_and_report_their_progress() {
        let attachments = Attachments::standalone(SimDisk::default().disk(), Arc::new(()));
        let (large, shares) = (vec![7; 3 << 20], RefCell::new(Vec::new()));
        let parts = [b"head".as_slice(), &large, b"tail"];
        let on_progress = |share| shares.borrow_mut().push(share);
        let how = AddOptions { on_progress: Some(&on_progress), ..Default::default() };
        let added = attachments.add_parts(&parts, how).unwrap();
        added.verify().unwrap();
        assert_eq!(added.id(), attachments.add(&parts.concat()).unwrap().id());
        let shares = shares.into_inner();
        assert!(shares.is_sorted() && shares[0] < 0.5 && shares[shares.len() - 1] > 0.99);
    }
}
