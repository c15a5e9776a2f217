//! Parses a time that a person has typed, or copied from `date` or `journalctl`.

use jiff::civil::{Date, Time};
use jiff::tz::{Offset, TimeZone};
use jiff::{SignedDuration, Span, SpanRelativeTo, Timestamp, ZonedDateTime};

const INVALID: &str = "this is not a time; write it like `2026-12-27 14:05`, \
                       `2026-12-27T14:05:00Z`, `14:05` or `10m ago`";

const UNKNOWN_ZONE: &str = "the variable TZ names no time zone in /usr/share/zoneinfo; write it \
                            like Europe/Berlin, or add an offset such as +01:00 to the time";

const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];
const WEEKDAYS: [&str; 7] =
    ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];

/// Zones whose abbreviations have one meaning, unlike IST, CST or BST. Containers often lack the
/// database of zones, so these are POSIX rules.
const COMMON_ZONES: [&str; 10] = [
    "WET0WEST,M3.5.0/1,M10.5.0",
    "CET-1CEST,M3.5.0,M10.5.0/3",
    "EET-2EEST,M3.5.0/3,M10.5.0/4",
    "EST5EDT,M3.2.0,M11.1.0",
    "MST7MDT,M3.2.0,M11.1.0",
    "PST8PDT,M3.2.0,M11.1.0",
    "MSK-3",
    "HKT-8",
    "JST-9",
    "KST-9",
];

/// The argument of `--time`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TimePoint {
    /// An archive is always a few seconds behind the clock, so this means its latest state.
    Now,
    /// Milliseconds since the Unix epoch.
    At(u64),
}

pub(crate) fn parse_point(text: &str) -> Result<TimePoint, String> {
    if is_now(text) { Ok(TimePoint::Now) } else { parse(text).map(TimePoint::At) }
}

/// Returns milliseconds since the Unix epoch.
pub(crate) fn parse(text: &str) -> Result<u64, String> {
    let now = Timestamp::now();
    let time = parse_at(text, &now.to_zoned_datetime(TimeZone::system()))?;
    let is_named = std::env::var_os("TZ").is_some_and(|it| it != "UTC" && it != "Etc/UTC");
    if is_named && TimeZone::try_system().is_err() {
        // An unknown zone does no harm if the time is the same in another one.
        let other = TimeZone::fixed(Offset::constant(1));
        if parse_at(text, &now.to_zoned_datetime(other)) != Ok(time) {
            return Err(UNKNOWN_ZONE.to_owned());
        }
    }
    u64::try_from(time.as_millisecond()).map_err(|_| "the time is before 1970".to_owned())
}

fn is_now(text: &str) -> bool {
    text.trim().eq_ignore_ascii_case("now")
}

fn parse_at(text: &str, now: &ZonedDateTime) -> Result<Timestamp, &'static str> {
    let text = Vec::from_iter(text.split_whitespace()).join(" ");
    if is_now(&text) {
        return Ok(now.timestamp());
    }
    // The second form is that of `journalctl`.
    if text.ends_with("ago") && !text.contains('/') || text.starts_with('-') {
        let one = text.strip_prefix("an ").or(text.strip_prefix("a ")).map(|it| format!("1 {it}"));
        let span = one.unwrap_or(text).parse::<Span>().map_err(|_| INVALID)?;
        let duration: SignedDuration =
            span.to_duration(SpanRelativeTo::days_are_24_hours()).map_err(|_| INVALID)?;
        return now.timestamp().checked_add(duration).map_err(|_| INVALID);
    }
    if let Some(seconds) = text.strip_prefix('@') {
        return seconds.parse().ok().and_then(|it| Timestamp::from_second(it).ok()).ok_or(INVALID);
    }
    let fields = Fields::parse(&text).ok_or(INVALID)?;
    match (fields.offset, fields.zone) {
        (Some(offset), None) => fields.resolve(&TimeZone::fixed(offset), None, now),
        // Go prints both an offset and an abbreviation.
        (Some(offset), Some(name)) => {
            let time = fields.resolve(&TimeZone::fixed(offset), None, now)?;
            fields.resolve_in(name, now).ok().filter(|it| *it == time).ok_or(INVALID)
        }
        (None, Some(name)) => fields.resolve_in(name, now),
        (None, None) => fields.resolve(now.time_zone(), None, now),
    }
}

