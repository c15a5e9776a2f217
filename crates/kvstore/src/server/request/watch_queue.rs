//! The watch requests that wait for an event, and how far the present round over them has come.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use crate::store::Revision;

/// Between two rounds while nothing is written: they only end waits.
const IDLE_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct WatchQueue {
    /// Keys of the table of requests. A request that stands here is removed only by a round.
    pub(super) waiting: VecDeque<usize>,
    /// So many from the front belong to the present round.
    pub(super) left_in_round: usize,
    /// The revision of the store when the latest round began.
    round_revision: Revision,
    /// The first revision after the round before that one: where most watchers are.
    pub(super) recent_from: Revision,
    /// Some watcher may not be at the end of the history.
    pub(super) has_unread: bool,
    /// When the latest round ended, and how long the next one waits.
    pub(super) ended: Instant,
    pub(super) pause: Duration,
}

impl Default for WatchQueue {
    fn default() -> WatchQueue {
        WatchQueue {
            waiting: VecDeque::new(),
            left_in_round: 0,
            round_revision: Revision(0),
            recent_from: Revision(0),
            has_unread: false,
            ended: Instant::now(),
            pause: Duration::ZERO,
        }
    }
}

impl WatchQueue {
    pub(super) fn push(&mut self, key: usize) {
        self.waiting.push_back(key);
        self.has_unread = true;
    }

    /// When the next round is due, with the store at this revision.
    pub(super) fn next_round_at(&self, revision: Revision) -> Instant {
        let has_work = self.has_unread || revision > self.round_revision;
        self.ended + if has_work { self.pause } else { IDLE_INTERVAL }
    }

    pub(super) fn begin_round(&mut self, revision: Revision) {
        self.recent_from = Revision(self.round_revision.0 + 1);
        (self.round_revision, self.left_in_round) = (revision, self.waiting.len());
        (self.has_unread, self.pause) = (false, Duration::ZERO);
    }

    pub(super) fn next_in_round(&mut self) -> Option<usize> {
        self.left_in_round = self.left_in_round.checked_sub(1)?;
        self.waiting.pop_front()
    }
}
