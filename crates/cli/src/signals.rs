//! The signals by which a user or a system speaks to a process: to end a command, and to a server
//! also to reload. A signal that is ignored when the process begins stays ignored: `nohup` asks for
//! that, and so does a script that starts something in the background.

use std::future::pending;
use std::io::{self, IsTerminal};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use nix::sys::signal::{
    SIGHUP, SIGINT, SIGTERM, SIGTTOU, SIGUSR1, SIGUSR2, SIGXFSZ, SigSet, SigmaskHow,
    Signal as Number,
};
use signal_hook::iterator::SignalsInfo;
use signal_hook::iterator::exfiltrator::WithRawSiginfo;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::exit::Exit;
use crate::failure::Failure;
use crate::platform;

/// What a signal asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wish {
    /// Ctrl-C: leave what is being done.
    Interrupt,
    /// SIGTERM, or the end of the terminal: leave altogether.
    End,
}

/// Makes a write beyond `ulimit -f` return an error instead of killing the process. Unlike a
/// blocked or ignored signal, a handler is not inherited by child processes.
pub(crate) fn catch_file_size_signal() {
    if !platform::ignored_signals().contains(SIGXFSZ) {
        // This fails only for signals that cannot be caught.
        let _ = signal_hook::flag::register(SIGXFSZ as i32, Arc::new(AtomicBool::new(false)));
    }
}

/// Runs `spawn` with no signal blocked, because a child process inherits the mask of the thread.
pub(crate) fn with_empty_mask<T>(spawn: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    let _restore = Held { before: SigSet::empty().thread_swap_mask(SigmaskHow::SIG_SETMASK)? };
    spawn()
}

/// Tracks whether the terminal has sent SIGINT.
struct CtrlC {
    /// Records the sender of each SIGINT, which tokio does not report.
    received: Option<SignalsInfo<WithRawSiginfo>>,
    was_pressed: bool,
}

impl CtrlC {
    fn current() -> MutexGuard<'static, CtrlC> {
        static STATE: Mutex<CtrlC> = Mutex::new(CtrlC { received: None, was_pressed: false });
        let mut state = STATE.lock().unwrap_or_else(PoisonError::into_inner);
        let CtrlC { received, was_pressed } = &mut *state;
        for info in received.iter_mut().flat_map(SignalsInfo::pending) {
            *was_pressed = platform::is_from_terminal(info.si_code);
        }
        state
    }
}

/// Records a Ctrl-C that was received without [`Signals`].
pub(crate) fn record_ctrl_c() {
    CtrlC::current().was_pressed = true;
}

/// Whether the user has pressed Ctrl-C.
pub(crate) fn had_ctrl_c() -> bool {
    CtrlC::current().was_pressed
}

/// Terminates the process by SIGINT if the user has pressed Ctrl-C. A shell continues its script
/// after a program that exits normally, even with code 130. A program that sends SIGINT itself
/// still gets that exit code.
pub(crate) fn die_of_ctrl_c() {
    // The first process of a container cannot be terminated by its own signals.
    if had_ctrl_c() && std::process::id() != 1 {
        let _ = signal_hook::low_level::emulate_default_handler(SIGINT as i32);
    }
}

/// Listens for the signals that end a process. While it exists they no longer do so by themselves.
pub(crate) struct Signals {
    interrupt: Listener,
    terminate: Listener,
    hang_up: Listener,
}

impl Signals {
    /// Begins to listen.
    pub(crate) fn listen() -> Result<Signals, Failure> {
        Listener::all([SIGINT, SIGTERM, SIGHUP]).map(|[interrupt, terminate, hang_up]| Signals {
            interrupt,
            terminate,
            hang_up,
        })
    }

    /// Waits for one of them.
    pub(crate) async fn next(&mut self) -> Wish {
        tokio::select! {
            biased;
            () = self.interrupt.next() => return Wish::Interrupt,
            () = self.terminate.next() => {}
            () = self.hang_up.next() => {}
        }
        // An earlier Ctrl-C at the prompt of a shell is not the reason for this exit.
        CtrlC::current().was_pressed = false;
        Wish::End
    }
}

