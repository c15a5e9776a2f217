//! A leader compacts only what a limit of the history asks for, or a disk that is nearly full.
//! The size limit spares a large delete until watchers have had time to read it.

use std::time::Duration;

use kvstore::config::HistoryConfig;
use kvstore::leader::maintenance::LeaderState;
use kvstore::store::{Action, HistoryPosition, Keys, PageBudget, Revision};
use model::InlineView;

use super::Broken;
use super::quota::may_need_space;

/// A deleted key takes at least this much of the history.
const DELETE_BYTES_MIN: u64 = 200;

/// When a process first saw each revision, by its own clock.
#[derive(Debug, Default)]
pub(crate) struct RevisionTimes(Vec<(Revision, Duration)>);

impl RevisionTimes {
    pub(crate) fn note(&mut self, revision: Revision, now: Duration) {
        if self.0.last().is_none_or(|(last, _)| *last < revision) {
            self.0.push((revision, now));
        }
    }

    pub(crate) fn clear(&mut self) {
        self.0.clear();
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
    /// Compactions that left a large delete in the history during its grace period.
    pub(crate) spared_deletes: u64,
    /// Deletes and compactions that a server applied in a job.
    pub(crate) slow_commands: u64,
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
        let needs_space = may_need_space(leader);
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

    /// A leader proposes a compaction. It must keep a large delete that this server applied within
    /// the grace period, as long as little was written since.
    pub(crate) fn check_grace(
        &mut self,
        compaction: &Action,
        limits: &HistoryConfig,
        leader: &LeaderState<'_>,
        times: &RevisionTimes,
    ) -> Result<(), Broken> {
        let (at, first_kept) = match *compaction {
            Action::Compact(at) => (at, at),
            Action::CompactThrough(at) => (at, Revision(at.0 + 1)),
            _ => return Ok(()),
        };
        let Some(revision) = leader.store.last_revision_beyond(limits.bytes_max / 4) else {
            return Ok(());
        };
        let was_applied_here = times.0.first().is_some_and(|(first, _)| *first < revision);
        let age = times.age(revision, leader.now).filter(|_| was_applied_here);
        if age.is_none_or(|age| age >= limits.grace)
            || deleted_keys(leader, revision) * DELETE_BYTES_MIN < limits.bytes_max / 2
        {
            return Ok(());
        }
        let has_other_reason = may_need_space(leader)
            || times.age(at, leader.now) >= Some(limits.age_max)
            || limits.revisions_max.is_some_and(|it| at.0 + it <= leader.store.revision().0);
        if first_kept <= revision {
            self.spared_deletes += 1;
        } else if !has_other_reason {
            let what = format!("{compaction:?} removes {revision}, aged {age:?}; {limits:?}");
            return Err(Broken::new("watchers have time to read a large delete", what));
        }
        Ok(())
    }
}

fn deleted_keys(leader: &LeaderState<'_>, revision: Revision) -> u64 {
    let (all, from) = (Keys::Range("".into(), None), HistoryPosition::start_of(revision));
    let view = leader.store.view().at(revision);
    let page = view.and_then(|view| view.changes(&all, Some(from), PageBudget::default()));
    page.map_or(0, |page| page.changes.iter().filter(|it| it.0.state.version == 0).count() as u64)
}
