//! Reads times as people type them, and prints them with their zone.

use jiff::civil::{Date, DateTime, Time};
use jiff::tz::{Offset, TimeZone};
use jiff::{SignedDuration, Span, SpanRelativeTo, Timestamp, ZonedDateTime};
use kvstore::wire::feed::Moment;
use serde_json::{Value, json};

const FORMS: &str =
    "write it like `2026-12-27 14:05`, `2026-12-27T14:05:00Z`, `14:05` or `10m ago`";

/// Parses the argument of `--time`, and returns milliseconds since the Unix epoch.
pub(crate) fn parse(text: &str) -> Result<u64, String> {
    if std::env::var_os("TZ").is_some() && TimeZone::try_system().is_err() {
        return Err("the variable TZ names no known time zone; write it like Europe/Berlin".into());
    }
    let time = parse_at(text, &Timestamp::now().to_zoned_datetime(TimeZone::system()))?;
    u64::try_from(time.as_millisecond()).map_err(|_| "the time is before 1970".to_owned())
}

fn parse_at(text: &str, now: &ZonedDateTime) -> Result<Timestamp, String> {
    let text = Vec::from_iter(text.split_whitespace()).join(" ");
    let invalid = || format!("this is not a time; {FORMS}");
    if text.ends_with("ago") {
        let span = text.parse::<Span>().map_err(|_| invalid())?;
        let duration: SignedDuration =
            span.to_duration(SpanRelativeTo::days_are_24_hours()).map_err(|_| invalid())?;
        return now.timestamp().checked_add(duration).map_err(|_| invalid());
    }
    if let Some(seconds) = text.strip_prefix('@') {
        return seconds
            .parse()
            .ok()
            .and_then(|it| Timestamp::from_second(it).ok())
            .ok_or_else(invalid);
    }
    let (local, zone) = split_zone(&text);
    let (time_zone, abbreviation) = match zone {
        "" => (now.time_zone().clone(), None),
        "Z" | "z" | "UTC" | "utc" => (TimeZone::UTC, None),
        offset if offset.starts_with(['+', '-']) => (fixed_zone(offset).ok_or_else(invalid)?, None),
        name if name.contains('/') => {
            (TimeZone::get(name).map_err(|_| "the time zone is unknown".to_owned())?, None)
        }
        abbreviation => (now.time_zone().clone(), Some(abbreviation)),
    };
    let civil = civil_time(local, time_zone.to_datetime(now.timestamp()).date());
    let civil = time_zone.to_ambiguous_timestamp(civil.ok_or_else(invalid)?);
    let Some(abbreviation) = abbreviation else {
        return civil.unambiguous().map_err(|_| {
            "the clocks were changed at that time; add the offset, such as +01:00".to_owned()
        });
    };
    let is_meant = |time: &Timestamp| {
        time_zone.to_offset_info(*time).abbreviation().eq_ignore_ascii_case(abbreviation)
    };
    [civil.earlier(), civil.later()].into_iter().flatten().find(is_meant).ok_or_else(|| {
        "that is not the local time zone; write UTC, an offset, or a name such as Europe/Berlin"
            .to_owned()
    })
}

/// A zone is what follows the digits of the time of day.
fn split_zone(text: &str) -> (&str, &str) {
    let is_time = |it: char| it.is_ascii_digit() || ":.".contains(it);
    let rest = text.split_once(':').map_or("", |(_, rest)| rest.trim_start_matches(is_time));
    (text.strip_suffix(rest).unwrap_or(text), rest.trim())
}

fn fixed_zone(offset: &str) -> Option<TimeZone> {
    let midnight: Timestamp = format!("1970-01-01T00:00{offset}").parse().ok()?;
    let offset = Offset::from_seconds(-i32::try_from(midnight.as_second()).ok()?);
    offset.ok().map(TimeZone::fixed)
}

fn civil_time(text: &str, today: Date) -> Option<DateTime> {
    let time = |text: &str| match text.split_once(':')? {
        (hour, _) if hour.len() == 1 => format!("0{text}").parse::<Time>().ok(),
        _ => text.parse().ok(),
    };
    match text.split_once([' ', 'T']) {
        Some(("today", rest)) => Some(today.to_datetime(time(rest)?)),
        Some(("yesterday", rest)) => Some(today.yesterday().ok()?.to_datetime(time(rest)?)),
        Some((date, rest)) => Some(date.parse::<Date>().ok()?.to_datetime(time(rest)?)),
        None if text.contains('-') => Some(text.parse::<Date>().ok()?.into()),
        None => Some(today.to_datetime(time(text)?)),
    }
}

fn timestamp(time_ms: u64) -> Timestamp {
    Timestamp::from_millisecond(time_ms.cast_signed()).unwrap_or(Timestamp::MAX)
}

/// `2026-12-27 14:05:00.000 CET`, in the local time zone. [`parse`] accepts it.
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

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> Result<String, String> {
        let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        let now = "2026-12-27T12:00:00Z".parse::<Timestamp>().unwrap().to_zoned_datetime(zone);
        parse_at(text, &now).map(|time| time.to_string())
    }

    #[test]
    fn times_are_read_as_people_type_them() {
        for (text, expected) in [
            ("2026-12-27 14:05", "2026-12-27T13:05:00Z"),
            (" 2026-07-01  9:05:07.250 ", "2026-07-01T07:05:07.25Z"),
            ("2026-12-27T14:05", "2026-12-27T13:05:00Z"),
            ("2026-12-27T14:05:00Z", "2026-12-27T14:05:00Z"),
            ("2026-12-27 14:05 UTC", "2026-12-27T14:05:00Z"),
            ("2026-12-27 14:05:00.000 CET", "2026-12-27T13:05:00Z"),
            ("2026-12-27 14:05 -05:00", "2026-12-27T19:05:00Z"),
            ("2026-12-27 14:05+0200", "2026-12-27T12:05:00Z"),
            ("2026-10-25 02:30 CEST", "2026-10-25T00:30:00Z"),
            ("2026-10-25 02:30 CET", "2026-10-25T01:30:00Z"),
            ("2026-12-27", "2026-12-26T23:00:00Z"),
            ("2026-10-25 2:30 +01:00", "2026-10-25T01:30:00Z"),
            ("yesterday 02:30 +01", "2026-12-26T01:30:00Z"),
            ("02:40:37Z", "2026-12-27T02:40:37Z"),
            ("@1798372800", "2026-12-27T12:00:00Z"),
            ("9:30", "2026-12-27T08:30:00Z"),
            ("yesterday 23:00", "2026-12-26T22:00:00Z"),
            ("10m ago", "2026-12-27T11:50:00Z"),
            ("1h30m ago", "2026-12-27T10:30:00Z"),
            ("2 days ago", "2026-12-25T12:00:00Z"),
        ] {
            assert_eq!(parsed(text).as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn an_unclear_time_is_refused() {
        let unclear =
            ["", "10m", "1405", "ago", "14:05+x", "14:05 EST", "12/27/2026", "2026-02-30"];
        for text in unclear.into_iter().chain(["2026-10-25 02:30", "2026-12-27 2:05 PM"]) {
            assert!(parsed(text).is_err(), "{text}: {:?}", parsed(text));
        }
    }
}
