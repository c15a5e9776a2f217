//! What is said of a disk that is full, or nearly so: what does not fit there, what still works,
//! and what to do.

use std::fmt;

use raft::node::Node;
use raft::replica::{DiskSpace, Replica, SpaceShortage};

use super::Warnings;
use crate::config::format_size;
use crate::server::local::LocalMember;

/// The disk as the replica saw it last.
fn disk_space(local: &LocalMember) -> Option<DiskSpace> {
    local.replica().and_then(Replica::disk_space)
}

/// Why writes are refused, and what to do.
pub(crate) fn no_space(local: &LocalMember) -> String {
    // If the data directory has space, the log's own disk is the one that is full.
    let has_space = disk_space(local).is_none_or(|space| space.shortage.is_none());
    let log = local.settings.wal_dir().filter(|_| has_space);
    let space = disk_space(local).filter(|_| log.is_none());
    let cause = space.map(|space| format!(": {}", DoesNotFit(space)));
    format!(
        "no space on the disk of {}, at {}{}. Free disk space, or delete keys with `kvctl \
         del` (deletes still work)",
        local.me.id,
        log.unwrap_or_else(|| local.settings.data_path()).display(),
        cause.unwrap_or_default()
    )
}

/// What to do if the log of the only voter, or another file that it needs, was removed.
pub(crate) fn removed_log(local: &LocalMember) -> Option<String> {
    let path = local.replica()?.removed_path()?;
    Some(format!(
        "{path} was removed, so {} refuses all writes. If you can move the files back, do so and \
         restart it. Otherwise do not stop it, because its memory has the only copy of the data: \
         run `kvctl snapshot save FILE`, and then restore that file",
        local.me.id,
    ))
}

/// What is wrong with the disk at this moment, if anything.
pub(super) fn disk_problem(local: &LocalMember) -> Option<String> {
    if let Some(text) = removed_log(local) {
        return Some(text);
    }
    if local.node().is_some_and(is_disk_full) {
        return Some(no_space(local));
    }
    let space = disk_space(local).filter(|space| space.shortage.is_some())?;
    Some(format!(
        "the disk of {}, at {}, is nearly full: {}. The server will soon accept only deletes; \
         free disk space, or delete unneeded keys",
        local.me.id,
        local.settings.data_path().display(),
        DoesNotFit(space)
    ))
}

/// Whether the disk has no space for writes that add data.
pub(crate) fn is_disk_full(node: &Node) -> bool {
    node.lacks_space() || node.is_nearly_full() && node.free_bytes() == 0
}

impl Warnings {
    /// Warns once when the disk gets full, and again only after it had space in between.
    pub(crate) fn warn_of_disk_space(&mut self, local: &LocalMember) {
        let Some(DiskSpace { free, shortage }) = disk_space(local) else { return };
        let has_reported = self.has_reported_disk;
        match shortage {
            Some(_) if !has_reported => {
                self.has_reported_disk = true;
                if let Some(text) = disk_problem(local) {
                    // Warning `disk-space`: The disk is full or nearly full.
                    self.events.warn("disk-space", text);
                }
            }
            // Free space goes up and down with every segment: that is no reason for an event each
            // time.
            None if has_reported && free >= 2 * local.settings.log.wal.segment_bytes => {
                self.has_reported_disk = false;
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
