//! The process between `kvctl lock` and its command. It adopts every orphan below it, so nothing
//! that the command starts gets away. It has the deadlines of the lease and a session of its
//! own, so it ends the command in time also when `kvctl lock` is killed or stopped.
//!
//! Its standard input is a socket to `kvctl lock`. Over that come the command's standard input and
//! then [`Instruction`]s as JSON; one line with the [`CommandEnd`] goes back.
//!
//! No simpler mechanism is enough: `PR_SET_PDEATHSIG` signals only the direct child, a process
//! group misses daemons, and a cgroup needs privileges. If both processes are killed or the machine
//! is paused, only the fencing token protects the store.

use std::io::{self, BufReader, IoSlice, IoSliceMut, Write};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitStatus};
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;
use std::time::Duration;

use kvstore::holder_clock;
use nix::sys::signal::{SIGINT, SIGKILL, SIGTERM, SigSet, Signal, kill};
use nix::unistd::Pid;
use rustix::io::retry_on_intr;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};
use rustix::process::{WaitOptions, setsid, wait};
use serde::{Deserialize, Serialize};

use super::process_tree::{signal_descendants, unkillable_descendant};
use crate::{child, platform};

/// Under this name the program is a supervisor. `pkill kvctl` does not match it.
pub(crate) const NAME: &str = "lock-supervisor";

/// From SIGTERM to SIGKILL when the lock was taken away, and may have its next holder already.
pub(super) const LOST_GRACE: Duration = Duration::from_millis(500);

/// How long processes may continue after the command has exited, such as a `gzip` that is still
/// writing the command's log. The lock is held meanwhile.
const LEFT_BEHIND_DELAY: Duration = Duration::from_secs(2);

/// From SIGTERM to SIGKILL for what a command has left running.
const LEFT_BEHIND_GRACE: Duration = Duration::from_secs(2);

/// SIGKILL is repeated, for processes that were forked while the list was read.
pub(super) const KILL_INTERVAL: Duration = Duration::from_millis(20);

/// Between two looks at processes that cannot be killed. The lock is held until they end.
const UNKILLABLE_INTERVAL: Duration = Duration::from_millis(500);

/// Timers do not count the sleep of the machine, so the clock is read at least this often.
const CLOCK_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// What `kvctl lock` tells its supervisor.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Instruction {
    /// The lease allows the command to run until then.
    Deadlines(Deadlines),
    /// Pass this signal on.
    Signal(i32),
    /// The lock is lost.
    Lost,
}

/// When all processes get which signal, by [`holder_clock`].
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Deadlines {
    terminate: Duration,
    kill: Duration,
}

/// How the command has ended. Nothing that it started runs any more.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum CommandEnd {
    Exited { code: u8, left_behind: usize },
    CannotRun { errno: i32 },
    LostBeforeStart,
    Lost,
}

enum Event {
    Instruction(Instruction),
    ParentGone,
    CommandExited(u8),
    NoChildLeft,
}

impl Deadlines {
    /// For a lease that can be relied on until `end`.
    pub(super) fn before(end: Duration, ttl: Duration) -> Deadlines {
        Deadlines { terminate: end.saturating_sub(ttl / 5), kill: end.saturating_sub(ttl / 20) }
    }

    /// SIGTERM after `delay`, and SIGKILL `grace` after that.
    fn after(delay: Duration, grace: Duration) -> Deadlines {
        let terminate = holder_clock() + delay;
        Deadlines { terminate, kill: terminate + grace }
    }

    /// The earlier time for each signal.
    fn min(self, other: Deadlines) -> Deadlines {
        Deadlines {
            terminate: self.terminate.min(other.terminate),
            kill: self.kill.min(other.kill),
        }
    }
}

/// Runs the command that the arguments of this process name.
pub(crate) fn main() -> io::Result<()> {
    SigSet::all().thread_set_mask()?;
    let mut socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let stdin = receive_stdin(&socket)?;
    platform::rename_process(NAME);
    platform::allow_huge_pages();
    platform::adopt_orphans()?;
    let (sender, events) = mpsc::channel();
    let (reader, instructions) = (socket.try_clone()?, sender.clone());
    thread::Builder::new().spawn(move || read_instructions(reader, &instructions))?;
    let end = match events.recv() {
        Ok(Event::Instruction(Instruction::Deadlines(first)))
            if holder_clock() < first.terminate =>
        {
            match start(stdin) {
                Ok(command) => {
                    setsid()?;
                    thread::Builder::new().spawn(move || reap(command, &sender))?;
                    supervise(command, first, &events)
                }
                Err(error) => CommandEnd::CannotRun { errno: error.raw_os_error().ok_or(error)? },
            }
        }
        _ => CommandEnd::LostBeforeStart,
    };
    writeln!(socket, "{}", serde_json::to_string(&end)?)
}

