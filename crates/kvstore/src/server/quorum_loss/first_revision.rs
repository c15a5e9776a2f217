//! Chooses the first revision of a restored or recovered cluster. It must exceed every revision of
//! the clusters that it replaces, because revisions serve as fencing tokens. A backup knows nothing
//! about later writes or other restores, so the system clock provides the order.
//!
//! An implausible clock is an error. Any automatic fallback could start below an earlier restore,
//! or above a later one.

use std::ops::RangeInclusive;
use std::time::{SystemTime, UNIX_EPOCH};

use raft::node::Term;

use crate::clock;
use crate::server::etcd_cluster_id;

/// The highest first revision. It leaves 2^52 writes before a revision reaches 2^53, above which
/// many JSON parsers lose precision. As a time in microseconds, it is in the year 2112.
const FIRST_REVISION_MAX: u64 = 1 << 52;

/// A cluster that has grown to [`FIRST_REVISION_MAX`] can still be restored, with this gap at most.
const LATE_GAP_MAX: u64 = 1 << 40;

/// Lua's JSON encoder keeps 14 digits, so its clients round revisions from this one on.
const LONG_REVISION_MIN: u64 = 100_000_000_000_000;

/// The clock's revision counts steps of 10 microseconds since the start of 2025. It has at most 14
/// digits until 2056.
const EPOCH_US: u64 = 1_735_689_600_000_000;
const STEP_US: u64 = 10;

/// A clock before 2025 was never set.
const PLAUSIBLE_CLOCK_US: RangeInclusive<u64> = EPOCH_US..=FIRST_REVISION_MAX;

/// How a new cluster chooses its first revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FirstRevision {
    /// By the clock, and optionally at least this revision.
    Clock(Option<u64>),
    /// The saved revision plus this number, as in etcd. Lost revisions may be used again.
    Bump(u64),
}

impl FirstRevision {
    /// Returns how far the first revision is above `saved`.
    pub(in crate::server) fn gap(self, saved: u64) -> Result<u64, FirstRevisionError> {
        let first = match self {
            FirstRevision::Clock(minimum) => first_revision(saved, minimum, clock::now())?,
            // etcd's API has no revision 0.
            FirstRevision::Bump(0) => saved.max(1),
            FirstRevision::Bump(bump) => check_range(saved, saved.saturating_add(bump))?,
        };
        Ok(first - saved)
    }
}

/// A term above all that the cluster may have had before it lost its history: the seconds since
/// 2025. Clients such as Patroni reject a member whose term is lower than one that they have seen
/// under the same cluster ID.
pub(in crate::server) fn clock_term() -> Term {
    let clock_us = u64::try_from(clock::unix_time().as_micros()).ok();
    let clock_us = clock_us.filter(|clock_us| PLAUSIBLE_CLOCK_US.contains(clock_us));
    Term(clock_us.map_or(0, |clock_us| (clock_us - EPOCH_US) / 1_000_000))
}

/// The lowest term of a restored cluster with this name. Only a cluster that has taken over from
/// etcd keeps its ID in etcd's API.
#[must_use]
pub fn first_term(cluster: &str) -> Term {
    etcd_cluster_id(cluster).map_or(Term(0), |_| clock_term())
}

/// Returns the warning for a cluster whose revisions some clients cannot represent.
#[must_use]
pub fn long_revision_warning(revision: u64) -> Option<String> {
    (revision >= LONG_REVISION_MIN).then(|| {
        format!(
            "revision {revision} has more than 14 digits, so Lua clients such as APISIX round it \
             and can miss events. To keep fencing tokens rising, restore a backup that has shorter \
             revisions with --min-revision {revision}; see `kvctl help backup`"
        )
    })
}

/// The reason why no safe first revision exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FirstRevisionError {
    /// The clock cannot be right.
    #[error("cannot choose the first revision: the system clock is not between 2025 and 2112")]
    ImplausibleClock,
    /// This clock is slow, or an earlier restore started ahead of the clock.
    #[error(
        "cannot choose the first revision: the system clock, which corresponds to revision \
         {clock}, is behind the saved revision {saved}"
    )]
    ClockBehind {
        /// The revision that corresponds to the current time.
        clock: u64,
        /// The revision of the saved state.
        saved: u64,
    },
    /// The minimum that the operator specified is not usable.
    #[error("--min-revision must be above the saved revision {saved} and at most {max}")]
    MinimumOutOfRange {
        /// The revision of the saved state.
        saved: u64,
        /// The highest accepted value.
        max: u64,
    },
}