/// The parts of a time, which may come in any order.
#[derive(Default)]
struct Fields<'a> {
    date: Option<Date>,
    days_ago: Option<i8>,
    year: Option<i16>,
    month: Option<i8>,
    day: Option<i8>,
    weekday: Option<i8>,
    clock: Option<&'a str>,
    is_afternoon: Option<bool>,
    offset: Option<Offset>,
    zone: Option<&'a str>,
}

/// Fails if the field was given before.
fn set<T>(field: &mut Option<T>, value: T) -> Option<()> {
    field.replace(value).is_none().then_some(())
}

/// The position of a name that the word abbreviates, from 1.
fn position(names: &[&str], word: &str) -> Option<i8> {
    (1..).zip(names).find(|(_, name)| word.len() >= 3 && name.starts_with(word)).map(|it| it.0)
}

/// Unlike in POSIX's variable `TZ`, a plus sign means east.
fn parse_offset(text: &str) -> Option<Offset> {
    let (sign, digits) = text.split_at_checked(1).filter(|(sign, _)| matches!(*sign, "+" | "-"))?;
    let padding = if digits.split(':').next()?.len() == 1 { "0" } else { "" };
    let midnight: Timestamp = format!("1970-01-01T00:00{sign}{padding}{digits}").parse().ok()?;
    // This refuses most periods, such as `14:05-14:10`.
    let is_in_use =
        |seconds: &i32| (-12 * 3600..=14 * 3600).contains(seconds) && seconds % 900 == 0;
    Offset::from_seconds(i32::try_from(-midnight.as_second()).ok().filter(is_in_use)?).ok()
}

