//! Sizes, times and words as texts for people have them.

use std::fmt;
use std::time::Duration;

/// A word as it can be typed into a shell: brackets, for instance, mean something there.
pub(super) fn shell_word(word: &str) -> String {
    match word.chars().all(|c| c.is_ascii_alphanumeric() || ".:-_".contains(c)) {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', r"'\''")),
    }
}

/// A number of bytes, in the largest unit that it fills.
pub(super) struct ByteSize(pub(super) u64);

impl fmt::Display for ByteSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const UNITS: [(u64, &str); 3] = [(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")];
        let Some((unit, name)) = UNITS.into_iter().find(|(unit, _)| self.0 >= *unit) else {
            return write!(f, "{} bytes", self.0);
        };
        let tenths = self.0.saturating_mul(10) / unit;
        match tenths < 100 && !tenths.is_multiple_of(10) {
            true => write!(f, "{}.{} {name}", tenths / 10, tenths % 10),
            false => write!(f, "{} {name}", tenths / 10),
        }
    }
}

/// A time in whole seconds, minutes or hours.
pub(super) struct RoundedTime(pub(super) Duration);

impl fmt::Display for RoundedTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (count, unit) = match self.0.as_secs() {
            seconds @ 0..60 => (seconds, "second"),
            seconds @ 60..3600 => (seconds / 60, "minute"),
            seconds => (seconds / 3600, "hour"),
        };
        write!(f, "{count} {unit}{}", if count == 1 { "" } else { "s" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_given_in_the_largest_unit_that_they_fill() {
        let texts = [0, 1023, 1024, 1536, 64 << 20, (64 << 20) + 1, 3 << 29, 20 << 30];
        let texts = texts.map(|bytes| ByteSize(bytes).to_string());
        let expected =
            ["0 bytes", "1023 bytes", "1 KiB", "1.5 KiB", "64 MiB", "64 MiB", "1.5 GiB", "20 GiB"];
        assert_eq!(texts, expected);
    }

    #[test]
    fn times_are_given_in_whole_units() {
        let texts = [0, 1, 59, 60, 3599, 3600, 86_399];
        let texts = texts.map(|seconds| RoundedTime(Duration::from_secs(seconds)).to_string());
        let expected =
            ["0 seconds", "1 second", "59 seconds", "1 minute", "59 minutes", "1 hour", "23 hours"];
        assert_eq!(texts, expected);
    }
}
