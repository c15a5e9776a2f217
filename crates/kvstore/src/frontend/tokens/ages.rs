//! Measures the age of each token on this server's monotonic clock, so that a token is valid
//! whatever the wall clocks of the members show.
//!
//! A token is issued when its entry is committed. That was after this server was last up to date,
//! and before it applied the entry. Usually both moments are less than a heartbeat apart. They say
//! little about a token that was issued while this server was stopped or partitioned, so the wall
//! clock decides in that case.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::store::auth::{Auth, TokenDigest};

/// When each token in the store was issued.
#[derive(Debug, Default)]
pub(crate) struct TokenAges(Mutex<HashMap<[u8; 16], Issued>>);

/// The period in which a token was issued, on the clock of the service.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Issued {
    /// `None` if it may have been before this server's start.
    pub(crate) earliest: Option<Duration>,
    pub(crate) latest: Duration,
}

impl Issued {
    /// Whether the token is younger than `lifetime`, if the period decides that.
    pub(super) fn is_within(self, lifetime: Duration, now: Duration) -> Option<bool> {
        let is_after = |issued| now.saturating_sub(issued) < lifetime;
        match (self.earliest.is_some_and(is_after), is_after(self.latest)) {
            (true, _) => Some(true),
            (false, false) => Some(false),
            (false, true) => None,
        }
    }
}

impl TokenAges {
    /// Records the tokens that only `new` has, and forgets those that only `old` has.
    pub(crate) fn update(&self, old: &Auth, new: &Auth, issued: Issued) {
        let mut entries = self.entries();
        for (digest, exists) in old.token_changes(new) {
            match exists {
                true => entries.insert(digest.0, issued),
                false => entries.remove(&digest.0),
            };
        }
    }

    /// Returns `None` unless the store has the token.
    pub(super) fn of(&self, digest: TokenDigest) -> Option<Issued> {
        self.entries().get(&digest.0).copied()
    }

    fn entries(&self) -> MutexGuard<'_, HashMap<[u8; 16], Issued>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
