//! Holds writes back while the value files are behind. At the limit of pending values, every
//! command would wait, including those of other clients and the expiry of leases.

use std::time::Duration;

use crate::value_files::ValueFiles;

/// If no file is written for this long, waiting does not help. The writes then get the errors of
/// the full or failed disk.
const WAIT_MAX: Duration = Duration::from_secs(1);

const RECHECK_INTERVAL: Duration = Duration::from_millis(4);

/// Heavy clients leave this part of a file below the limit to the light ones.
const SPARE_DIVISOR: u64 = 4;

#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// While writes are held: the pending bytes at the last check, and since when they have not
    /// fallen.
    held: Option<(u64, Duration)>,
    /// When to check again. Nothing else wakes the server when a flush makes progress.
    pub(super) recheck_at: Option<Duration>,
}

impl Backlog {
    /// Whether `bytes` may be in flight.
    #[inline]
    pub(super) fn has_room(
        &mut self,
        files: &ValueFiles,
        now: Duration,
        (bytes, is_light): (u64, bool),
    ) -> bool {
        if !files.can_flush() {
            self.held = None;
            return true;
        }
        let pending = files.pending_bytes();
        self.held.take_if(|(before, _)| pending < *before);
        // Heavy clients proceed at the pace of the flush, instead of in a burst after each file.
        let heavy_spare = files.options().file_bytes / SPARE_DIVISOR + files.unflushed_bytes();
        let spare = if is_light { 0 } else { heavy_spare };
        if bytes + spare <= files.pending_room() {
            return true;
        }
        let since = self.held.map_or(now, |(_, since)| since);
        (self.held, self.recheck_at) = (Some((pending, since)), Some(now + RECHECK_INTERVAL));
        now >= since + WAIT_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::value_files::tests::Directory;

    #[test]
    fn heavy_clients_wait_for_the_flush_before_the_limit_is_reached() {
        let (files, mut backlog) = (Directory::new(1000, 0).files(), Backlog::default());
        let _values = [1, 2].map(|byte| files.insert([byte; 1000].into(), 0));
        let mut has_room = |is_light| backlog.has_room(&files, Duration::ZERO, (100, is_light));
        assert!(has_room(true) && !has_room(false));
        files.flush().unwrap();
        assert!(has_room(false));
        assert_eq!(backlog.recheck_at, Some(RECHECK_INTERVAL));
    }
}
