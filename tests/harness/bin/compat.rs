//! Tries the program beside old versions of itself.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Parser, Subcommand};
use verify::compat::{program, record, upgrade};

/// Tries the present program beside that of a released commit.
#[derive(Debug, Parser)]
#[command(name = "compat", version)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Upgrade a cluster of that version, one server after the other: in part, back again, and
    /// whole, while clients of both versions write and read
    Upgrade {
        #[command(flatten)]
        old: Old,
        /// The binary to upgrade to [default: the present sources, which this program includes]
        #[arg(long, value_name = "FILE")]
        to: Option<PathBuf>,
    },
    /// Build that version unless it is cached, and print the path of its binary
    Build {
        /// The commit
        commit: String,
    },
    /// Have that version write data directories, and keep them in `tests/compat`
    Record {
        #[command(flatten)]
        old: Old,
        /// Only the directory of this name
        #[arg(long, value_name = "NAME")]
        only: Option<String>,
    },
}

/// The old version.
#[derive(Args, Debug)]
struct Old {
    /// The commit
    commit: String,
    /// Its program, if it was built before
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
}

impl Old {
    fn program(&self) -> Result<PathBuf, String> {
        let Some(path) = &self.program else { return program::of_commit(&self.commit) };
        // Commands run in other directories.
        path.canonicalize().map_err(|why| format!("cannot find {}: {why}", path.display()))
    }
}

fn run(command: &Command) -> Result<(), String> {
    match command {
        Command::Upgrade { old, to } => {
            let new = to.as_ref().map_or_else(std::env::current_exe, std::fs::canonicalize);
            let new = new.map_err(|why| format!("cannot find the new binary: {why}"))?;
            upgrade::upgrade(&old.program()?, &new)
        }
        Command::Build { commit } => {
            program::of_commit(commit).map(|path| println!("{}", path.display()))
        }
        Command::Record { old, only } => {
            record::record(&old.program()?, &program::name_of(&old.commit)?, only.as_deref())
        }
    }
}

fn main() -> ExitCode {
    // The new servers and clients need a program, and this one carries it.
    let first = std::env::args().nth(1).unwrap_or_default();
    let own = ["upgrade", "build", "record", "help", "--help", "-h", "--version", "-V"];
    if !own.contains(&first.as_str()) {
        return kvctl::main();
    }
    match run(&Arguments::parse().command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            eprintln!("compat: {why}");
            ExitCode::FAILURE
        }
    }
}
