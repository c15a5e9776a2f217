//! Reads a password from the terminal without echo, or from standard input.

use std::fs::File;
use std::io::{self, BufRead, IsTerminal, Read, Write};
use std::os::fd::AsFd;
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use rustix::termios::{
    LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcsetattr,
};

use crate::args::Password;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::stdin::Stdin;

/// The longest line that is read as a password.
const LINE_BYTES_MAX: usize = 4096;
/// How often a prompt checks for input, so that signals are handled in between.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Prompts for the password of a login. Returns `None` if there is no terminal.
pub(crate) fn prompt_for_login(user: &str) -> Result<Option<Password>, Failure> {
    match io::stderr().is_terminal().then(|| Prompt::open(&format!("Password for {user}: "))) {
        Some(Ok(prompt)) => prompt.read().map(Some),
        _ => Ok(None),
    }
}

/// Reads a new password: twice on a terminal, and otherwise from standard input.
pub(crate) async fn read_new(user: &str, stdin: Stdin) -> Result<Password, Failure> {
    if !io::stdin().is_terminal() {
        if stdin == Stdin::Taken {
            return Err(Failure::usage("a script cannot read a password from standard input")
                .hint("give the user as NAME:PASSWORD"));
        }
        let (sender, receiver) = tokio::sync::oneshot::channel();
        std::thread::spawn(move || sender.send(read_stdin()));
        return receiver.await.map_err(|_| Failure::interrupted())?;
    }
    let first = Prompt::open(&format!("New password for {user}: ")).map_err(unreadable)?;
    let first = first.wait().await?;
    let second = Prompt::open("Repeat the password: ").map_err(unreadable)?.wait().await?;
    match first == second {
        true => Ok(first),
        false => Err(Failure::usage("the passwords differ; nothing was changed")),
    }
}

/// Reads the first line of standard input.
pub(crate) fn read_stdin() -> Result<Password, Failure> {
    let mut line = Vec::new();
    let mut input = io::stdin().lock().take(LINE_BYTES_MAX as u64);
    match input.read_until(b'\n', &mut line).map_err(unreadable)? {
        0 => Err(Failure::usage("expected a password on standard input, but it is empty")),
        _ => parse(&line),
    }
}

fn parse(line: &[u8]) -> Result<Password, Failure> {
    let line = line.strip_suffix(b"\n").unwrap_or(line);
    let text = str::from_utf8(line.strip_suffix(b"\r").unwrap_or(line));
    // UTF-16 without a byte order mark is valid UTF-8, with a NUL in each character.
    match text.ok().filter(|text| !text.contains('\0')) {
        Some(text) => Ok(Password(text.strip_prefix('\u{feff}').unwrap_or(text).to_owned())),
        None => Err(Failure::usage("the password is not valid UTF-8 text")
            .hint("if it comes from a file, save the file as UTF-8")),
    }
}

fn unreadable(error: io::Error) -> Failure {
    Failure::new(Exit::Unexpected, format!("cannot read the password: {error}"))
}

/// The terminal while its echo is off. Dropping the prompt restores it.
struct Prompt {
    terminal: File,
    saved: Termios,
}

impl Prompt {
    fn open(text: &str) -> io::Result<Prompt> {
        let terminal = match io::stdin().is_terminal() {
            true => File::from(io::stdin().as_fd().try_clone_to_owned()?),
            false => File::open("/dev/tty")?,
        };
        let saved = tcgetattr(&terminal)?;
        let mut silent = saved.clone();
        // Ctrl-C ends the line instead of the process, which would leave the echo off.
        silent.local_modes.remove(LocalModes::ECHO | LocalModes::ISIG);
        silent.local_modes.insert(LocalModes::ICANON);
        silent.special_codes[SpecialCodeIndex::VEOL] = saved.special_codes[SpecialCodeIndex::VINTR];
        tcsetattr(&terminal, OptionalActions::Now, &silent)?;
        let prompt = Prompt { terminal, saved };
        write!(io::stderr(), "{text}")?;
        Ok(prompt)
    }

    /// Reads the line without blocking the runtime.
    async fn wait(self) -> Result<Password, Failure> {
        let input = || [PollFd::new(self.terminal.as_fd(), PollFlags::POLLIN)];
        while poll(&mut input(), PollTimeout::ZERO) == Ok(0) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.read()
    }

    fn read(mut self) -> Result<Password, Failure> {
        let mut line = vec![0; LINE_BYTES_MAX];
        let length = self.terminal.read(&mut line).map_err(unreadable)?;
        line.truncate(length);
        if line.ends_with(b"\n") { parse(&line) } else { Err(Failure::interrupted()) }
    }
}

impl Drop for Prompt {
    fn drop(&mut self) {
        // The terminal may be gone.
        let _ = tcsetattr(&self.terminal, OptionalActions::Now, &self.saved);
        let _ = writeln!(io::stderr());
    }
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn a_password_in_another_encoding_is_refused() {
        assert_eq!(parse("\u{feff}für\r\n".as_bytes()).ok().map(|it| it.0), Some("für".to_owned()));
        for line in [&b"f\xfcr\n"[..], b"\xff\xfep\0w\0\n", b"p\0w\0\n"] {
            assert!(parse(line).is_err(), "{line:?}");
        }
    }
}
