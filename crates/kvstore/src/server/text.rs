//! Formats times and shell words for messages.

use std::fmt;
use std::time::Duration;

/// A word as it can be typed into a shell: brackets, for instance, mean something there.
pub(super) fn shell_word(word: &str) -> String {
    match word.chars().all(|c| c.is_ascii_alphanumeric() || ".:-_".contains(c)) {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', r"'\''")),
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
    fn times_are_given_in_whole_units() {
        let texts = [0, 1, 59, 60, 3599, 3600, 86_399];
        let texts = texts.map(|seconds| RoundedTime(Duration::from_secs(seconds)).to_string());
        let expected =
            ["0 seconds", "1 second", "59 seconds", "1 minute", "59 minutes", "1 hour", "23 hours"];
        assert_eq!(texts, expected);
    }
}
