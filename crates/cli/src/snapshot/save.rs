//! `snapshot save`: the state of a running cluster, part by part into a file.

use std::io::{self, IsTerminal};
use std::path::Path;
use std::sync::Arc;

use kvstore::wire::Consistency;
use raft::storage::{SnapshotError, SnapshotFile, SnapshotWriter};
use wal::{Disk, RealDisk};

use super::Described;
use super::file::split;
use super::unnamed::{self, Unnamed};
use crate::args::SaveArgs;
use crate::context::CommandContext;
use crate::exit::Exit;
use crate::failure::Failure;

/// `kvctl snapshot save`.
pub(super) async fn save(context: &CommandContext, args: SaveArgs) -> Result<(), Failure> {
    let path = args.file;
    if unnamed::is_meant(&path) {
        return save_to_stdout(context, args.stale).await;
    }
    let (parent, name) = split(&path)?;
    // To open a disk makes its directory, which is more than was asked for.
    let is_directory = std::fs::metadata(parent).map(|it| it.is_dir());
    if !is_directory.map_err(|error| Failure::file("write to", parent, &error))? {
        let what = format!("{} is not a directory", parent.display());
        return Err(Failure::usage(what));
    }
    // A directory, or a link to nowhere, has the name as well as a file.
    if std::fs::symlink_metadata(&path).is_ok() {
        return Err(taken(&path));
    }
    let disk = RealDisk::open(parent).map_err(|error| Failure::file("write to", parent, &error))?;
    context.confirm(&receive(context, disk, name, &path, args.stale).await?)
}

/// What it is goes to stderr, since the snapshot itself goes to stdout.
async fn save_to_stdout(context: &CommandContext, stale: bool) -> Result<(), Failure> {
    if io::stdout().is_terminal() {
        return Err(Failure::usage(
            "cannot write a binary snapshot to a terminal; nothing was saved",
        )
        .hint("redirect the output: kvctl snapshot save - | gzip > FILE"));
    }
    let file = Unnamed::new()?;
    let disk = Arc::clone(&file);
    let saved = receive(context, disk, unnamed::NAME, Path::new(unnamed::NAME), stale).await?;
    file.print().await?;
    context.confirm_on_stderr(&saved)
}

/// Takes the state of the cluster into a file on this disk. Messages call it `path`.
async fn receive(
    context: &CommandContext,
    disk: Arc<dyn Disk>,
    name: &str,
    path: &Path,
    stale: bool,
) -> Result<Described, Failure> {
    let consistency = match stale {
        true => Consistency::Stale,
        false => Consistency::Linearizable,
    };
    let mut stream = context.client().cluster().snapshot(consistency).await?;
    let point = stream.point().clone();
    let writer = SnapshotWriter::begin(disk.clone(), name, std::process::id(), point);
    let mut writer = writer.map_err(|error| failure(path, error))?;
    let mut told = 0;
    let mut bytes: u64 = 0;
    while let Some(state) = stream.next().await? {
        if bytes == 0 {
            writer.set_state_version(kvstore::read_state_version(&state));
        }
        writer.write(&state).map_err(|error| failure(path, error))?;
        bytes += state.len() as u64;
        if bytes >> 28 > told {
            told = bytes >> 28;
            context.note(&format!("received {} MiB from {}", bytes >> 20, stream.server()));
        }
    }
    writer.finish(stream.hash().unwrap_or_default()).map_err(|error| failure(path, error))?;
    let file = SnapshotFile::open(&*disk, name).map_err(|error| failure(path, error))?;
    let summary = file.read_state(|input| kvstore::read_summary(input));
    let summary = Some(summary.map_err(|error| failure(path, error))?);
    let path = path.display().to_string();
    Ok(Described { path, metadata: file.metadata(), summary })
}

fn taken(path: &Path) -> Failure {
    Failure::new(Exit::Refused, format!("{} already exists", path.display()))
        .detail("nothing was saved")
        .hint("choose another name, or move the existing file")
}

fn failure(path: &Path, error: SnapshotError) -> Failure {
    match error {
        SnapshotError::Write { source, .. } if source.kind() == io::ErrorKind::AlreadyExists => {
            taken(path)
        }
        SnapshotError::Write { source, .. } => {
            Failure::file("save the snapshot to", path, &source).detail("no partial file was kept")
        }
        error => Failure::from_text(Exit::Damaged, &error.to_string())
            .detail("the saved data differs from what the server sent")
            .hint("save the snapshot again"),
    }
}