/// Starts the command in the process group of `kvctl lock`, where it has the terminal.
fn start(stdin: OwnedFd) -> io::Result<Pid> {
    let mut words = std::env::args_os().skip(1);
    let mut command = Command::new(words.next().unwrap_or_default());
    // It inherits the mask. If a signal ends this process meanwhile, `kvctl lock` cleans up.
    // Setting a mask fails only for arguments that these are not.
    let _ = SigSet::empty().thread_set_mask();
    let child = command.args(words).stdin(stdin).spawn();
    let _ = SigSet::all().thread_set_mask();
    Ok(Pid::from_raw(child?.id().cast_signed()))
}

/// Waits until no process is left below this one, and ends them when they must not run any more.
fn supervise(command: Pid, mut deadlines: Deadlines, events: &Receiver<Event>) -> CommandEnd {
    // `code` is set only if the command has exited before it was to get SIGTERM.
    let (mut code, mut signalled_count, mut reported) = (None, None, None);
    // Renewals of the lease move the deadlines, but not beyond these.
    let mut latest = Deadlines { terminate: Duration::MAX, kill: Duration::MAX };
    loop {
        let next = if signalled_count.is_some() { deadlines.kill } else { deadlines.terminate };
        let pause = next
            .checked_sub(holder_clock())
            .map_or(KILL_INTERVAL, |it| it.min(CLOCK_POLL_INTERVAL));
        for event in events.recv_timeout(pause).into_iter().chain(events.try_iter()) {
            let is_running = code.is_none() && signalled_count.is_none();
            match event {
                Event::Instruction(Instruction::Deadlines(later)) if signalled_count.is_none() => {
                    deadlines = later
                }
                Event::Instruction(Instruction::Signal(signal)) if is_running => {
                    forward_signal(signal, command)
                }
                Event::Instruction(Instruction::Lost) => {
                    latest = latest.min(Deadlines::after(Duration::ZERO, LOST_GRACE));
                }
                Event::ParentGone => latest = Deadlines::after(Duration::ZERO, Duration::ZERO),
                Event::CommandExited(exited) if is_running && holder_clock() < deadlines.kill => {
                    code = Some(exited);
                    latest = latest.min(Deadlines::after(LEFT_BEHIND_DELAY, LEFT_BEHIND_GRACE));
                }
                Event::NoChildLeft => {
                    let left_behind = signalled_count.unwrap_or(0);
                    return code
                        .map_or(CommandEnd::Lost, |code| CommandEnd::Exited { code, left_behind });
                }
                Event::Instruction(_) | Event::CommandExited(_) => {}
            }
            deadlines = deadlines.min(latest);
        }
        if holder_clock() >= deadlines.kill {
            let killed = signal_descendants(SIGKILL, &[]);
            signalled_count.get_or_insert(killed);
            if killed == 0
                && let Some(process) = unkillable_descendant(&[])
            {
                if reported.replace(process) != Some(process) {
                    let _ = writeln!(
                        io::stderr(),
                        "kvctl: waiting for process {process}, which belongs to another user"
                    );
                }
                thread::sleep(UNKILLABLE_INTERVAL);
            }
        } else if holder_clock() >= deadlines.terminate && signalled_count.is_none() {
            signalled_count = Some(signal_descendants(SIGTERM, &[]));
        }
    }
}

fn forward_signal(signal: i32, command: Pid) {
    match Signal::try_from(signal) {
        // A shell acts on SIGINT only when the program that it waits for has got it too.
        Ok(SIGINT) => drop(signal_descendants(SIGINT, &[])),
        // The command may just have ended.
        signal => drop(kill(command, signal.ok())),
    }
}

fn read_instructions(socket: UnixStream, events: &Sender<Event>) {
    let all = serde_json::Deserializer::from_reader(BufReader::new(socket)).into_iter();
    let mut all = all.map_while(Result::ok).map(Event::Instruction).chain([Event::ParentGone]);
    let _ = all.try_for_each(|event| events.send(event));
}

/// Collects the exit codes of the command and of all adopted processes.
fn reap(command: Pid, events: &Sender<Event>) {
    while let Ok(Some((process, status))) = retry_on_intr(|| wait(WaitOptions::empty())) {
        if process.as_raw_pid() == command.as_raw() {
            let code = child::exit_code(ExitStatus::from_raw(status.as_raw()));
            let _ = events.send(Event::CommandExited(code));
        }
    }
    let _ = events.send(Event::NoChildLeft);
}

/// Sends the standard input of this process to a supervisor.
pub(super) fn send_stdin(socket: &UnixStream) -> io::Result<()> {
    let stdin = io::stdin();
    let descriptors = [stdin.as_fd()];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    control.push(SendAncillaryMessage::ScmRights(&descriptors));
    sendmsg(socket, &[IoSlice::new(&[0])], &mut control, SendFlags::empty())?;
    Ok(())
}

fn receive_stdin(socket: &UnixStream) -> io::Result<OwnedFd> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    recvmsg(socket, &mut [IoSliceMut::new(&mut [0])], &mut control, RecvFlags::empty())?;
    let received = match control.drain().next() {
        Some(RecvAncillaryMessage::ScmRights(mut descriptors)) => descriptors.next(),
        _ => None,
    };
    // Unlike the original, the clone is closed on exec.
    received.ok_or(io::ErrorKind::InvalidData)?.try_clone()
}