/// Returns the first revision of a new cluster whose state is at the revision `saved`.
///
/// The result is never ahead of the clock unless `minimum` requires it. If it were, the next
/// restore of an older backup could start below it.
///
/// # Errors
/// `minimum` is out of range, or there is no `minimum` and the clock is not usable.
fn first_revision(
    saved: u64,
    minimum: Option<u64>,
    now: SystemTime,
) -> Result<u64, FirstRevisionError> {
    let clock_us = now.duration_since(UNIX_EPOCH).ok();
    let clock_us = clock_us.and_then(|time| u64::try_from(time.as_micros()).ok());
    let clock_us = clock_us.filter(|clock_us| PLAUSIBLE_CLOCK_US.contains(clock_us));
    // Earlier releases started at the microseconds since 1970. Their clusters stay on that scale.
    let is_long = saved.max(minimum.unwrap_or(0)) >= LONG_REVISION_MIN;
    let clock = clock_us.map(|us| match (us - EPOCH_US) / STEP_US {
        steps @ ..LONG_REVISION_MIN if !is_long => steps,
        _ => us,
    });
    match (minimum, clock) {
        (Some(minimum), clock) => Ok(check_range(saved, minimum)?.max(clock.unwrap_or(0))),
        (None, Some(clock)) if clock > saved => Ok(clock),
        (None, Some(clock)) => Err(FirstRevisionError::ClockBehind { clock, saved }),
        (None, None) => Err(FirstRevisionError::ImplausibleClock),
    }
}

fn check_range(saved: u64, first: u64) -> Result<u64, FirstRevisionError> {
    let max = FIRST_REVISION_MAX.max(saved.saturating_add(LATE_GAP_MAX));
    match saved < first && first <= max {
        true => Ok(first),
        false => Err(FirstRevisionError::MinimumOutOfRange { saved, max }),
    }
}

#[cfg(test)]
mod tests {
    use super::FirstRevisionError::{ClockBehind, ImplausibleClock, MinimumOutOfRange};
    use super::*;
    use std::time::Duration;

    const NOW: u64 = 1_800_000_000_000_000;
    const STEPS_NOW: u64 = 6_431_040_000_000;

    fn at(clock_us: u64) -> SystemTime {
        UNIX_EPOCH + Duration::from_micros(clock_us)
    }

    #[test]
    fn the_first_revision_is_the_clock_whichever_backup_is_restored() {
        for saved in [0, 19, 1_916_357_780, STEPS_NOW - 1] {
            assert_eq!(first_revision(saved, None, at(NOW)), Ok(STEPS_NOW));
        }
    }

    #[test]
    fn long_revisions_keep_rising() {
        assert_eq!(first_revision(19, Some(LONG_REVISION_MIN), at(NOW)), Ok(NOW));
        let late = EPOCH_US + LONG_REVISION_MIN * STEP_US;
        assert_eq!(first_revision(19, None, at(late - 1)), Ok(LONG_REVISION_MIN - 1));
        assert_eq!(first_revision(19, None, at(late)), Ok(late));
        for saved in [LONG_REVISION_MIN, NOW - 1] {
            assert_eq!(first_revision(saved, None, at(NOW)), Ok(NOW));
        }
    }

    #[test]
    fn an_unusable_clock_requires_a_minimum() {
        let behind = ClockBehind { clock: NOW, saved: NOW };
        let clocks = [
            (at(NOW), behind),
            (at(0), ImplausibleClock),
            (UNIX_EPOCH - Duration::from_secs(1), ImplausibleClock),
            (at(FIRST_REVISION_MAX + 1), ImplausibleClock),
            (at(u64::MAX) + Duration::from_secs(1), ImplausibleClock),
        ];
        for (now, error) in clocks {
            assert_eq!(first_revision(NOW, None, now), Err(error));
            assert_eq!(first_revision(NOW, Some(NOW + 7), now), Ok(NOW + 7));
        }
    }

    #[test]
    fn a_minimum_never_lowers_the_revision_and_leaves_room_below_2_to_the_53() {
        assert_eq!(first_revision(19, Some(20), at(NOW)), Ok(STEPS_NOW));
        let max = FIRST_REVISION_MAX;
        for minimum in [0, 19, max + 1, u64::MAX] {
            let error = MinimumOutOfRange { saved: 19, max };
            assert_eq!(first_revision(19, Some(minimum), at(NOW)), Err(error));
        }
        assert_eq!(first_revision(19, Some(max), at(NOW)), Ok(max));
        assert_eq!(first_revision(max + 5, Some(max + 1000), at(NOW)), Ok(max + 1000));
    }
}
