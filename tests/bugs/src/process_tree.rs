//! Measures and kills a process together with its descendants.

use std::fs;

use rustix::process::{Pid, Signal, kill_process};

/// Returns the children of all threads of a process, or none if it has exited.
fn children(process: u32) -> Vec<u32> {
    let mut children = Vec::new();
    for thread in fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten() {
        let list = fs::read_to_string(thread.path().join("children")).unwrap_or_default();
        children.extend(list.split_whitespace().filter_map(|child| child.parse::<u32>().ok()));
    }
    children
}

/// Returns the resident memory of a process and its descendants.
pub(super) fn resident_bytes(process: u32) -> u64 {
    let sizes = fs::read_to_string(format!("/proc/{process}/statm")).unwrap_or_default();
    let pages: u64 = sizes.split(' ').nth(1).and_then(|pages| pages.parse().ok()).unwrap_or(0);
    let descendants: u64 = children(process).into_iter().map(resident_bytes).sum();
    pages * rustix::param::page_size() as u64 + descendants
}

/// Kills a process and its descendants. They have no process group of their own, because Ctrl-C
/// would then not reach them.
pub(super) fn kill(process: u32) {
    let Some(pid) = Pid::from_raw(process.cast_signed()) else { return };
    // A stopped process cannot replace the children that are killed.
    let _ = kill_process(pid, Signal::STOP);
    children(process).into_iter().for_each(kill);
    let _ = kill_process(pid, Signal::KILL);
}

/// Makes the kernel kill the command's process when the spawning thread exits. Otherwise, the
/// process would continue without limits if the runner were killed.
#[cfg(target_os = "linux")]
#[allow(unsafe_code, reason = "only the child can request the signal")]
pub(super) fn kill_with_this_thread(command: &mut std::process::Command) {
    use std::os::unix::process::CommandExt;

    let request = || Ok(rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?);
    // SAFETY: the closure makes one system call, and neither allocates nor takes a lock.
    unsafe { command.pre_exec(request) };
}
