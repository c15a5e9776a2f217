//! What is said of a disk that is full, or nearly so: what does not fit there, what still works,
//! and what to do.

use std::fmt;

use raft::replica::{DiskSpace, Replica, SpaceShortage};

use crate::config::format_size;
use crate::server::state::Server;
use crate::wire::details::WriteRefusal;

impl Server {
    /// The disk as the replica saw it last.
    fn disk_space(&self) -> Option<DiskSpace> {
        self.replica().and_then(Replica::disk_space)
    }

    /// Why writes are refused, and what to do.
    pub(crate) fn no_space(&self) -> String {
        // If the data directory has space, the log's own disk is the one that is full.
        let has_space = self.disk_space().is_none_or(|space| space.shortage.is_none());
        let log = self.settings.wal_dir.clone().filter(|_| has_space);
        let space = self.disk_space().filter(|_| log.is_none());
        let cause = space.map(|space| format!(": {}", DoesNotFit(space)));
        format!(
            "no space on the disk of {}, at {}{}. Free disk space, or delete keys with `kvctl \
             del` (deletes still work)",
            self.me.id,
            log.unwrap_or_else(|| self.settings.data_path()).display(),
            cause.unwrap_or_default()
        )
    }

    /// What is wrong with the disk's space at this moment, if anything.
    pub(super) fn disk_problem(&self) -> Option<String> {
        if self.write_refusal() == Some(WriteRefusal::DISK_FULL) {
            return Some(self.no_space());
        }
        let space = self.disk_space().filter(|space| space.shortage.is_some())?;
        Some(format!(
            "the disk of {}, at {}, is nearly full: {}. The server will soon accept only deletes; \
             free disk space, or delete unneeded keys",
            self.me.id,
            self.settings.data_path().display(),
            DoesNotFit(space)
        ))
    }

    /// Warns once when the disk gets full, and again only after it had space in between.
    pub(crate) fn warn_of_disk_space(&mut self) {
        let Some(DiskSpace { free, shortage }) = self.disk_space() else { return };
        let has_reported = self.warnings.has_reported_disk;
        match shortage {
            Some(_) if !has_reported => {
                self.warnings.has_reported_disk = true;
                if let Some(text) = self.disk_problem() {
                    self.warn("disk-space", text);
                }
            }
            // Free space goes up and down with every segment: that is no reason for an event each
            // time.
            None if has_reported && free >= 2 * self.settings.log.wal.segment_bytes => {
                self.warnings.has_reported_disk = false;
            }
            _ => {}
        }
    }
}

/// What a disk has no space for, in words.
struct DoesNotFit(DiskSpace);

impl fmt::Display for DoesNotFit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let DiskSpace { free, shortage } = self.0;
        let free = format_size(free);
        match shortage {
            Some(SpaceShortage::Segment { bytes }) => {
                write!(f, "{free} free, and the next log segment needs {}", format_size(bytes))
            }
            Some(SpaceShortage::Snapshot { bytes }) => {
                write!(f, "{free} free, and the next snapshots may need {}", format_size(bytes))
            }
            None => write!(f, "{free} free"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_does_not_fit_is_named() {
        let space = |shortage| DoesNotFit(DiskSpace { free: 3 << 20, shortage }).to_string();
        assert_eq!(
            space(Some(SpaceShortage::Snapshot { bytes: 34 << 20 })),
            "3 MiB free, and the next snapshots may need 34 MiB"
        );
        assert_eq!(
            space(Some(SpaceShortage::Segment { bytes: 64 << 20 })),
            "3 MiB free, and the next log segment needs 64 MiB"
        );
    }
}