impl<'a> Fields<'a> {
    fn parse(text: &'a str) -> Option<Fields<'a>> {
        let mut fields = Fields::default();
        text.split(' ').try_for_each(|word| fields.add(word.trim_end_matches(',')))?;
        Some(fields)
    }

    fn add(&mut self, word: &'a str) -> Option<()> {
        let lower = word.to_ascii_lowercase();
        let utc_offset = lower.strip_prefix("utc").or(lower.strip_prefix("gmt"));
        if word.starts_with(|it: char| it.is_ascii_digit()) {
            return self.add_digits(word);
        } else if let Some(offset) = parse_offset(utc_offset.unwrap_or(word)) {
            return set(&mut self.offset, offset);
        } else if let Some(month) = position(&MONTHS, &lower) {
            return set(&mut self.month, month);
        } else if let Some(weekday) = position(&WEEKDAYS, &lower) {
            return set(&mut self.weekday, weekday);
        }
        match lower.as_str() {
            "" | "at" => Some(()),
            "today" => set(&mut self.days_ago, 0),
            "yesterday" => set(&mut self.days_ago, 1),
            "noon" => set(&mut self.clock, "12:00"),
            "am" | "pm" => set(&mut self.is_afternoon, lower == "pm"),
            _ if word.contains('/') || word.chars().all(|it| it.is_ascii_alphabetic()) => {
                set(&mut self.zone, word)
            }
            _ => None,
        }
    }

    /// Adds a word that starts with a date, a time of day, or a number.
    fn add_digits(&mut self, word: &'a str) -> Option<()> {
        let date_length = match word.as_bytes() {
            [_, _, _, _, b'-' | b'/', ..] if !word.get(..4)?.contains(':') => Some(10),
            bytes => bytes.get(..8).filter(|it| it.iter().all(u8::is_ascii_digit)).map(<[u8]>::len),
        };
        if let Some(length) = date_length {
            let (date, rest) = word.split_at_checked(length)?;
            set(&mut self.date, date.replace('/', "-").parse().ok()?)?;
            return self.add(rest.strip_prefix(['T', 't']).unwrap_or(rest));
        }
        let end = word.find(|it: char| !it.is_ascii_digit() && !":.,".contains(it));
        let (digits, rest) = word.split_at(end.unwrap_or(word.len()));
        let has_half_day = ["am", "pm"].iter().any(|it| rest.eq_ignore_ascii_case(it));
        match digits.len() {
            _ if digits.contains(':') || has_half_day => set(&mut self.clock, digits)?,
            1 | 2 if rest.is_empty() => set(&mut self.day, digits.parse().ok()?)?,
            4 if rest.is_empty() => set(&mut self.year, digits.parse().ok()?)?,
            _ => return None,
        }
        self.add(rest)
    }

    fn time(&self) -> Option<Time> {
        let Some(clock) = self.clock else {
            // `yesterday` alone could also mean 24 hours ago.
            return (self.is_afternoon.is_none() && self.days_ago.is_none()).then_some(Time::MIN);
        };
        let (hour, rest) = clock.split_once(':').unwrap_or((clock, "00"));
        let hour = match (hour.parse::<u8>().ok()?, self.is_afternoon) {
            (hour, None) => hour,
            (hour @ 1..=12, Some(is_afternoon)) => hour % 12 + 12 * u8::from(is_afternoon),
            _ => return None,
        };
        format!("{hour:02}:{rest}").parse().ok()
    }

    /// Without a day or a year, it is the latest date on which the time has passed.
    fn date(&self, time: Time, now: jiff::civil::DateTime) -> Option<Date> {
        let has_passed = |date: &Date| date.to_datetime(time) <= now;
        let (today, yesterday) = (now.date(), now.date().yesterday().ok()?);
        let date = match (self.date, self.days_ago, self.year, self.month, self.day) {
            (Some(date), None, None, None, None) => date,
            (None, Some(days), None, None, None) => {
                if days == 0 {
                    today
                } else {
                    yesterday
                }
            }
            (None, None, Some(year), Some(month), Some(day)) => Date::new(year, month, day).ok()?,
            (None, None, None, Some(month), Some(day)) => {
                let years = [today.year(), today.year() - 1].into_iter();
                years.filter_map(|year| Date::new(year, month, day).ok()).find(has_passed)?
            }
            (None, None, None, None, None) if self.clock.is_some() && self.weekday.is_none() => {
                Some(today).filter(has_passed).unwrap_or(yesterday)
            }
            _ => return None,
        };
        self.weekday.is_none_or(|it| it == date.weekday().to_monday_one_offset()).then_some(date)
    }

    /// Resolves the time in the zone with this name or abbreviation.
    fn resolve_in(&self, name: &str, now: &ZonedDateTime) -> Result<Timestamp, &'static str> {
        if ["Z", "UTC", "GMT"].iter().any(|it| name.eq_ignore_ascii_case(it)) {
            return self.resolve(&TimeZone::UTC, None, now);
        }
        if name.contains('/') {
            let zone = TimeZone::get(name).map_err(|_| "the time zone is unknown")?;
            return self.resolve(&zone, None, now);
        }
        let mut others = COMMON_ZONES.iter().filter_map(|rule| TimeZone::posix(rule).ok());
        let local = self.resolve(now.time_zone(), Some(name), now);
        local.or_else(|error| {
            others.find_map(|it| self.resolve(&it, Some(name), now).ok()).ok_or(error)
        })
    }

