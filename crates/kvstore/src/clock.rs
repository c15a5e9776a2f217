//! The wall clock. It can jump, so timeouts, leases and tokens use the monotonic clock instead. It
//! is for timestamps, certificates, JWTs and the first revision after a restore.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// The current time.
#[must_use]
pub fn now() -> SystemTime {
    SystemTime::now()
}

/// The time from the Unix epoch to `time`, or zero if `time` is earlier.
#[must_use]
pub fn since_epoch(time: SystemTime) -> Duration {
    time.duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// The current time since the Unix epoch.
#[must_use]
pub fn unix_time() -> Duration {
    since_epoch(now())
}

/// The current time in seconds since the Unix epoch, as an `i64` like the times in certificates.
#[must_use]
pub fn unix_now() -> i64 {
    i64::try_from(unix_time().as_secs()).unwrap_or(i64::MAX)
}

/// Formats seconds since the Unix epoch as in RFC 3339: `2030-01-31T12:00:00Z`.
#[must_use]
pub fn utc_time(seconds: i64) -> String {
    let time = OffsetDateTime::from_unix_timestamp(seconds).ok();
    time.and_then(|time| time.format(&Rfc3339).ok()).unwrap_or_else(|| format!("@{seconds}"))
}

/// The same for a time since the Unix epoch, with milliseconds.
#[must_use]
pub fn utc_time_with_ms(time: Duration) -> String {
    let seconds = utc_time(time.as_secs().cast_signed());
    format!("{}.{:03}Z", seconds.trim_end_matches('Z'), time.subsec_millis())
}
