//! Times of the wall clock, as ISO 8601 writes them, and durations.

use std::time::{Duration, SystemTime};

use kvstore::clock::{self, utc_time};

/// `2026-12-25T03:02`, in UTC.
pub(crate) fn utc_minute(time: SystemTime) -> String {
    let minutes = clock::since_epoch(time).as_secs() / 60;
    let text = utc_time((minutes * 60).cast_signed());
    text.strip_suffix(":00Z").unwrap_or(&text).to_owned()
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
