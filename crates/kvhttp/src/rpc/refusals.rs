//! Recognizes a call that keeps returning to an isolated server, because its client has no other
//! endpoint. A retry carries no mark, and a program may also send equal requests on purpose.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;

/// A request may be refused this many times before it counts as returning. With 3 endpoints, one
/// call in 81 returns more often.
const PROMPT_REFUSALS: u8 = 3;

/// The number of refused requests that are remembered.
const REFUSALS_MAX: usize = 4096;

/// A Go client with one endpoint waits at least this long before each retry.
const BACKOFF_MIN: Duration = Duration::from_millis(20);

/// An equal request that comes later than this after a refusal is a new call.
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// The recent refusals, by the hash of their request.
#[derive(Default)]
pub(super) struct Refusals(Mutex<HashMap<u64, Refused>>);

#[derive(Default)]
struct Refused {
    count: u8,
    /// The time of the last one.
    at: Duration,
}

impl Refusals {
    /// Counts a refusal, and returns whether equal requests keep arriving. They may belong to
    /// different calls, so this may only delay the next refusal.
    pub(super) fn is_frequent(&self, request: &Bytes) -> bool {
        let mut all = self.with_room();
        let refused = all.entry(hash(request)).or_default();
        refused.count = refused.count.saturating_add(1);
        refused.count > PROMPT_REFUSALS
    }

    /// Counts a refusal, and returns whether one call keeps returning. Its attempts have the same
    /// deadline, and each follows the client's backoff.
    pub(super) fn is_one_call(
        &self,
        request: &Bytes,
        timeout: Option<Duration>,
        now: Duration,
    ) -> bool {
        let deadline =
            timeout.map(|it| now.saturating_add(it).as_millis() / BACKOFF_MIN.as_millis());
        let mut all = self.with_room();
        let refused = all.entry(hash((request, deadline))).or_default();
        let is_retry = (BACKOFF_MIN..BACKOFF_MAX).contains(&now.saturating_sub(refused.at));
        let count = if is_retry { refused.count + 1 } else { 1 };
        *refused = Refused { count: count % (PROMPT_REFUSALS + 1), at: now };
        count > PROMPT_REFUSALS
    }

    fn with_room(&self) -> MutexGuard<'_, HashMap<u64, Refused>> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if all.len() >= REFUSALS_MAX {
            all.clear();
        }
        all
    }
}

fn hash(key: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    key.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first of 100 equal requests that counts as one call. All times are in milliseconds.
    fn first_returning(interval: u64, timeout: impl Fn(u64) -> Option<u64>) -> Option<u64> {
        let (refusals, ms) = (Refusals::default(), Duration::from_millis);
        (1..=100).find(|number| {
            let now = number * interval;
            refusals.is_one_call(&Bytes::new(), timeout(now).map(ms), ms(now))
        })
    }

    #[test]
    fn the_retries_of_one_call_are_recognized() {
        assert_eq!(first_returning(26, |_| None), Some(4));
        assert_eq!(first_returning(26, |now| Some(5000 - now)), Some(4));
    }

    #[test]
    fn equal_calls_are_not_taken_for_one() {
        for interval in [1, 5, 26, 100, 2000] {
            assert_eq!(first_returning(interval, |_| Some(5000)), None, "{interval}");
        }
        for interval in [1, 19, 2000] {
            assert_eq!(first_returning(interval, |_| None), None, "{interval}");
        }
    }
}
