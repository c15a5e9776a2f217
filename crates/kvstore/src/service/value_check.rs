//! The work that the service hands to its host before it proposes a command that compares values.

use std::sync::Weak;

use super::proposal::{CheckResult, Proposal};
use crate::store::Store;
use crate::store::auth::Caller;
use crate::store::damage::Cached;

/// The loading of one command's values. It may wait for the disk.
#[derive(Debug)]
pub struct ValueCheck {
    pub(super) store: Store,
    pub(super) caller: Caller,
    pub(super) proposal: Proposal,
    pub(super) cached: Cached,
    pub(super) result: Weak<CheckResult>,
}

impl ValueCheck {
    /// Does the work. The service takes the result in the next turn.
    pub fn run(self) {
        let is_wanted = || self.result.strong_count() > 0;
        let loaded = self.proposal.decode().map_or(Ok(None), |command| {
            self.store.load_compared(&self.caller, &command.mutation, self.cached, is_wanted)?;
            let has_quotas = self.proposal.is_large && !self.store.quotas().is_empty();
            Ok(has_quotas
                .then(|| self.store.prefix_writes(&self.caller, &command.mutation))
                .flatten())
        });
        self.result.upgrade().inspect(|result| _ = result.set(loaded));
    }
}
