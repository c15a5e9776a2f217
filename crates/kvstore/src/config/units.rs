//! Sizes and durations as people write them: `64MiB`, `50ms`, `500ms..1s`.

use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

/// Bytes in a kibibyte.
pub(super) const KIBIBYTE: u64 = 1024;
/// Bytes in a mebibyte.
pub(super) const MEBIBYTE: u64 = 1024 * KIBIBYTE;
/// Bytes in a gibibyte.
pub(super) const GIBIBYTE: u64 = 1024 * MEBIBYTE;

const SIZE_UNITS: [(&str, u64); 4] =
    [("GiB", GIBIBYTE), ("MiB", MEBIBYTE), ("KiB", KIBIBYTE), ("B", 1)];
const DURATION_UNITS_MS: [(&str, u64); 4] =
    [("ms", 1), ("s", 1000), ("m", 60 * 1000), ("h", 60 * 60 * 1000)];

/// How sizes are to be written.
pub(super) const SIZE_REMEDY: &str =
    "use an integer with the unit B, KiB, MiB or GiB, such as \"64MiB\"";
/// How durations are to be written.
pub(super) const DURATION_REMEDY: &str =
    "use an integer with the unit ms, s, m or h, such as \"50ms\"";
/// How ranges of durations are to be written.
pub(super) const RANGE_REMEDY: &str = "use a range MIN..MAX, such as \"500ms..1s\"";

/// The bytes that `text` stands for.
pub fn size(text: &str) -> Option<u64> {
    quantity(text, &SIZE_UNITS)
}

/// The duration that `text` stands for.
pub(super) fn duration(text: &str) -> Option<Duration> {
    quantity(text, &DURATION_UNITS_MS).map(Duration::from_millis)
}

/// The same, with days too.
pub(super) fn age(text: &str) -> Option<Duration> {
    duration(text).or_else(|| quantity(text, &[("d", 24 * 60 * 60)]).map(Duration::from_secs))
}

/// Reads how long a call may take, as options and variables say it.
///
/// # Errors
/// The text is something else, or no time at all.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let unit = text.trim().trim_start_matches(|it: char| it.is_ascii_digit());
    match duration(text) {
        Some(Duration::ZERO) => Err("a duration must be greater than zero".to_owned()),
        Some(time) if time.as_millis() <= u128::from(u32::MAX) => Ok(time),
        Some(_) => Err("the duration is too long (limit 49 days)".to_owned()),
        None if unit.is_empty() => Err("a duration needs a unit: 500ms, 5s, 2m".to_owned()),
        None if DURATION_UNITS_MS.iter().any(|(name, _)| *name == unit.trim()) => {
            Err("use an integer and a unit, such as 500ms, 5s or 2m".to_owned())
        }
        None => Err(format!("unknown time unit `{unit}`; use ms, s, m or h")),
    }
}

/// Reads a TTL such as `30s`, `1h30m` or `7d`. A bare number is seconds, as in etcd and redis.
///
/// # Errors
/// The text is something else, or not from one second to 136 years.
pub fn parse_ttl(text: &str) -> Result<Duration, String> {
    let text = text.trim();
    let part_seconds = |part: &str| {
        let units = [('s', 1), ('m', 60), ('h', 3600), ('d', 86_400)].into_iter();
        let mut found = units.filter_map(|(unit, factor)| Some((part.strip_suffix(unit)?, factor)));
        let (number, factor) = found.next()?;
        number.trim().parse::<u32>().ok()?.checked_mul(factor)
    };
    let mut parts = text.split_inclusive(char::is_alphabetic);
    let sum = parts.try_fold(0u32, |sum, part| sum.checked_add(part_seconds(part)?));
    match sum.or(text.parse().ok()) {
        Some(seconds @ 1..) => Ok(Duration::from_secs(seconds.into())),
        _ => Err("expected whole seconds from 1s to 136 years, such as 30s, 5m, 20h or 7d".into()),
    }
}

