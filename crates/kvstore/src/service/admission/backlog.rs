//! Holds writes back while the value files are behind. At the limit of pending values, every
//! command would wait, including those of other clients and the expiry of leases.

use std::time::Duration;

use crate::value_files::ValueFiles;

/// If no file is written for this long, waiting does not help. The writes then get the errors of
/// the full or failed disk.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// Heavy clients leave this part of a file below the limit to the light ones.
const SPARE_DIVISOR: u64 = 4;

#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// While writes are held: the pending bytes at the last check, and since when they have not
    /// fallen.
    held: Option<(u64, Duration)>,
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
        let spare = if is_light { 0 } else { files.options().file_bytes / SPARE_DIVISOR };
        if bytes + spare <= files.pending_room() {
            return true;
        }
        let since = self.held.map_or(now, |(_, since)| since);
        self.held = Some((pending, since));
        now >= since + WAIT_MAX
    }
}
