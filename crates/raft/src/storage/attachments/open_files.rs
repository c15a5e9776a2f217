//! Keeps the files of attachments open between reads, because opening one costs more than a small
//! read. A large state has more files than a process may keep open, so the oldest ones are closed.

use std::io;
use std::sync::{Arc, PoisonError, Weak};

use wal::File;

use super::Handle;

impl Handle {
    /// Returns the file, and opens it if necessary. Reads of different files share no lock while
    /// they wait for the disk.
    pub(super) fn open(self: &Arc<Self>) -> io::Result<Arc<dyn File>> {
        let mut kept = self.file.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(file) = &*kept {
            return Ok(Arc::clone(file));
        }
        // The lock is held, so that `close` cannot miss a file that a repair has just replaced.
        let file = Arc::clone(kept.insert(self.directory.open(&self.name)?.into()));
        drop(kept);
        self.record_opened().iter().filter_map(Weak::upgrade).for_each(|oldest| oldest.close());
        Ok(file)
    }

    /// Lets the next read open the file by its name. Reads in flight keep the old one.
    pub(super) fn close(&self) {
        *self.file.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }

    /// Returns the attachments whose files now exceed the limit.
    fn record_opened(self: &Arc<Self>) -> Vec<Weak<Handle>> {
        let (this, count_max) = (Arc::downgrade(self), self.directory.disk.idle_files_max());
        let mut opened = self.directory.opened.lock().unwrap_or_else(PoisonError::into_inner);
        opened.retain(|other| other.strong_count() > 0 && !other.ptr_eq(&this));
        opened.push_back(this);
        let excess = opened.len().saturating_sub(count_max);
        opened.drain(..excess).collect()
    }
}

#[cfg(test)]
mod tests {
    use wal::sim_disk::{OperationKind, SimDisk};

    use super::super::{Attachment, Attachments};
    use super::*;

    fn attachments(medium: &SimDisk) -> Attachments {
        Attachments::standalone(medium.disk(), Arc::new(()))
    }

    fn read(attachment: &Attachment) -> io::Result<u8> {
        let mut byte = [0];
        attachment.read_at(&mut byte, 0).map(|()| byte[0])
    }

    #[test]
    fn files_stay_open_up_to_the_limit_of_the_disk() {
        let medium = SimDisk::new();
        let (attachments, count_max) = (attachments(&medium), medium.disk().idle_files_max());
        let all = Vec::from_iter((0..10).map(|byte| attachments.add(&[byte]).unwrap()));
        let before = medium.count(Some(OperationKind::Open));
        for (attachment, byte) in all.iter().zip(0..) {
            assert!((0..3).all(|_| read(attachment).unwrap() == byte));
        }
        assert_eq!(medium.count(Some(OperationKind::Open)) - before, 10);
        let open = all.iter().filter_map(|it| it.0.file.lock().unwrap().clone());
        let open = Vec::from_iter(open.map(|file| Arc::downgrade(&file)));
        assert_eq!(open.len(), count_max);
        drop(all);
        assert!(open.iter().all(|file| file.strong_count() == 0));
    }

    #[test]
    fn a_repair_closes_the_damaged_file() {
        let medium = SimDisk::new();
        let attachments = attachments(&medium);
        let attachment = attachments.add(&[7]).unwrap();
        medium.corrupt(&medium.files()[0], |bytes| bytes[0] = 8);
        assert_eq!(read(&attachment).unwrap(), 8);
        attachments.add(&[7]).unwrap();
        assert_eq!(read(&attachment).unwrap(), 7);
    }

    #[test]
    fn the_scrub_finds_that_an_open_file_was_removed_and_its_content_can_still_be_moved() {
        let medium = SimDisk::new();
        let attachment = attachments(&medium).add(&[7]).unwrap();
        read(&attachment).unwrap();
        medium.disk().remove(&attachment.0.name).unwrap();
        assert!(attachment.read_by_name(&mut [0], 0).is_err());
        assert!(attachment.verify().is_err() && attachment.is_damaged());
        assert_eq!(read(&attachment).unwrap(), 7);
        attachment.report(&io::Error::other("a read error"));
        assert!(read(&attachment).is_err());
    }
}