/// The range of durations that `text` stands for.
pub(super) fn duration_range(text: &str) -> Option<RangeInclusive<Duration>> {
    let (shortest, longest) = text.split_once("..")?;
    Some(duration(shortest)?..=duration(longest)?)
}

/// A whole number, and directly or after a space one of the units.
fn quantity(text: &str, units: &[(&str, u64)]) -> Option<u64> {
    let text = text.trim();
    let digits = text.find(|character: char| !character.is_ascii_digit())?;
    let (number, unit) = text.split_at(digits);
    let (_, factor) = units.iter().find(|(name, _)| *name == unit.trim_start())?;
    number.parse::<u64>().ok()?.checked_mul(*factor)
}

/// A size in the largest unit that leaves no remainder.
pub(super) struct Size(pub(super) u64);

impl fmt::Display for Size {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fits = |(_, factor): &&(&str, u64)| self.0 >= *factor && self.0.is_multiple_of(*factor);
        match SIZE_UNITS.iter().find(fits) {
            Some((unit, factor)) => write!(formatter, "{}{unit}", self.0 / factor),
            None => write!(formatter, "{}B", self.0),
        }
    }
}

/// Formats a size for a message, rounded down: `512 bytes`, `64 MiB`, `1.5 GiB`.
#[must_use]
pub fn format_size(bytes: u64) -> String {
    match SIZE_UNITS.iter().find(|(_, unit)| *unit > 1 && bytes >= *unit) {
        Some((name, unit)) if bytes.is_multiple_of(*unit) => format!("{} {name}", bytes / unit),
        Some((name, unit)) => format!("{}.{} {name}", bytes / unit, bytes % unit * 10 / unit),
        None => format!("{bytes} bytes"),
    }
}

/// Formats a size for a table in the style of `df -h`, rounded down: `512K`, `1.5G`, `120G`.
#[must_use]
pub fn format_short_size(bytes: u64) -> String {
    let units = [(50, 'P'), (40, 'T'), (30, 'G'), (20, 'M'), (10, 'K')];
    let Some((shift, unit)) = units.into_iter().find(|(shift, _)| bytes >> shift > 0) else {
        return format!("{bytes}B");
    };
    match bytes >> shift {
        whole @ ..10 => format!("{whole}.{}{unit}", ((bytes * 10) >> shift) % 10),
        whole => format!("{whole}{unit}"),
    }
}

/// A duration in the largest unit that leaves no remainder.
pub(super) struct Time(pub(super) Duration);

impl fmt::Display for Time {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = u64::try_from(self.0.as_millis()).unwrap_or(u64::MAX);
        let fits = |(_, factor): &&(&str, u64)| ms >= *factor && ms.is_multiple_of(*factor);
        let (unit, factor) = DURATION_UNITS_MS.iter().rfind(fits).unwrap_or(&("ms", 1));
        write!(formatter, "{}{unit}", ms / factor)
    }
}

/// A duration in the largest unit that leaves no remainder, which may be days.
#[derive(Clone, Copy, Debug)]
pub struct Age(pub Duration);

impl fmt::Display for Age {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.as_secs() / (24 * 60 * 60) {
            days @ 1.. if self.0 == Duration::from_hours(24 * days) => write!(formatter, "{days}d"),
            _ => Time(self.0).fmt(formatter),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{format_short_size, format_size};

    #[test]
    fn a_size_has_the_largest_unit_that_it_fills() {
        let sizes = [0, 1023, 1024, 1536, 64 << 20, u64::MAX].map(format_size);
        let expected = ["0 bytes", "1023 bytes", "1 KiB", "1.5 KiB", "64 MiB", "17179869183.9 GiB"];
        assert_eq!(sizes, expected);
        let sizes = [0, 1024, 3 << 29, (120 << 30) + 1, u64::MAX].map(format_short_size);
        assert_eq!(sizes, ["0B", "1.0K", "1.5G", "120G", "16383P"]);
    }
}
