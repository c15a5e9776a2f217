//! A watcher gets the changes of the model that its filter selects: each revision once, in order
//! and whole, whichever servers its pages come from. It ends only if its position is compacted.

use kvstore::store::watch::{WatchBuffer, WatchEvent, WatchFilter, WatchPage};
use kvstore::store::{HistoryPosition, Keys, Rejection, Revision};

use super::Broken;
use model::{Bounds, Change, StoreModel};

const EACH_ONCE: &str = "a watcher gets each revision once";
const PROGRESS: &str = "progress is not ahead of an event";
pub(crate) const CATCHES_UP: &str = "a watcher catches up";

/// How often each case came about.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WatchCounts {
    pub(crate) from_now: u64,
    pub(crate) from_the_past: u64,
    pub(crate) from_the_future: u64,
    revisions: u64,
    several_events: u64,
    previous: u64,
    leases: u64,
    progress: u64,
    at_the_oldest: u64,
    pub(crate) at_a_server_behind: u64,
    pub(crate) moved_within_a_revision: u64,
    pub(crate) after_a_restart: u64,
    pub(crate) across_a_snapshot: u64,
    pub(crate) answers_lost: u64,
    pub(crate) compacted: u64,
    pub(crate) caught_up: u64,
}

impl WatchCounts {
    /// By their names in the report.
    pub(crate) fn named(&self) -> [(&'static str, u64); 16] {
        [
            ("watch_from_now", self.from_now),
            ("watch_from_the_past", self.from_the_past),
            ("watch_from_the_future", self.from_the_future),
            ("watch_revision", self.revisions),
            ("watch_revision_of_several_events", self.several_events),
            ("watch_previous_version", self.previous),
            ("watch_key_on_a_lease", self.leases),
            ("watch_progress_without_events", self.progress),
            ("watch_at_the_oldest_revision", self.at_the_oldest),
            ("watch_at_a_server_behind", self.at_a_server_behind),
            ("watch_moved_within_a_revision", self.moved_within_a_revision),
            ("watch_after_a_restart", self.after_a_restart),
            ("watch_across_a_snapshot", self.across_a_snapshot),
            ("watch_answer_lost", self.answers_lost),
            ("watch_compacted", self.compacted),
            ("watch_caught_up", self.caught_up),
        ]
    }
}

/// A watch from now begins at `first`, and was asked for when the cluster had reached `asked_at`.
pub(crate) fn check_beginning(
    model: &StoreModel,
    asked_at: Revision,
    first: Revision,
) -> Result<(), Broken> {
    let current = model.bounds().current;
    if (asked_at.0 + 1..=current.0 + 1).contains(&first.0) {
        return Ok(());
    }
    let what = format!("now is between {asked_at} and {current}, and the watch begins at {first}");
    Err(Broken::new(EACH_ONCE, what))
}

/// A store with these bounds has read the page that begins at `from`.
pub(crate) fn check_page(
    bounds: Bounds,
    (filter, from): (&WatchFilter, HistoryPosition),
    page: &Result<WatchPage, Rejection>,
    counts: &mut WatchCounts,
) -> Result<(), Broken> {
    let (revision, oldest) = (from.revision, bounds.changes_from);
    let oldest =
        if filter.previous && revision >= oldest { bounds.replaced_from() } else { oldest };
    counts.at_the_oldest += u64::from(revision == oldest && revision == bounds.compacted);
    let due = (revision < oldest).then_some(Rejection::Compacted { revision, oldest });
    let invariant = match page {
        _ if page.as_ref().err() != due.as_ref() => "compacted only if it is",
        Ok(page) if revision <= bounds.current && page.next <= from => CATCHES_UP,
        _ => return Ok(()),
    };
    Err(Broken::new(invariant, format!("a watcher at {from:?} gets {page:?}; {bounds:?}")))
}

/// The production buffer of a watch, and how far its events agree with the model.
#[derive(Debug)]
pub(crate) struct CheckedBuffer {
    buffer: WatchBuffer,
    seen: Revision,
}

impl CheckedBuffer {
    pub(crate) fn new(first: Revision) -> CheckedBuffer {
        CheckedBuffer { buffer: WatchBuffer::new(first), seen: Revision(first.0 - 1) }
    }

    pub(crate) fn position(&self) -> HistoryPosition {
        self.buffer.position()
    }

    /// The revision up to which the watcher has got every event.
    pub(crate) fn seen(&self) -> Revision {
        self.seen
    }

    /// Takes a page, and compares every revision that it completes with the model.
    pub(crate) fn on_page(
        &mut self,
        model: &StoreModel,
        filter: &WatchFilter,
        page: WatchPage,
        counts: &mut WatchCounts,
    ) -> Result<(), Broken> {
        let has_advanced = page.next.revision > self.position().revision;
        counts.progress += u64::from(has_advanced && page.items.is_empty());
        self.buffer.push(page);
        loop {
            self.check_delivered(model, filter)?;
            let Some((revision, events)) = self.buffer.pop_revision() else { return Ok(()) };
            let (got, seen) = (events.collect::<Vec<_>>(), self.seen);
            let due: Vec<_> = due_events(model, filter, seen, revision).collect();
            if got != due || got.iter().any(|it| it.version.state.mod_revision != revision) {
                let what = format!("{filter:?} after {seen}: {revision} has {got:?}, not {due:?}");
                return Err(Broken::new(EACH_ONCE, what));
            }
            self.seen = revision;
            counts.revisions += 1;
            counts.leases += u64::from(got.iter().any(|it| it.version.lease.is_some()));
            counts.several_events += u64::from(got.len() > 1);
            counts.previous += u64::from(got.iter().any(|it| it.previous.is_some()));
        }
    }

    /// A new watch that begins after `delivered()` would neither miss nor repeat an event.
    fn check_delivered(&mut self, model: &StoreModel, filter: &WatchFilter) -> Result<(), Broken> {
        let (seen, delivered) = (self.seen, self.buffer.delivered());
        if delivered == seen {
            return Ok(());
        }
        let (invariant, what) = if delivered < seen {
            (EACH_ONCE, "backwards".to_owned())
        } else if delivered > model.bounds().current {
            (PROGRESS, "which is not written yet".to_owned())
        } else if let Some(missed) = due_events(model, filter, seen, delivered).next() {
            (PROGRESS, format!("without {missed:?}"))
        } else {
            self.seen = delivered;
            return Ok(());
        };
        Err(Broken::new(invariant, format!("{filter:?} goes from {seen} to {delivered}, {what}")))
    }
}

/// The events of the revisions after `seen`, up to `last`.
fn due_events(
    model: &StoreModel,
    filter: &WatchFilter,
    seen: Revision,
    last: Revision,
) -> impl Iterator<Item = WatchEvent> {
    let is_wanted = |(version, _): &&Change| match version.state.version {
        0 => filter.deletes,
        _ => filter.puts,
    };
    let changes = model.changes(&filter.keys, Revision(seen.0 + 1), last);
    changes.filter(is_wanted).cloned().map(|(version, minute)| {
        // A revision may put and delete a key. Only a put that creates it has no previous version.
        let before = Revision(version.state.mod_revision.0 - 1);
        let has_previous = filter.previous && version.state.version != 1;
        let key = has_previous.then(|| Keys::Key(version.key.clone()));
        let previous = key.and_then(|key| model.range(&key, before).next().cloned());
        WatchEvent { version, previous, minute }
    })
}
