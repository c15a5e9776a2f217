//! Reads times as people type them, and prints them with their zone.

mod parse;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use kvstore::wire::feed::Moment;
use serde_json::{Value, json};

pub(crate) use self::parse::{TimePoint, parse, parse_point};

fn timestamp(time_ms: u64) -> Timestamp {
    Timestamp::from_millisecond(time_ms.cast_signed()).unwrap_or(Timestamp::MAX)
}

/// `2026-12-27 14:05:00.000 CET`, in the local time zone. [`parse()`] accepts it.
pub(crate) fn local(time_ms: u64) -> String {
    let time = timestamp(time_ms).to_zoned_datetime(TimeZone::system());
    time.strftime("%Y-%m-%d %H:%M:%S%.3f %Z").to_string()
}

/// `2026-12-27T13:05:00.000Z`.
pub(crate) fn utc(time_ms: u64) -> String {
    format!("{:.3}", timestamp(time_ms))
}

/// `revision 7 (2026-12-27 14:05:00.000 CET)`.
pub(crate) fn describe(moment: Moment) -> String {
    format!("revision {}", revision_and_time(moment))
}

pub(crate) fn revision_and_time(moment: Moment) -> String {
    format!("{} ({})", moment.revision, local(moment.time_ms))
}

pub(crate) fn moment_json(moment: Moment) -> Value {
    json!({ "revision": moment.revision.0, "time": utc(moment.time_ms) })
}
