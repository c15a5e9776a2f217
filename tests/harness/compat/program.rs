//! The program `kvctl` as a commit has it, built from its own sources and lock file. What was built
//! stays in the target directory: a commit never changes.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use tidy::repository;

/// The name that a commit's directory and program have: a few digits of its hash.
///
/// # Errors
/// There is no such commit.
pub fn name_of(commit: &str) -> Result<String, String> {
    let object = format!("{commit}^{{commit}}");
    let hash = output(git(&["rev-parse", "--short=7", "--verify", "--quiet", &object]))
        .map_err(|_| format!("there is no commit {commit}"))?;
    Ok(String::from_utf8_lossy(&hash).trim().to_owned())
}

/// Builds the program of a commit; returns where it is.
///
/// # Errors
/// It does not build.
pub fn of_commit(commit: &str) -> Result<PathBuf, String> {
    let scratch = repository().join("target/compat");
    let name = name_of(commit)?;
    let program = scratch.join(format!("kvctl-{name}"));
    if program.exists() {
        return Ok(program);
    }
    let sources = scratch.join(&name);
    fs::create_dir_all(&sources).map_err(|why| format!("{}: {why}", sources.display()))?;
    let mut unpack = Command::new("tar");
    unpack.args(["-x", "-C"]).arg(&sources).stdin(Stdio::piped());
    let mut unpacking = unpack.spawn().map_err(|why| format!("tar: {why}"))?;
    let stdin = unpacking.stdin.take().ok_or("tar takes no input")?;
    let packed = git(&["archive", &name]).stdout(stdin).status();
    let unpacked = unpacking.wait();
    if !packed.is_ok_and(|it| it.success()) || !unpacked.is_ok_and(|it| it.success()) {
        return Err(format!("the sources of {name} cannot be unpacked"));
    }
    eprintln!("building kvctl as of {name}");
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.args(["build", "--profile", "sim", "--locked", "--quiet", "-p", "kvctl"]);
    cargo.current_dir(&sources).env("CARGO_TARGET_DIR", scratch.join("target"));
    if !cargo.status().is_ok_and(|it| it.success()) {
        return Err(format!("{name} does not build, in {}", sources.display()));
    }
    // Under the name that says it is whole.
    let copied = fs::copy(scratch.join("target/sim/kvctl"), program.with_extension("new"));
    let named = copied.and_then(|_| fs::rename(program.with_extension("new"), &program));
    named.map(|()| program).map_err(|why| format!("{name}: {why}"))
}

fn git(arguments: &[&str]) -> Command {
    let mut git = Command::new("git");
    git.args(arguments).current_dir(repository());
    git
}

fn output(mut command: Command) -> Result<Vec<u8>, String> {
    match command.output() {
        Ok(output) if output.status.success() => Ok(output.stdout),
        Ok(output) => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
        Err(why) => Err(why.to_string()),
    }
}
