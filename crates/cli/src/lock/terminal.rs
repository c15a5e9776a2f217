//! A command that is killed cannot put the terminal back as it found it.

use std::io;

use nix::sys::signal::{SIGTTOU, SigSet};
use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process_group};
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetpgrp, tcsetattr, tcsetpgrp};

/// The terminal on standard input, as it was while this process had it in the foreground.
pub(super) struct SavedTerminal {
    modes: Termios,
    foreground: Pid,
}

impl SavedTerminal {
    pub(super) fn save() -> Option<SavedTerminal> {
        let (modes, foreground) = (tcgetattr(io::stdin()).ok()?, tcgetpgrp(io::stdin()).ok()?);
        let is_ours = foreground.as_raw_pid() == nix::unistd::getpgrp().as_raw();
        is_ours.then_some(SavedTerminal { modes, foreground })
    }

    /// Puts it back, unless another job has it by now.
    pub(super) fn restore(self) -> io::Result<()> {
        let now = tcgetpgrp(io::stdin())?;
        if now == self.foreground || test_kill_process_group(now) == Err(Errno::SRCH) {
            SigSet::from(SIGTTOU).thread_block()?;
            tcsetpgrp(io::stdin(), self.foreground)?;
            tcsetattr(io::stdin(), OptionalActions::Now, &self.modes)?;
        }
        Ok(())
    }
}
