//! Times of the wall clock, as ISO 8601 writes them, and durations.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// `2026-12-25T03:02`, in UTC.
pub(crate) fn utc_minute(time: SystemTime) -> String {
    let minutes = time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() / 60;
    let leap_days =
        |year: u64| u64::from(year.is_multiple_of(if year.is_multiple_of(100) { 400 } else { 4 }));
    let (mut year, mut month, mut days) = (1970, 1, minutes / (24 * 60));
    while let Some(rest) = days.checked_sub(365 + leap_days(year)) {
        (year, days) = (year + 1, rest);
    }
    for length in [31, 28 + leap_days(year), 31, 30, 31, 30, 31, 31, 30, 31, 30] {
        let Some(rest) = days.checked_sub(length) else { break };
        (month, days) = (month + 1, rest);
    }
    format!("{year}-{month:02}-{:02}T{:02}:{:02}", days + 1, minutes / 60 % 24, minutes % 60)
}

/// `1h30m`, rounded down to seconds.
pub(crate) fn whole_seconds(time: Duration) -> String {
    let all = time.as_secs();
    let parts =
        [(all / 86_400, 'd'), (all / 3600 % 24, 'h'), (all / 60 % 60, 'm'), (all % 60, 's')];
    let shown = parts.into_iter().filter(|&(count, unit)| count > 0 || (all, unit) == (0, 's'));
    shown.map(|(count, unit)| format!("{count}{unit}")).collect()
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    #[test]
    fn dates_follow_the_leap_years() {
        for (seconds, text) in [
            (0, "1970-01-01T00:00"),
            (951_782_400, "2000-02-29T00:00"),
            (1_735_689_599, "2024-12-31T23:59"),
            (4_107_542_400, "2100-03-01T00:00"),
        ] {
            assert_eq!(super::utc_minute(UNIX_EPOCH + Duration::from_secs(seconds)), text);
        }
    }
}
