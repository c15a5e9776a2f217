//! Sends signals to the processes that a test has started.

use std::process::Child;

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};

use super::eventually;
use super::run::RUN_LIMIT;

/// Sends a signal. After SIGSTOP, it also waits until the process has stopped: the kernel delivers
/// the signal to one thread, and the others keep serving requests until that thread is scheduled.
pub(super) fn send_signal(child: &Child, signal: Signal) {
    let pid = Pid::from_child(child);
    kill_process(pid, signal).expect("the process has not been reaped");
    if signal == Signal::STOP {
        let options = WaitIdOptions::STOPPED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        eventually("the process to stop", RUN_LIMIT, || {
            waitid(WaitId::Pid(pid), options).expect("the process has not exited")
        });
    }
}
