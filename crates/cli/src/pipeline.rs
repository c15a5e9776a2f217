//! Detects that the reader of standard output has exited, as `head` and `grep -m1` do. A write
//! would report it too, but a command that waits for events may never write again.

use std::future::pending;
use std::io::{self, IsTerminal};
use std::os::fd::AsFd;
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

/// Polling works for every kind of file and leaves the shared descriptor in blocking mode.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Completes when standard output is a pipe or socket without a reader.
pub(crate) async fn reader_gone() {
    let stdout = io::stdout();
    // A closed terminal is reported by SIGHUP, with another exit code.
    if stdout.is_terminal() {
        return pending().await;
    }
    let is_closed = |events: PollFlags| events.intersects(PollFlags::POLLERR | PollFlags::POLLHUP);
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let mut wanted = [PollFd::new(stdout.as_fd(), PollFlags::empty())];
        if poll(&mut wanted, PollTimeout::ZERO).is_ok()
            && wanted.iter().flat_map(PollFd::revents).any(is_closed)
        {
            return;
        }
    }
}
