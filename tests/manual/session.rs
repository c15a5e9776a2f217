//! Runs the examples of a page in one bash session against real servers.
//!
//! - In a `console` block, a line that starts with `$ ` is a command, and it must exit with code 0.
//!   The lines after it are its standard output. `...` matches any text, and a run of whitespace
//!   matches any other.
//! - `<!-- file: NAME -->` before a block writes the block to that file.
//! - `<!-- not run: REASON -->` before a block skips it.
//! - Any other block must be data or Rust, so that no command goes untested by accident.
//!
//! Each session has its own directory, and its own loopback address in place of 127.0.0.1.

use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use verify::cluster::{eventually, free_addresses, shell_command};

use crate::page::Page;

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
const SESSION_LIMIT: Duration = Duration::from_secs(240);
/// The host that the pages name.
const HOST: &str = "127.0.0.1";
/// Printed after each command that succeeds.
const SEPARATOR: &str = "<<<end of command>>>";
/// The configuration that kvctl uses without a file. As a file, it can have the session's address.
const SINGLE_SERVER: &str = "cluster = 'default'
server = [{ id = 's1', addr = '127.0.0.1:10000', http = '127.0.0.1:2379' }]
";

struct Step {
    line: usize,
    command: String,
    output: String,
}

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
    let steps = steps(page)?;
    assert!(!steps.is_empty(), "{} has no commands", page.path);
    let directory = tempfile::tempdir().unwrap();
    let (stdout, stderr) = execute(&steps, directory.path());
    let outputs: Vec<&str> = stdout.split(SEPARATOR).collect();
    for (at, (step, output)) in steps.iter().zip(&outputs).enumerate() {
        let place = format!("{}:{}: `{}`", page.path, step.line, step.command);
        if at + 1 == outputs.len() {
            return Err(format!("{place} failed\nstdout:\n{output}\nstderr:\n{stderr}"));
        }
        if !matches(&step.output, output) {
            return Err(format!("{place} printed\n{output}\ninstead of\n{}", step.output));
        }
    }
    Ok(())
}

fn steps(page: &Page) -> Result<Vec<Step>, String> {
    let mut steps: Vec<Step> = Vec::new();
    for block in page.blocks().iter().filter(|block| !block.marker.starts_with("not run: ")) {
        if let Some(name) = block.marker.strip_prefix("file: ") {
            let command = format!("cat > {name} <<'END'\n{}END", block.text);
            steps.push(Step { line: block.line, command, output: String::new() });
        } else if block.language == "console" && block.text.starts_with("$ ") {
            for (text, line) in block.text.lines().zip(block.line + 1..) {
                match text.strip_prefix("$ ") {
                    Some(it) => steps.push(Step { line, command: it.into(), output: "".into() }),
                    None => steps.last_mut().unwrap().output.extend([text, "\n"]),
                }
            }
        } else if !["toml", "json", "rust"].contains(&block.language.as_str()) {
            let hint = "write a `console` block, or mark it with <!-- not run: REASON -->";
            return Err(format!("{}:{}: untested block; {hint}", page.path, block.line));
        }
    }
    Ok(steps)
}

/// Returns the session's standard output and standard error.
fn execute(steps: &[Step], directory: &Path) -> (String, String) {
    let host = free_addresses(4)[0].ip().to_string();
    let write = |name, text: &str| fs::write(directory.join(name), text.replace(HOST, &host));
    let mut script = "set -o pipefail\ntrap 'kill -9 $(jobs -p) 2>/dev/null' EXIT\n".to_owned();
    for Step { command, .. } in steps {
        script += &format!("{command}\n[ $? = 0 ] || exit\necho '{SEPARATOR}'\n");
    }
    fs::create_dir(directory.join("examples")).unwrap();
    write("examples/cluster.toml", &Page::read("examples/cluster.toml").text).unwrap();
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

/// Whether `output` equals `shown`, in which `...` matches any text.
fn matches(shown: &str, output: &str) -> bool {
    let squeeze = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let (shown, output) = (squeeze(shown), squeeze(output));
    let parts: Vec<&str> = shown.split("...").collect();
    let [first, middle @ .., last] = parts.as_slice() else { return shown == output };
    let rest = output.strip_prefix(first).and_then(|rest| rest.strip_suffix(last));
    let after = |rest| middle.iter().try_fold(rest, |it: &str, part| Some(it.split_once(part)?.1));
    rest.and_then(after).is_some()
}

#[test]
fn a_wrong_example_is_reported_with_its_line() {
    for (text, expected) in [
        ("```console\n$ echo a\na\n$ echo b\nc\n```", "x.md:4: `echo b` printed"),
        ("```console\n$ echo a b c\na...d...c\n```", "x.md:2: `echo a b c` printed"),
        ("```console\n$ echo a\n```", "x.md:2: `echo a` printed"),
        ("```console\n$ true\n$ false | cat\n$ true\n```", "x.md:3: `false | cat` failed"),
        ("```sh\ntrue\n```", "x.md:1: untested block"),
    ] {
        let failure = check(&Page { path: "x.md".into(), text: text.into() }).unwrap_err();
        assert!(failure.starts_with(expected), "{failure}");
    }
}
