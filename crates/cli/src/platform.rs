//! What only Linux offers to a process, each with what takes its place elsewhere.

use std::io::{self, Write};
use std::os::unix::net::SocketAddr;
use std::path::PathBuf;

use nix::sys::signal::{SigSet, Signal};
use nix::unistd::Pid;

/// The signals that this process ignores. Before it changes any, those are the ones that its parent
/// had it ignore.
#[cfg(target_os = "linux")]
pub(crate) fn ignored_signals() -> SigSet {
    // Asking for a handler is unsafe, since what it returns could be called.
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = line.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or_default();
    // Bit 0 is signal 1.
    Signal::iterator().filter(|signal| (mask >> (*signal as i32 - 1)) & 1 == 1).collect()
}

/// None is known. After `nohup` no stream is a terminal, and then SIGHUP does not end a server.
#[cfg(not(target_os = "linux"))]
pub(crate) fn ignored_signals() -> SigSet {
    SigSet::empty()
}

/// Undoes a setting of the allocator that the user's command would otherwise inherit.
#[cfg(target_os = "linux")]
pub(crate) fn allow_huge_pages() {
    // The command also works without them.
    let _ = rustix::thread::disable_transparent_huge_pages(false);
}

/// The allocator changes no such setting.
#[cfg(not(target_os = "linux"))]
pub(crate) fn allow_huge_pages() {}

/// The address of a socket that has a name and no file.
#[cfg(target_os = "linux")]
pub(crate) fn abstract_address(name: &str) -> io::Result<SocketAddr> {
    use std::os::linux::net::SocketAddrExt;
    SocketAddr::from_abstract_name(name)
}

/// There are no such sockets.
#[cfg(not(target_os = "linux"))]
pub(crate) fn abstract_address(_: &str) -> io::Result<SocketAddr> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Has the kernel end this process when its parent ends.
#[cfg(target_os = "linux")]
pub(crate) fn end_with_parent() -> io::Result<()> {
    use rustix::process::{Signal, set_parent_process_death_signal};
    Ok(set_parent_process_death_signal(Some(Signal::KILL))?)
}

/// Looks now and then whether the parent has ended, for then this process has another one.
#[cfg(not(target_os = "linux"))]
pub(crate) fn end_with_parent() -> io::Result<()> {
    use std::{process, thread, time::Duration};

    use rustix::process::getppid;

    let parent = getppid();
    thread::Builder::new().spawn(move || {
        while getppid() == parent {
            thread::sleep(Duration::from_millis(200));
        }
        process::abort();
    })?;
    Ok(())
}

/// A signal, and where it comes from.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReceivedSignal {
    pub(crate) signal: Signal,
    /// The terminal has sent it, and no process.
    pub(crate) is_from_terminal: bool,
}

/// Whether a signal with this `si_code` was sent by the terminal.
#[cfg(target_os = "linux")]
pub(crate) fn is_from_terminal(code: i32) -> bool {
    code == libc::SI_KERNEL
}

/// The sender is not known, so a process in the foreground assumes that it was the terminal.
#[cfg(not(target_os = "linux"))]
pub(crate) fn is_from_terminal(_: i32) -> bool {
    rustix::termios::tcgetpgrp(io::stderr()) == Ok(rustix::process::getpgrp())
}

/// Waits for signals that all threads block, one after the other.
#[cfg(target_os = "linux")]
pub(crate) fn blocked_signals(set: SigSet) -> io::Result<impl Iterator<Item = ReceivedSignal>> {
    use nix::sys::signalfd::{SfdFlags, SignalFd};
    Ok(SignalFd::with_flags(&set, SfdFlags::SFD_CLOEXEC)?.filter_map(|info| {
        let signal = Signal::try_from(info.ssi_signo.cast_signed()).ok()?;
        Some(ReceivedSignal { signal, is_from_terminal: is_from_terminal(info.ssi_code) })
    }))
}

