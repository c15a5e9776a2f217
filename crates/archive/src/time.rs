//! Formats the times of an archive, which are in milliseconds since the Unix epoch.

use jiff::Timestamp;
use jiff::tz::TimeZone;
use kvstore::wire::feed::Moment;

fn timestamp(time_ms: u64) -> Timestamp {
    Timestamp::from_millisecond(time_ms.cast_signed()).unwrap_or(Timestamp::MAX)
}

/// `2026-12-27 14:05:00.000 CET`, in the local time zone.
#[must_use]
pub fn local(time_ms: u64) -> String {
    let time = timestamp(time_ms).to_zoned_datetime(TimeZone::system());
    time.strftime("%Y-%m-%d %H:%M:%S%.3f %Z").to_string()
}

/// `2026-12-27T13:05:00.000Z`.
#[must_use]
pub fn utc(time_ms: u64) -> String {
    format!("{:.3}", timestamp(time_ms))
}

/// `revision 7 (2026-12-27 14:05:00.000 CET)`.
#[must_use]
pub fn describe(moment: Moment) -> String {
    format!("revision {}", revision_and_time(moment))
}

/// `7 (2026-12-27 14:05:00.000 CET)`.
#[must_use]
pub fn revision_and_time(moment: Moment) -> String {
    format!("{} ({})", moment.revision, local(moment.time_ms))
}

/// The time on this machine's clock.
pub(crate) fn now_ms() -> u64 {
    kvstore::clock::unix_time().as_millis() as u64
}
