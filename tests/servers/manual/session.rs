//! Runs the examples of a page in one bash session against real servers.
//! [`verify::transcript`] describes how to write an example.
//!
//! Each session has its own directory, and its own loopback address in place of 127.0.0.1.

use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use verify::cluster::{eventually, free_addresses, shell_command};

use tidy::Page;
use verify::transcript::Transcript;

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
const SESSION_LIMIT: Duration = Duration::from_secs(240);
/// The host that the pages name.
const HOST: &str = "127.0.0.1";
/// The configuration that kvctl uses without a file. As a file, it can have the session's address.
const SINGLE_SERVER: &str = "cluster = 'default'
server = [{ id = 's1', addr = '127.0.0.1:10000', http = '127.0.0.1:2379' }]
";

/// The shell, which leads a process group that contains everything it starts.
struct Shell(Child);

impl Drop for Shell {
    fn drop(&mut self) {
        let _ = kill_process_group(Pid::from_child(&self.0), Signal::KILL);
        let _ = self.0.wait();
    }
}

/// Runs the page's commands, and panics at the first one that fails or prints something else.
pub(crate) fn run(page: &Page) {
    if let Err(failure) = check(page) {
        panic!("{failure}");
    }
}

fn check(page: &Page) -> Result<(), String> {
    let transcript = Transcript::new(&page.path, &page.blocks())?;
    let directory = tempfile::tempdir().unwrap();
    let (stdout, stderr) = execute(&transcript.script(), directory.path());
    transcript.check(&stdout, &stderr)
}

/// Returns the session's standard output and standard error.
fn execute(commands: &str, directory: &Path) -> (String, String) {
    let host = free_addresses(4)[0].ip().to_string();
    let write = |name, text: &str| fs::write(directory.join(name), text.replace(HOST, &host));
    let script = format!("trap 'kill -9 $(jobs -p) 2>/dev/null' EXIT\n{commands}");
    write("kv.toml", SINGLE_SERVER).unwrap();
    write("session.sh", &script).unwrap();

    let create = |name| File::create(directory.join(name)).unwrap();
    let mut command = shell_command(KVCTL, directory, "exec bash session.sh");
    command.stdin(Stdio::null()).stdout(create("stdout")).stderr(create("stderr"));
    let mut shell = Shell(command.process_group(0).spawn().unwrap());
    eventually("the session to end", SESSION_LIMIT, || shell.0.try_wait().unwrap());
    let read = |name| fs::read_to_string(directory.join(name)).unwrap().replace(&host, HOST);
    (read("stdout"), read("stderr"))
}

#[test]
fn a_wrong_example_is_reported_with_its_line() {
    for (text, expected) in [
        ("```console\n$ echo a\na\n$ echo b\nc\n```", "x.md:4: `echo b` printed"),
        ("```console\n$ echo a b c\na...d...c\n```", "x.md:2: `echo a b c` printed"),
        ("```console\n$ echo a\n```", "x.md:2: `echo a` printed"),
        ("```console\n$ true\n$ false | cat\n$ true\n```", "x.md:3: `false | cat` failed"),
        ("```console\n$ true &&\n  false\n```", "x.md:2: `true &&\n  false` failed"),
        ("```sh\ntrue\n```", "x.md:1: untested block"),
    ] {
        let failure = check(&Page { path: "x.md".into(), text: text.into() }).unwrap_err();
        assert!(failure.starts_with(expected), "{failure}");
    }
}
