//! Returns the allocator's free pages to the operating system.
//!
//! By default, mimalloc returns them on whichever thread frees memory next. An idle server would
//! keep them, and after a large delete the event loop could spend long enough on it to cause an
//! election. A helper thread therefore returns them before mimalloc's own delay has passed.

use std::ffi::c_long;
use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::sleep;

/// The global allocator of `kvctl`. A program that embeds a server should use it too, because the
/// server does not release the free memory of any other allocator.
pub use mimalloc::MiMalloc as Allocator;

const INTERVAL: Duration = Duration::from_secs(4);

/// Long enough for a helper thread to come first on a busy machine.
const OWN_DELAY_MS: c_long = 60_000;

/// Runs for as long as the server does, on the thread of the event loop.
pub(super) async fn run() {
    mimalloc::option_set(mimalloc::sys::mi_option_purge_delay, OWN_DELAY_MS);
    loop {
        sleep(INTERVAL).await;
        release_own_pages();
        let _ = spawn_blocking(|| mimalloc::collect(true)).await;
    }
}

/// Gives up the empty pages of this thread, which no other thread can do.
pub(super) fn release_own_pages() {
    mimalloc::collect(false);
}
