//! `kvctl demo` on a terminal, where it has a prompt and continues after an error.

use std::fs::File;
use std::io::{Read, Write};
use std::path::Path;
use std::process::{Child, Command, ExitStatus};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tempfile::TempDir;

use super::{eventually, terminal};

/// An election in slow motion may need several attempts.
const LIMIT: Duration = Duration::from_secs(120);

/// What the line editor sends when it starts to read a line. It also prints its prompt after each
/// event, so the prompt does not show that a command has ended.
const READING: &str = "\x1b[?2004h";

/// A running demo, and all that has appeared on its terminal.
pub struct DemoAtTerminal {
    child: Child,
    ours: File,
    seen: Arc<Mutex<Vec<u8>>>,
    temporary: TempDir,
}

impl DemoAtTerminal {
    /// Runs `command`, which must start a demo, and waits for the prompt.
    ///
    /// # Panics
    /// If the prompt does not appear.
    #[must_use]
    pub fn start(mut command: Command) -> DemoAtTerminal {
        let temporary = TempDir::with_prefix("kvctl-suite-").unwrap();
        let (ours, theirs) = terminal();
        // The history of the user who runs the suite is not touched.
        command.env("XDG_STATE_HOME", temporary.path().join("state"));
        command.env("TERM", "xterm").env("TMPDIR", temporary.path());
        command.stdin(theirs.try_clone().unwrap());
        command.stdout(theirs.try_clone().unwrap()).stderr(theirs);
        let child = command.spawn().unwrap();
        let seen = Arc::new(Mutex::new(Vec::new()));
        let (mut screen, all) = (ours.try_clone().unwrap(), Arc::clone(&seen));
        std::thread::spawn(move || {
            let mut chunk = [0; 1024];
            // The end of the program that has the other end is an error here.
            while let Ok(count) = screen.read(&mut chunk) {
                all.lock().unwrap().extend_from_slice(&chunk[..count]);
            }
        });
        let demo = DemoAtTerminal { child, ours, seen, temporary };
        demo.wait_for_prompt();
        demo
    }

    /// Types a line, and waits until the demo reads the next one.
    pub fn enter(&mut self, line: &str) {
        self.type_line(line);
        self.wait_for_prompt();
    }

    /// Presses keys, without waiting for their effect.
    ///
    /// # Panics
    /// If the terminal is closed.
    pub fn press(&mut self, keys: &str) {
        self.ours.write_all(keys.as_bytes()).unwrap();
    }

    /// Types the line that ends the demo, and waits for its exit.
    pub fn exit_by(&mut self, line: &str) -> ExitStatus {
        self.type_line(line);
        eventually("the demo's end", LIMIT, || self.child.try_wait().unwrap())
    }

    /// The lines that have appeared since the last one was typed, without escape sequences.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        let text = self.text();
        // Before it prints an event, the line editor erases its prompt.
        let lines = text.split('\n').map(|line| line.rsplit("\r\x1b[K").next().unwrap_or(line));
        let plain = |line: &str| {
            let mut parts = line.split("\x1b[");
            let first = parts.next().unwrap_or_default();
            let rest = parts.filter_map(|it| Some(it.split_once(char::is_alphabetic)?.1));
            [first].into_iter().chain(rest).collect::<String>().replace('\r', "")
        };
        lines.map(plain).collect()
    }

    /// Waits until one of [`lines`](Self::lines) satisfies `holds`.
    ///
    /// # Panics
    /// If no such line appears.
    pub fn wait_for(&self, what: &str, holds: impl Fn(&str) -> bool) {
        self.wait_until(what, || self.lines().iter().any(|line| holds(line)));
    }

    /// The directory for the demo's temporary files. The shell's history is in `state`.
    #[must_use]
    pub fn temporary(&self) -> &Path {
        self.temporary.path()
    }

    fn type_line(&mut self, line: &str) {
        self.seen.lock().unwrap().clear();
        self.press(&format!("{line}\r"));
    }

    fn wait_for_prompt(&self) {
        let has_prompt = || self.text().split_once(READING).is_some_and(|it| it.1.contains("> "));
        self.wait_until("the prompt", has_prompt);
    }

    fn wait_until(&self, what: &str, holds: impl Fn() -> bool) {
        eventually(what, LIMIT, || holds().then_some(()));
    }

    fn text(&self) -> String {
        String::from_utf8_lossy(&self.seen.lock().unwrap()).into_owned()
    }
}

impl Drop for DemoAtTerminal {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the demo's terminal:\n{}", self.lines().join("\n"));
        }
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
