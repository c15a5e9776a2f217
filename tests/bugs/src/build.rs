//! What is built from a copy of the repository: each program once, when it is first asked for.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};
use std::{fs, io, thread};

use serde_json::Value;

use super::Trouble;
use super::planted;
use super::process::{self, End, Limits, ProcessExit};
use super::tree::Tree;

/// The memory limit of a build for each core, because cargo runs one compiler per core.
const BUILD_MIB_PER_CORE: u64 = 4096;

/// Programs by the names of their targets.
type Programs = BTreeMap<String, PathBuf>;

/// The programs of a copy that stays as it is.
#[derive(Debug)]
pub struct Build<'a> {
    tree: &'a Tree,
    /// By what cargo was asked for.
    built: Mutex<BTreeMap<&'static [&'static str], Programs>>,
}

/// Why something does not build.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct BuildError {
    /// The files and lines that the compiler refuses.
    pub(super) places: Vec<(String, usize)>,
    /// What it says of the first one.
    pub(super) why: String,
}

impl From<BuildError> for Trouble {
    fn from(error: BuildError) -> Trouble {
        Trouble::new("it does not build", error.why)
    }
}

impl<'a> Build<'a> {
    /// Of the copy as it is. Nothing is built yet.
    #[must_use]
    pub fn of(tree: &'a Tree) -> Build<'a> {
        Build { tree, built: Mutex::default() }
    }

    /// Its programs, with no bug switched on.
    #[must_use]
    pub fn site(&self) -> Site<'_> {
        Site { build: self, bug: None, scratch: self.tree.scratch() }
    }

    /// What cargo builds when it is asked for this.
    pub(super) fn programs(
        &self,
        arguments: &'static [&'static str],
    ) -> Result<Programs, BuildError> {
        // Two that need the same wait for one build.
        let mut built = self.built.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(programs) = built.get(arguments) {
            return Ok(programs.clone());
        }
        let programs = run_cargo(self.tree, arguments)?;
        built.insert(arguments, programs.clone());
        Ok(programs)
    }
}

fn run_cargo(tree: &Tree, arguments: &[&str]) -> Result<Programs, BuildError> {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo
        .args(arguments)
        .args(["--profile", "sim", "--locked", "--message-format=json"])
        .current_dir(tree.root())
        .env("CARGO_TARGET_DIR", tree.target());
    let cores = thread::available_parallelism().map_or(1, usize::from) as u64;
    let limits = Limits { cpu_seconds: None, memory_mib: cores * BUILD_MIB_PER_CORE };
    let scratch = tree.scratch().join("cargo");
    let built = fs::create_dir_all(&scratch)
        .and_then(|()| process::run(&mut cargo, &scratch, limits))
        .map_err(|why| BuildError { places: vec![], why: why.to_string() })?;
    let messages = built.output.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    if matches!(built.end, End::ByItself(status) if status.success()) {
        let program = |message: Value| {
            let (name, path) = (&message["target"]["name"], &message["executable"]);
            Some((name.as_str()?.to_owned(), PathBuf::from(path.as_str()?)))
        };
        return Ok(messages.filter_map(program).collect());
    }
    let errors: Vec<Value> =
        messages.map(|it| it["message"].clone()).filter(|it| it["level"] == "error").collect();
    let why = match errors.first().and_then(|error| error["rendered"].as_str()) {
        Some(rendered) => rendered.lines().take(12).collect::<Vec<_>>().join("\n"),
        None => built.errors,
    };
    Err(BuildError { places: errors.iter().flat_map(places).collect(), why })
}

/// Where an error of the compiler lies.
fn places(error: &Value) -> Vec<(String, usize)> {
    let spans = error["spans"].as_array().into_iter().flatten();
    let place = |span: &Value| {
        let line = usize::try_from(span["line_start"].as_u64()?).ok()?;
        Some((span["file_name"].as_str()?.to_owned(), line))
    };
    spans.filter(|span| span["is_primary"] == true).filter_map(place).collect()
}

/// The programs of a build, with one of its bugs switched on or none.
#[derive(Clone, Copy, Debug)]
pub struct Site<'a> {
    build: &'a Build<'a>,
    bug: Option<&'a str>,
    scratch: &'a Path,
}

impl<'a> Site<'a> {
    /// With this bug switched on. Its programs write to `scratch`, which nobody else uses
    /// meanwhile.
    #[must_use]
    pub fn with(self, bug: &'a str, scratch: &'a Path) -> Site<'a> {
        Site { bug: Some(bug), scratch, ..self }
    }

    /// With no bug switched on, and a folder of its own too.
    #[must_use]
    pub fn without_bug(self, scratch: &'a Path) -> Site<'a> {
        Site { bug: None, scratch, ..self }
    }

    /// Runs a test program for at most `cpu_seconds`, within the memory limit.
    pub(super) fn run(&self, command: &mut Command, cpu_seconds: f64) -> io::Result<ProcessExit> {
        let memory_mib = self.build.tree.memory_mib;
        process::run(command, self.scratch, Limits { cpu_seconds: Some(cpu_seconds), memory_mib })
    }

    /// What runs a program; cargo is asked to build it if it is not there.
    pub(super) fn command(
        &self,
        arguments: &'static [&'static str],
        name: &str,
    ) -> Result<Command, Trouble> {
        let programs = self.build.programs(arguments)?;
        let program = programs.get(name).ok_or_else(|| Trouble::new(name, "it was not built"))?;
        let mut command = Command::new(program);
        command.current_dir(self.build.tree.root()).env_remove(planted::VARIABLE);
        command.env("FULL_SWEEPS", "1");
        command.envs(self.bug.map(|bug| (planted::VARIABLE, bug)));
        Ok(command)
    }
}
