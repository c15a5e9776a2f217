//! `backup`: an archive of base snapshots and of the log entries after them, from which any moment
//! can be restored. `docs/decisions/backup.md#continuous-backup` explains the design.
//!
//! Reading order: `layout` names the files, `envelope` encodes one, `storage` stores it, and
//! `archive` combines the three. `run` writes an archive. `catalog` finds what it can restore,
//! `replay` restores it, and `changes` lists what it has changed. `list`, `verify` and `extract`
//! are the commands that read it.

mod archive;
mod catalog;
mod changes;
mod envelope;
mod error;
mod extract;
mod keys;
mod layout;
mod list;
mod prefetch;
mod replay;
mod run;
mod storage;
#[cfg(test)]
mod tests;
mod verify;

pub(crate) use self::changes::{ArchivedRevision, ChangeQuery, read_changes};
pub(crate) use self::replay::{Target, restore};
use crate::args::{BackupCommand, Global};
use crate::failure::Failure;
use crate::runtime;

/// `kvctl backup`. Only `run` needs a cluster.
pub(crate) fn run(global: &Global, command: BackupCommand) -> Result<(), Failure> {
    match command {
        BackupCommand::Run(args) => runtime::block_on_until_exit(run::run(global, args)),
        BackupCommand::List(args) => list::run(&global.into(), &args),
        BackupCommand::Verify(args) => verify::run(&global.into(), &args),
        BackupCommand::Extract(args) => runtime::block_on(extract::run(global.into(), args)),
    }
}
