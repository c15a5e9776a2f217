//! Measures ours beside other systems, in turns, and prints the ratios. A section is a module.

mod cluster;
mod print;
#[cfg(feature = "full")]
mod raft;
mod restart;
mod scale;
#[cfg(feature = "full")]
mod wal;
mod watch;

use std::path::PathBuf;
use std::process::ExitCode;

use benches::Result;
use benches::figure::Format;
use benches::place::Place;
use clap::{Parser, ValueEnum};

use crate::cluster::system::System;
use crate::cluster::tools::{self, Tool};
use crate::print::Printer;

/// Measures ours beside other systems, on the same work in the same run, and prints the ratios.
#[derive(Debug, Parser)]
#[command(name = "run", after_help = "For the full comparison with etcd, see `run etcd --help`.")]
struct Arguments {
    /// What to measure.
    #[arg(required = true)]
    sections: Vec<Section>,

    /// How to print: a table, or one JSON object a line.
    #[arg(short, long, default_value = "table")]
    output: Output,

    /// Take fewer turns: figures to look at, not to quote.
    #[arg(long)]
    quick: bool,

    /// Only the comparisons of raft and wal whose names contain this; `kvctl` omits etcd in watch.
    #[arg(long, default_value = "")]
    only: String,

    /// The directory in which to measure, on a real file system [default: beside this program]
    #[arg(long)]
    dir: Option<PathBuf>,

    /// Build etcd with Go first, for restart and watch.
    #[arg(long)]
    install: bool,

    /// The server binary for restart and watch [default: the one built with this program]
    #[arg(long, value_name = "FILE")]
    kvctl: Option<PathBuf>,

    #[command(flatten)]
    watch: watch::WatchOptions,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Section {
    /// The protocol beside raft-rs, and running replicas beside openraft.
    #[cfg(feature = "full")]
    Raft,
    /// A server that was killed, with a million keys, beside one of etcd.
    Restart,
    /// Ours as the work grows: servers, values, entries, snapshots, catching up, overload.
    Scale,
    /// The write-ahead log beside raft-engine and okaywal.
    #[cfg(feature = "full")]
    Wal,
    /// Many watchers of one prefix at 1,000 puts a second, beside etcd.
    Watch,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Output {
    Table,
    #[value(alias = "json")]
    Jsonl,
}

/// How thoroughly to measure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Care {
    Quick,
    Full,
}

/// What every section works with.
struct Session {
    place: Place,
    printer: Printer,
    care: Care,
    only: String,
    kvctl: Option<PathBuf>,
}

impl Session {
    /// Finds the server binary of a system.
    fn tool(&self, system: System) -> Result<Tool> {
        match (system, &self.kvctl) {
            (System::Kvctl, Some(program)) => tools::at(program),
            _ => tools::find(system),
        }
    }
}

fn run(arguments: Arguments) -> Result<()> {
    let format = match arguments.output {
        Output::Table => Format::Table,
        Output::Jsonl => Format::JsonLines,
    };
    let mut session = Session {
        place: Place::make(arguments.dir.as_deref())?,
        printer: Printer::new(format),
        care: if arguments.quick { Care::Quick } else { Care::Full },
        only: arguments.only,
        kvctl: arguments.kvctl,
    };
    if arguments.install {
        tools::install_etcd()?;
    }
    for section in arguments.sections {
        match section {
            #[cfg(feature = "full")]
            Section::Raft => raft::measure(&mut session)?,
            Section::Restart => restart::measure(&mut session)?,
            Section::Scale => scale::measure(&session)?,
            #[cfg(feature = "full")]
            Section::Wal => wal::measure(&mut session)?,
            Section::Watch => watch::measure(&mut session, &arguments.watch)?,
        }
    }
    Ok(())
}

fn main() -> ExitCode {
    match run(Arguments::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("run: {error}");
            ExitCode::FAILURE
        }
    }
}
