//! The program `kvctl` as a commit has it, built from its own sources and lock file. A commit never
//! changes, so its binary is cached for all clones.

use std::env;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use tidy::repository;

/// The released commits, oldest first.
const RELEASES: [&str; 6] = ["45441be", "2da1591", "3e2dbf6c", "56426cb5", "a1da8b6b", "d769e262"];

/// Settings that make the `dev` profile of a release as cheap to build as possible. Hashes and
/// cryptography keep their optimization if the release names them.
const PROFILE: [&str; 9] = [
    "codegen-units=4",
    "debug=false",
    "debug-assertions=false",
    "incremental=false",
    "strip=true",
    "package.\"*\".opt-level=0",
    "package.raft.opt-level=0",
    "package.tokio.opt-level=0",
    "package.wal.opt-level=0",
];

/// The name that a commit's directory and program have: a few digits of its hash.
///
/// # Errors
/// There is no such commit.
pub fn name_of(commit: &str) -> Result<String, String> {
    let object = format!("{commit}^{{commit}}");
    let hash = output(git(&["rev-parse", "--verify", "--quiet", &object]))
        .map_err(|_| format!("there is no commit {commit}"))?;
    let hash = String::from_utf8_lossy(&hash);
    Ok(RELEASES.into_iter().find(|it| hash.starts_with(it)).unwrap_or(&hash[..8]).to_owned())
}

/// Returns the path of the binary of a commit, after building it if it is not in the cache.
///
/// # Errors
/// The commit does not build, or the cache is not writable.
pub fn of_commit(commit: &str) -> Result<PathBuf, String> {
    let (cache, name) = (cache_directory()?, name_of(commit)?);
    let in_cache = |why| format!("cannot write to {}: {why}", cache.display());
    fs::create_dir_all(&cache).map_err(in_cache)?;
    // A concurrent run waits for this build instead of repeating it.
    let lock = File::create(cache.join(format!("{name}.lock"))).map_err(in_cache)?;
    lock.lock().map_err(in_cache)?;
    let program = cache.join(format!("kvctl-{name}"));
    if program.exists() {
        return Ok(program);
    }
    let sources = cache.join(format!("{name}.build"));
    // An interrupted build leaves its directory behind.
    let _ = fs::remove_dir_all(&sources);
    fs::create_dir(&sources).map_err(in_cache)?;
    let built = build(&name, &sources).and_then(|it| fs::rename(it, &program).map_err(in_cache));
    fs::remove_dir_all(&sources).map_err(in_cache)?;
    built.map(|()| program)
}

fn cache_directory() -> Result<PathBuf, String> {
    let variable = |name| env::var_os(name).filter(|it| !it.is_empty()).map(PathBuf::from);
    let cache = variable("XDG_CACHE_HOME").or_else(|| Some(variable("HOME")?.join(".cache")));
    Ok(cache.ok_or("neither XDG_CACHE_HOME nor HOME is set")?.join("kvctl/releases"))
}

/// Builds a commit in an empty directory, and returns the path of its binary.
fn build(name: &str, sources: &Path) -> Result<PathBuf, String> {
    let mut unpack = Command::new("tar");
    unpack.args(["-x", "-C"]).arg(sources).stdin(Stdio::piped());
    let mut unpacking = unpack.spawn().map_err(|why| format!("tar: {why}"))?;
    let stdin = unpacking.stdin.take().ok_or("tar takes no input")?;
    let packed = git(&["archive", name]).stdout(stdin).status();
    let unpacked = unpacking.wait();
    if !packed.is_ok_and(|it| it.success()) || !unpacked.is_ok_and(|it| it.success()) {
        return Err(format!("the sources of {name} cannot be unpacked"));
    }
    eprintln!("building kvctl as of {name}");
    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.args(["build", "--locked", "--quiet", "-p", "kvctl"]);
    cargo.args(PROFILE.map(|setting| format!("--config=profile.dev.{setting}")));
    cargo.current_dir(sources).env("CARGO_TARGET_DIR", sources.join("target"));
    match cargo.status().is_ok_and(|it| it.success()) {
        true => Ok(sources.join("target/debug/kvctl")),
        false => Err(format!("{name} does not build")),
    }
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
