//! Decides whether the caller of a stream may still read all its watches, including the idle ones.

use std::collections::BTreeMap;
use std::slice;
use std::time::Instant;

use super::message::WatchId;
use super::stream_watch::Watch;
use crate::service::Caller;
use crate::store::auth::{AuthError, Need};
use crate::store::{Keys, View};

/// The caller of a stream, and how far its watches have been checked.
#[derive(Debug)]
pub(super) struct Access {
    pub(super) caller: Caller,
    /// The auth revision of the latest check. It changes whenever a user loses a permission.
    revision: Option<u64>,
    /// The first watch that this check has not reached.
    next: Option<WatchId>,
    /// The stream needs a turn for a check, even if it has nothing else to do.
    pub(super) is_due: bool,
}

impl Access {
    pub(super) fn new(caller: Caller) -> Access {
        Access { caller, revision: None, next: None, is_due: false }
    }

    /// Checks that the caller is a user who may read `keys`.
    pub(super) fn authorize(&self, view: &View, keys: &[Keys]) -> Result<(), AuthError> {
        view.authorize(&self.caller, Need::Read(keys))
    }

    pub(super) fn authorize_watch(&self, view: &View, watch: &Watch) -> Result<(), AuthError> {
        self.authorize(view, slice::from_ref(&watch.options.filter.keys))
    }

    /// Checks all watches, unless the permissions are the same as at the last check. Returns false
    /// if the time was over first; the next call then continues.
    pub(super) fn authorize_all(
        &mut self,
        view: &View,
        watches: &BTreeMap<WatchId, Watch>,
        until: Instant,
    ) -> Result<bool, AuthError> {
        self.is_due = false;
        // Before the first watch, `view` can be older than the token of the stream.
        if !view.auth().is_enabled() || watches.is_empty() {
            self.revision = None;
            return Ok(true);
        }
        self.authorize(view, &[])?;
        if self.revision.replace(view.auth().revision()) != self.revision {
            self.next = Some(WatchId::MIN);
        }
        let Some(first) = self.next.take() else { return Ok(true) };
        for (id, watch) in watches.range(first..) {
            if *id != first && Instant::now() >= until {
                (self.next, self.is_due) = (Some(*id), true);
                return Ok(false);
            }
            self.authorize_watch(view, watch)?;
        }
        Ok(true)
    }
}
