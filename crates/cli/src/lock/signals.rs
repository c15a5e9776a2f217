//! The signals that `lock` passes on to its command. A terminal sends Ctrl-C to both by itself, and
//! many programs skip their cleanup at a second one. So it matters who has sent a signal, which
//! tokio does not tell.

use std::thread;

use nix::sys::signal::{SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2, SigSet};
use tokio::sync::mpsc;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::platform::{self, ReceivedSignal};
use crate::signals::record_ctrl_c;

pub(super) type SignalQueue = mpsc::Receiver<ReceivedSignal>;

/// Must be called before the process has a second thread: any thread that does not block these
/// signals would be ended by them.
pub(super) fn listen() -> Result<SignalQueue, Failure> {
    let ignored = platform::ignored_signals();
    let all = [SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2];
    let wanted: SigSet = all.into_iter().filter(|signal| !ignored.contains(*signal)).collect();
    let (sender, queue) = mpsc::channel(all.len());
    let started = wanted.thread_block().map_err(Into::into).and_then(|()| {
        let mut signals = platform::blocked_signals(wanted)?.inspect(|it| {
            if it.signal == SIGINT && it.is_from_terminal {
                record_ctrl_c();
            }
        });
        thread::Builder::new().spawn(move || signals.try_for_each(|it| sender.blocking_send(it)))
    });
    let failed =
        |error| Failure::new(Exit::Unexpected, format!("cannot listen for signals: {error}"));
    started.map(|_| queue).map_err(failed)
}