    /// The abbreviation must be the one that the zone has at that time.
    fn resolve(
        &self,
        zone: &TimeZone,
        abbreviation: Option<&str>,
        now: &ZonedDateTime,
    ) -> Result<Timestamp, &'static str> {
        let time = self.time().ok_or(INVALID)?;
        let date = self.date(time, zone.to_datetime(now.timestamp())).ok_or(INVALID)?;
        let civil = zone.to_ambiguous_timestamp(date.to_datetime(time));
        let Some(abbreviation) = abbreviation else {
            let changed = "the clocks were changed at that time; add the offset, such as +01:00";
            return civil.unambiguous().map_err(|_| changed);
        };
        let is_meant = |time: &Timestamp| {
            zone.to_offset_info(*time).abbreviation().eq_ignore_ascii_case(abbreviation)
        };
        [civil.earlier(), civil.later()].into_iter().flatten().find(is_meant).ok_or(
            "that time zone is unknown, ambiguous or not in effect on that day; write UTC, an \
             offset, or a name such as Europe/Berlin",
        )
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn parsed(text: &str) -> Result<String, &'static str> {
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
            ("an hour ago", "2026-12-27T11:00:00Z"),
            ("-5m", "2026-12-27T11:55:00Z"),
            ("20261227T14:05:00Z", "2026-12-27T14:05:00Z"),
            ("2026/12/26 noon", "2026-12-26T11:00:00Z"),
            ("9:00-05:00", "2026-12-26T14:00:00Z"),
            ("Now", "2026-12-27T12:00:00Z"),
            ("23:50", "2026-12-26T22:50:00Z"),
            ("today 23:50", "2026-12-27T22:50:00Z"),
            ("11:00 GMT", "2026-12-27T11:00:00Z"),
            ("11:00 UTC+2", "2026-12-27T09:00:00Z"),
            ("11:00 gmt-05:30", "2026-12-26T16:30:00Z"),
            ("3:58am", "2026-12-27T02:58:00Z"),
            ("12:05 AM", "2026-12-26T23:05:00Z"),
            ("yesterday at 3pm", "2026-12-26T14:00:00Z"),
            ("2026-12-27 2:05 PM", "2026-12-27T13:05:00Z"),
            ("2026-12-26 14:05 EST", "2026-12-26T19:05:00Z"),
        ] {
            assert_eq!(parsed(text).as_deref().map_err(|it| *it), Ok(expected), "{text}");
        }
    }

    #[test]
    fn the_output_of_date_and_journalctl_is_read() {
        for text in [
            "Sat Dec 26 14:05:09 CET 2026",
            "Sat Dec 26 02:05:09 PM CET 2026",
            "Sat 26 Dec 2026 02:05:09 PM CET",
            "Sat 26 Dec 13:05:09 GMT 2026",
            "Sat Dec 26 16:05:09 +03 2026",
            "Sat, 26 Dec 2026 14:05:09 +0100",
            "2026-12-26T14:05:09,000000000+01:00",
            "Dec 26 14:05:09",
            "Dec 26 14:05:09.000000",
            "Sat 2026-12-26 14:05:09 CET",
            "2026-12-26 13:05:09 +0000 UTC",
            "December 26, 2026 14:05:09",
        ] {
            assert_eq!(
                parsed(text).as_deref().map_err(|it| *it),
                Ok("2026-12-26T13:05:09Z"),
                "{text}"
            );
        }
        assert_eq!(
            parsed("Dec 31 23:00:00").as_deref().map_err(|it| *it),
            Ok("2025-12-31T22:00:00Z")
        );
    }

    proptest! {
        #[test]
        fn nothing_panics(text in "([0-9]{1,5}|[-+:., T@/]|Dec|Sat|UTC|pm|ago|\\PC){0,12}") {
            let _ = parsed(&text);
        }
    }

    #[test]
    fn an_unclear_time_is_refused() {
        let unclear =
            ["", "10m", "1405", "ago", "14:05+x", "14:05 IST", "12/27/2026", "2026-02-30"];
        for text in unclear.into_iter().chain([
            "2026-10-25 02:30",
            "13:05 PM",
            "2026-07-01 9:00 PST",
            "Mon Dec 26 14:05",
            "Sat 14:05",
            "9:00 10:00",
            "Dec 9:00",
            "yesterday",
            "14:05-14:10",
            "9:00 +01 CEST",
        ]) {
            assert!(parsed(text).is_err(), "{text}: {:?}", parsed(text));
        }
    }
}