/// What a signal asks of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServerSignal {
    /// SIGTERM or Ctrl-C: end in good order.
    Terminate,
    /// The terminal in which it was started is gone.
    HungUp,
    /// A signal of this name, which asks many programs to read their configuration again.
    Reload(&'static str),
}

/// Signals that come while a server starts, and are not to end it then.
pub(crate) struct EarlySignals {
    /// Until the server listens for them they wait.
    _held: Option<Held>,
    /// Asked before the terminal can be gone.
    has_terminal: bool,
}

impl EarlySignals {
    /// Holds them back on this thread, and on those that it starts.
    pub(crate) fn hold() -> EarlySignals {
        // After `stty tostop` a process in the background is stopped when it writes to its
        // terminal. A server must not be, so it blocks that signal and writes all the same.
        let _ = SigSet::from(SIGTTOU).thread_block();
        let streams =
            [io::stdin().is_terminal(), io::stdout().is_terminal(), io::stderr().is_terminal()];
        let held = Held::hold([SIGHUP, SIGUSR1, SIGUSR2].into_iter().collect());
        EarlySignals { _held: held.ok(), has_terminal: streams.contains(&true) }
    }
}

/// Listens for the signals that a server understands.
pub(crate) struct ServerSignals {
    end: Signals,
    user: [Listener; 2],
    has_terminal: bool,
}

impl ServerSignals {
    /// Begins to listen; what came before comes out first.
    pub(crate) fn listen(early: EarlySignals) -> Result<ServerSignals, Failure> {
        let end = Signals::listen()?;
        let user = Listener::all([SIGUSR1, SIGUSR2])?;
        Ok(ServerSignals { end, user, has_terminal: early.has_terminal })
    }

    /// Waits for one of them.
    pub(crate) async fn next(&mut self) -> ServerSignal {
        let [first, second] = &mut self.user;
        tokio::select! {
            () = self.end.interrupt.next() => ServerSignal::Terminate,
            () = self.end.terminate.next() => ServerSignal::Terminate,
            () = self.end.hang_up.next() => match self.has_terminal {
                true => ServerSignal::HungUp,
                false => ServerSignal::Reload(SIGHUP.as_str()),
            },
            () = first.next() => ServerSignal::Reload(SIGUSR1.as_str()),
            () = second.next() => ServerSignal::Reload(SIGUSR2.as_str()),
        }
    }
}

/// Listens for one signal, unless it was ignored when the process began.
struct Listener(Option<Signal>);

impl Listener {
    fn all<const N: usize>(numbers: [Number; N]) -> Result<[Listener; N], Failure> {
        let failed = |error: io::Error| {
            Failure::new(Exit::Unexpected, format!("cannot listen for signals: {error}"))
        };
        let ignored = platform::ignored_signals();
        // The library sets its handler before it notes whom to tell. A signal between the two would
        // neither end the process nor be heard, so signals wait until everything is in place.
        let held = Held::hold(numbers.into_iter().collect()).map_err(failed)?;
        let mut listeners = [const { Listener(None) }; N];
        for (listener, number) in listeners.iter_mut().zip(numbers) {
            if !ignored.contains(number) {
                if number == SIGINT {
                    let received = SignalsInfo::new([SIGINT as i32]).map_err(failed)?;
                    CtrlC::current().received = Some(received);
                }
                let kind = SignalKind::from_raw(number as i32);
                *listener = Listener(Some(signal(kind).map_err(failed)?));
            }
        }
        drop(held);
        Ok(listeners)
    }

    async fn next(&mut self) {
        match &mut self.0 {
            Some(signal) => {
                signal.recv().await;
            }
            None => pending().await,
        }
    }
}

/// Signals that this thread does not take for as long as this value exists.
struct Held {
    before: SigSet,
}

impl Held {
    fn hold(signals: SigSet) -> io::Result<Held> {
        let before = signals.thread_swap_mask(SigmaskHow::SIG_BLOCK)?;
        Ok(Held { before })
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        // It fails on a mask that the system did not make; this one it made.
        let _ = self.before.thread_set_mask();
    }
}
