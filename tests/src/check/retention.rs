//! A leader compacts only what a limit of the history asks for, or a disk that is nearly full.

use std::time::Duration;

use kvstore::config::HistoryConfig;
use kvstore::leader::maintenance::LeaderState;
use kvstore::store::Revision;

use super::Broken;

/// When a process first saw each revision as a leader, by its own clock.
#[derive(Debug, Default)]
pub(crate) struct RevisionTimes(Vec<(Revision, Duration)>);

impl RevisionTimes {
    pub(crate) fn note(&mut self, revision: Revision, now: Duration) {
        if self.0.last().is_none_or(|(last, _)| *last < revision) {
            self.0.push((revision, now));
        }
    }

    fn age(&self, revision: Revision, now: Duration) -> Option<Duration> {
        let (_, seen) = self.0.get(self.0.partition_point(|(seen, _)| *seen < revision))?;
        now.checked_sub(*seen)
    }
}

/// How many compactions leaders have proposed for each reason.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Retention {
    pub(crate) by_age: u64,
    pub(crate) by_bytes: u64,
    pub(crate) by_count: u64,
}

impl Retention {
    /// A leader proposes a compaction at a revision.
    pub(crate) fn on_proposed(
        &mut self,
        revision: Revision,
        limits: &HistoryConfig,
        leader: &LeaderState<'_>,
        times: &RevisionTimes,
    ) -> Result<(), Broken> {
        let (current, size) = (leader.store.revision(), leader.store.history_size());
        let age = times.age(revision, leader.now);
        let needs_space = leader.node.lacks_space() || leader.node.is_nearly_full();
        // A leader may begin a little below the limit of bytes.
        if size.is_some_and(|size| size.bytes > limits.bytes_max - limits.bytes_max / 16) {
            self.by_bytes += 1;
        } else if limits.revisions_max.is_some_and(|count| revision.0 + count <= current.0) {
            self.by_count += 1;
        } else if age >= Some(limits.age_max) {
            self.by_age += 1;
        } else if !needs_space && size.is_none_or(|it| revision > it.compacted) {
            let what = format!("at {revision} of {current}, aged {age:?}; {size:?}, {limits:?}");
            return Err(Broken::new("no compaction before a limit", what));
        }
        Ok(())
    }
}
