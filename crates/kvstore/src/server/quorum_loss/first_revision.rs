//! Chooses the first revision of a restored or recovered cluster. It must exceed every revision of
//! the clusters that it replaces, because revisions serve as fencing tokens. A backup knows nothing
//! about later writes or other restores, so the system clock provides the order.

use std::ops::RangeInclusive;
use std::time::{SystemTime, UNIX_EPOCH};

/// The highest first revision. It leaves 2^52 writes before a revision reaches 2^53, above which
/// many JSON parsers lose precision. As a time in microseconds, it is in the year 2112.
const FIRST_REVISION_MAX: u64 = 1 << 52;

/// A cluster that has grown to [`FIRST_REVISION_MAX`] can still be restored, with this gap at most.
const LATE_GAP_MAX: u64 = 1 << 40;

/// A clock before 2020 was never set.
const PLAUSIBLE_CLOCK_US: RangeInclusive<u64> = 1_577_836_800_000_000..=FIRST_REVISION_MAX;

/// The reason why no safe first revision exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FirstRevisionError {
    /// The clock cannot be right.
    #[error("cannot choose the first revision: the system clock is not between 2020 and 2112")]
    ImplausibleClock,
    /// This clock is slow, or an earlier restore started ahead of the clock.
    #[error(
        "cannot choose the first revision: the system clock ({clock_us} microseconds since 1970) \
         is behind the saved revision {saved}"
    )]
    ClockBehind {
        /// The time in microseconds since 1970.
        clock_us: u64,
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
pub(super) fn first_revision(
    saved: u64,
    minimum: Option<u64>,
    now: SystemTime,
) -> Result<u64, FirstRevisionError> {
    let clock_us = now.duration_since(UNIX_EPOCH).ok();
    let clock_us = clock_us.and_then(|time| u64::try_from(time.as_micros()).ok());
    let clock_us = clock_us.filter(|clock_us| PLAUSIBLE_CLOCK_US.contains(clock_us));
    let max = FIRST_REVISION_MAX.max(saved.saturating_add(LATE_GAP_MAX));
    match (minimum, clock_us) {
        (Some(minimum), _) if minimum <= saved || minimum > max => {
            Err(FirstRevisionError::MinimumOutOfRange { saved, max })
        }
        (Some(minimum), clock_us) => Ok(minimum.max(clock_us.unwrap_or(0))),
        (None, Some(clock_us)) if clock_us > saved => Ok(clock_us),
        (None, Some(clock_us)) => Err(FirstRevisionError::ClockBehind { clock_us, saved }),
        (None, None) => Err(FirstRevisionError::ImplausibleClock),
    }
}

#[cfg(test)]
mod tests {
    use super::FirstRevisionError::{ClockBehind, ImplausibleClock, MinimumOutOfRange};
    use super::*;
    use std::time::Duration;

    const NOW: u64 = 1_800_000_000_000_000;

    fn at(clock_us: u64) -> SystemTime {
        UNIX_EPOCH + Duration::from_micros(clock_us)
    }

    #[test]
    fn the_first_revision_is_the_clock_whichever_backup_is_restored() {
        for saved in [0, 19, 1_916_357_780, NOW - 1] {
            assert_eq!(first_revision(saved, None, at(NOW)), Ok(NOW));
        }
    }

    #[test]
    fn an_unusable_clock_requires_a_minimum() {
        let behind = ClockBehind { clock_us: NOW, saved: NOW };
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
        assert_eq!(first_revision(19, Some(20), at(NOW)), Ok(NOW));
        let max = FIRST_REVISION_MAX;
        for minimum in [0, 19, max + 1, u64::MAX] {
            let error = MinimumOutOfRange { saved: 19, max };
            assert_eq!(first_revision(19, Some(minimum), at(NOW)), Err(error));
        }
        assert_eq!(first_revision(19, Some(max), at(NOW)), Ok(max));
        assert_eq!(first_revision(max + 5, Some(max + 1000), at(NOW)), Ok(max + 1000));
    }
}
