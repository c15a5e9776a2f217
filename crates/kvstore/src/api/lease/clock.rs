//! The clock by which a holder measures its lease. The leader's time goes on while the holder's
//! machine sleeps, so this clock must too; `Instant` stands still then, except on Windows.

use std::time::Duration;

/// The time since a fixed moment, sleep included. On Unix all processes share that moment.
#[cfg(unix)]
#[must_use]
pub fn holder_clock() -> Duration {
    use rustix::time::{ClockId, clock_gettime};
    #[cfg(any(target_os = "linux", target_os = "android"))]
    const CLOCK: ClockId = ClockId::Boottime;
    // On macOS this one counts sleep.
    #[cfg(not(any(target_os = "linux", target_os = "android")))]
    const CLOCK: ClockId = ClockId::Monotonic;
    Duration::try_from(clock_gettime(CLOCK)).unwrap_or_default()
}

/// The time since a fixed moment, sleep included.
#[cfg(not(unix))]
#[must_use]
pub fn holder_clock() -> Duration {
    static START: std::sync::OnceLock<std::time::Instant> = std::sync::OnceLock::new();
    START.get_or_init(std::time::Instant::now).elapsed()
}

/// Waits until that clock shows `deadline`. Timers do not count sleep, so it looks now and then.
pub(super) async fn sleep_until(deadline: Duration) {
    const POLL_INTERVAL: Duration = Duration::from_millis(250);
    while let Some(left) = deadline.checked_sub(holder_clock()) {
        tokio::time::sleep(left.min(POLL_INTERVAL)).await;
    }
}