/// The same, with `sigwait`.
#[cfg(not(target_os = "linux"))]
pub(crate) fn blocked_signals(set: SigSet) -> io::Result<impl Iterator<Item = ReceivedSignal>> {
    Ok(std::iter::from_fn(move || {
        let signal = set.wait().ok()?;
        Some(ReceivedSignal { signal, is_from_terminal: is_from_terminal(0) })
    }))
}

/// The file of this program. On Linux it can be run also after an upgrade has replaced it.
pub(crate) fn own_program() -> io::Result<PathBuf> {
    if cfg!(target_os = "linux") { Ok("/proc/self/exe".into()) } else { std::env::current_exe() }
}

/// A file that only processes of the same user can open, and only while this value exists.
pub(crate) struct SecretFile {
    pub(crate) path: PathBuf,
    _file: Box<dyn Send + Sync>,
}

impl SecretFile {
    /// The file is in memory, and ends with this process even if that is killed. Children open it
    /// by its path, because many programs close the descriptors that they inherit.
    #[cfg(target_os = "linux")]
    pub(crate) fn new(text: &str) -> io::Result<SecretFile> {
        use std::os::fd::AsRawFd;

        use rustix::fs::{MemfdFlags, memfd_create};

        let mut file = std::fs::File::from(memfd_create("secret", MemfdFlags::CLOEXEC)?);
        file.write_all(text.as_bytes())?;
        let path = std::fs::canonicalize("/proc/self")?.join(format!("fd/{}", file.as_raw_fd()));
        Ok(SecretFile { path, _file: Box::new(file) })
    }

    /// The file is in the user's temporary directory.
    #[cfg(not(target_os = "linux"))]
    pub(crate) fn new(text: &str) -> io::Result<SecretFile> {
        let mut file = tempfile::NamedTempFile::new()?;
        file.write_all(text.as_bytes())?;
        Ok(SecretFile { path: file.path().to_owned(), _file: Box::new(file) })
    }
}

/// Sets the name under which `ps` lists this process, where there is a `/proc`.
pub(crate) fn rename_process(name: &str) {
    let _ = std::fs::write("/proc/self/comm", name);
}

/// Makes this process the parent of its descendants whose own parent ends. Elsewhere they go to
/// the first process of the system.
pub(crate) fn adopt_orphans() -> io::Result<()> {
    #[cfg(target_os = "linux")]
    rustix::process::set_child_subreaper(Some(rustix::process::getpid()))?;
    Ok(())
}

/// All processes that have not ended, each with its parent.
#[cfg(target_os = "linux")]
pub(crate) fn processes() -> Vec<(Pid, Pid)> {
    let read = |entry: std::fs::DirEntry| {
        let process = entry.file_name().to_str()?.parse().ok()?;
        // After the name, which may hold any byte: state, parent, 15 others, number of threads.
        let stat = std::fs::read(entry.path().join("stat")).ok()?;
        let mut fields =
            str::from_utf8(stat.rsplit(|byte| *byte == b')').next()?).ok()?.split_whitespace();
        let (state, parent, threads) =
            (fields.next()?, fields.next()?.parse().ok()?, fields.nth(15)?);
        ((state, threads) != ("Z", "1")).then(|| (Pid::from_raw(process), Pid::from_raw(parent)))
    };
    std::fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(read).collect()
}

/// Asks `ps`.
#[cfg(not(target_os = "linux"))]
pub(crate) fn processes() -> Vec<(Pid, Pid)> {
    use std::process::{Command, Stdio};
    let mut ps = Command::new("ps");
    ps.args(["-A", "-o", "pid=", "-o", "ppid=", "-o", "state="]).stdout(Stdio::piped());
    let Ok(mut ps) = ps.spawn() else { return Vec::new() };
    let text = ps.stdout.take().and_then(|out| io::read_to_string(out).ok()).unwrap_or_default();
    // Another thread may have waited for it.
    let _ = ps.wait();
    let read = |line: &str| {
        let mut numbers = line.split_whitespace().map(|it| it.parse().ok().map(Pid::from_raw));
        let (process, parent) = (numbers.next()??, numbers.next()??);
        (!line.contains('Z') && process.as_raw() != ps.id().cast_signed())
            .then_some((process, parent))
    };
    text.lines().filter_map(read).collect()
}
