//! `backup`: the commands that write and read an archive. The crate `archive` does the work.

mod etcd;
mod extract;
mod failure;
mod list;
mod run;
mod verify;

use std::sync::Arc;

use archive::{Archive, Destination, Keys, Target};
use kvstore::Revision;

pub(crate) use self::failure::check_coverage;
use crate::args::{BackupCommand, Global, ReadArchiveArgs, StorageArgs};
use crate::failure::Failure;
use crate::local_time::TimePoint;
use crate::runtime;
use crate::snapshot::Console;

/// `kvctl backup`. Only `run` needs a cluster.
pub(crate) fn run(global: &Global, command: BackupCommand) -> Result<(), Failure> {
    match command {
        BackupCommand::Run(args) => runtime::block_on_until_exit(run::run(global, args)),
        BackupCommand::List(args) => list::run(&global.into(), &args),
        BackupCommand::Verify(args) => verify::run(&global.into(), &args),
        BackupCommand::Extract(args) => runtime::block_on(extract::run(global.into(), args)),
    }
}

/// Opens an archive for reading.
pub(crate) fn open(
    (destination, storage): (&Destination, &StorageArgs),
    keys: &ReadArchiveArgs,
    console: &Console,
) -> Result<Arc<Archive>, Failure> {
    let keys = Keys::for_reading(&keys.identity)?;
    Ok(Archive::open(destination, &storage.into(), keys, Arc::new(console.clone()))?)
}

/// The target of `--rev` and `--time`.
pub(crate) fn target(revision: Option<Revision>, time: Option<TimePoint>) -> Target {
    match (revision, time) {
        (Some(revision), _) => Target::Revision(revision),
        (None, Some(TimePoint::At(time_ms))) => Target::Time(time_ms),
        (None, Some(TimePoint::Now) | None) => Target::Latest,
    }
}
