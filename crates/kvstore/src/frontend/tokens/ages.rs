//! Measures the age of each token on this server's monotonic clock, so that a token is valid
//! whatever the wall clocks of the members show.
//!
//! A token is issued when its entry is committed. That was after this server was last up to date,
//! and before it applied the entry. Usually both moments are less than a heartbeat apart. They say
//! little about a token that was issued while this server was stopped or partitioned, so the wall
//! clock decides in that case.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::store::auth::{Auth, TokenDigest};

/// When each token in the store was issued.
#[derive(Debug, Default)]
pub(crate) struct TokenAges {
    entries: Mutex<HashMap<[u8; 16], Issued>>,
    /// When a member with another time last connected.
    skewed_member_at: Mutex<Option<Instant>>,
}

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

/// Finds the last moment at which this server had applied everything that was committed.
#[derive(Debug, Default)]
pub(crate) struct Freshness {
    pub(crate) up_to_date_at: Option<Duration>,
    observed_at: Option<Duration>,
    trusted_from: Duration,
}

impl Freshness {
    /// Records that this server has applied all that its leader has announced. After a pause or a
    /// partition, the announcement may have waited in a buffer, so the first ones do not count.
    pub(crate) fn observe(&mut self, now: Duration, election_timeout: Duration) {
        if self.observed_at.replace(now).is_some_and(|it| now.saturating_sub(it) > election_timeout)
        {
            self.trusted_from = now + 2 * election_timeout;
        }
        if now >= self.trusted_from {
            self.up_to_date_at = Some(now);
        }
    }
}

impl TokenAges {
    /// Records that a member with another time has connected. If it has restarted, it compares the
    /// earlier tokens with its wall clock.
    pub(crate) fn on_skewed_member(&self) {
        *lock(&self.skewed_member_at) = Some(Instant::now());
    }

    /// Whether every member can tell the age of a token that was created at this time.
    pub(in crate::frontend) fn is_known_to_all(&self, created: Instant) -> bool {
        lock(&self.skewed_member_at).is_none_or(|it| it < created)
    }

    /// Records the tokens that only `new` has, and forgets those that only `old` has.
    pub(crate) fn update(&self, old: &Auth, new: &Auth, issued: Issued) {
        let mut entries = lock(&self.entries);
        for (digest, exists) in old.token_changes(new) {
            match exists {
                true => entries.insert(digest.0, issued),
                false => entries.remove(&digest.0),
            };
        }
    }

    /// Returns `None` unless the store has the token.
    pub(super) fn of(&self, digest: TokenDigest) -> Option<Issued> {
        lock(&self.entries).get(&digest.0).copied()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_server_hears_right_after_a_pause_does_not_count() {
        let mut freshness = Freshness::default();
        let seconds = [1, 2, 600, 601, 602].map(|now| {
            freshness.observe(Duration::from_secs(now), Duration::from_secs(1));
            freshness.up_to_date_at.unwrap().as_secs()
        });
        assert_eq!(seconds, [1, 2, 2, 2, 602]);
    }
}
