//! A lock has one holder, each holder has a higher token than those before, and a fence keeps a
//! former holder from writing. The last two hold whatever the clocks do.

use std::collections::BTreeSet;

use kvstore::store::{Fence, Keys, Revision};

use super::Broken;
use model::{FENCED, StoreModel};

/// A contender has found itself first in the queue as it was at a revision.
#[derive(Clone, Debug)]
pub(crate) struct Acquisition {
    pub(crate) fence: Fence,
    pub(crate) revision: Revision,
}

impl Acquisition {
    /// Whether its key was deleted afterwards, which the holder cannot know at once. `leases`
    /// judges the deletes that are expiries.
    fn is_evicted(&self, model: &StoreModel) -> bool {
        let key = Keys::Key(self.fence.key.clone());
        let mut later = model.changes(&key, Revision(self.revision.0 + 1), model.bounds().current);
        later.any(|(version, _)| version.state.version == 0)
    }

    /// Both contenders have valid leases, and act as holders.
    pub(crate) fn check_beside(&self, other: &Self, model: &StoreModel) -> Result<(), Broken> {
        if self.is_evicted(model) || other.is_evicted(model) {
            return Ok(());
        }
        Err(Broken::new("a lock has one holder", format!("both {self:?} and {other:?}")))
    }
}

/// The tokens of one lock. Answers arrive in any order, so both sets go by revision, then token.
#[derive(Debug, Default)]
pub(crate) struct Tokens {
    acquired: BTreeSet<(Revision, Revision)>,
    written: BTreeSet<(Revision, Revision)>,
}

impl Tokens {
    pub(crate) fn on_acquired(&mut self, new: &Acquisition) -> Result<(), Broken> {
        let (revision, token) = (new.revision, new.fence.token);
        let contradicts = |(at, other): &&(Revision, Revision)| {
            *other == token || at.cmp(&revision) != other.cmp(&token)
        };
        if let Some((at, other)) = self.acquired.iter().find(contradicts) {
            let what = format!("token {token} holds the lock at {revision}, and {other} at {at}");
            return Err(Broken::new("tokens rise", what));
        }
        self.acquired.insert((revision, token));
        self.written.iter().try_for_each(|write| check_write(*write, (revision, token)))
    }

    /// A write with this fence has made a revision.
    pub(crate) fn on_written(&mut self, fence: &Fence, revision: Revision) -> Result<(), Broken> {
        self.written.insert((revision, fence.token));
        self.acquired.iter().try_for_each(|held| check_write((revision, fence.token), *held))
    }
}

fn check_write(
    (written_at, writer): (Revision, Revision),
    (held_at, holder): (Revision, Revision),
) -> Result<(), Broken> {
    if written_at <= held_at || writer >= holder {
        return Ok(());
    }
    let what = format!("token {writer} writes {written_at}; {holder} has the lock at {held_at}");
    Err(Broken::new(FENCED, what))
}
