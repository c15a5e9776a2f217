//! A shell that runs for as long as a test needs a program that was connected before.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, ChildStdout, Stdio};
use std::time::Duration;

use super::{Cluster, clean_command, eventually};

/// No shell takes longer to end.
const LIMIT: Duration = Duration::from_secs(20);

/// A shell that was asked something and has answered, so that it has a connection.
#[derive(Debug)]
pub struct Shell {
    child: Child,
    stdin: ChildStdin,
    stdout: BufReader<ChildStdout>,
}

impl Shell {
    /// A shell whose requests may take so long. It has set `a` to 1.
    ///
    /// # Panics
    /// If it has not.
    pub fn connected(program: &str, cluster: &Cluster, timeout: &str) -> Shell {
        let mut command = clean_command(program);
        command.args(["shell", "--timeout", timeout]).env("KVCTL_CONFIG", cluster.config());
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("a shell that runs");
        let stdin = child.stdin.take().expect("a shell that runs");
        let stdout = BufReader::new(child.stdout.take().expect("a shell that runs"));
        let mut shell = Shell { child, stdin, stdout };
        shell.say("set a 1");
        assert_eq!(shell.answer(), "a set to 1");
        shell
    }

    /// Types a line.
    ///
    /// # Panics
    /// If it has ended.
    pub fn say(&mut self, line: &str) {
        writeln!(self.stdin, "{line}").expect("a shell that runs");
    }

    /// The next line that it prints.
    ///
    /// # Panics
    /// If that is no text.
    pub fn answer(&mut self) -> String {
        let mut line = String::new();
        self.stdout.read_line(&mut line).expect("a shell that runs");
        line.trim_end().to_owned()
    }

    /// Its process.
    pub fn process(&self) -> &Child {
        &self.child
    }

    /// Waits for its end and returns the exit code and what it said on stderr.
    ///
    /// # Panics
    /// If it does not end.
    pub fn end(mut self) -> (Option<i32>, String) {
        let status = eventually("the shell's end", LIMIT, || {
            self.child.try_wait().expect("a shell that runs")
        });
        let mut told = String::new();
        let stderr = self.child.stderr.take().expect("a shell that runs");
        for line in BufReader::new(stderr).lines() {
            told.push_str(&line.expect("a shell that runs"));
            told.push('\n');
        }
        (status.code(), told)
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
