//! `wal`: the log of a server that does not run. Everything but `repair` only looks, through a disk
//! that cannot write.

mod dump;
mod format;
mod location;
mod progress;
mod repair;
mod stat;
mod verify;

pub(crate) use location::path as data_directory;

use crate::args::{Global, WalArgs, WalCommand};
use crate::failure::Failure;
use crate::output::{self, Answer};

/// `kvctl wal`.
pub(crate) fn run(global: &Global, args: WalArgs) -> Result<(), Failure> {
    match args.command {
        WalCommand::Stat(args) => stat::run(global, &args),
        WalCommand::Dump(args) => dump::run(global, &args),
        WalCommand::Verify(args) => verify::run(global, &args),
        WalCommand::Repair(args) => repair::run(global, &args),
    }
}

/// Prints an answer, and ends as it says. A reader that goes away early must not make a damaged log
/// look like a whole one.
fn conclude(
    global: &Global,
    answer: &dyn Answer,
    exit_result: Result<(), Failure>,
) -> Result<(), Failure> {
    let printed = output::print_stdout(answer, global.output);
    exit_result.and(printed)
}
