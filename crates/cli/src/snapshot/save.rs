//! `snapshot save`: the state of a running cluster, part by part into a file.

use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use kvstore::client::SnapshotStream;
use kvstore::wire::Consistency;
use kvstore::wire::snapshot::ExportFormat;
use raft::storage::{SnapshotError, SnapshotFile, SnapshotWriter};
use serde_json::{Value, json};
use wal::{Disk, RealDisk};

use super::etcd::EtcdSnapshot;
use super::file::split;
use super::unnamed::{self, Unnamed};
use super::{Described, hex};
use crate::args::{HashCheckArgs, SaveArgs, SnapshotFormat};
use crate::context::CommandContext;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Answer;

/// A file is synced after this many bytes. A burst of writes would stall a server on the same disk.
pub(super) const SYNC_BYTES: u64 = 1 << 20;

/// A saved file, and the ID of its cluster, which the file does not contain.
struct Saved {
    file: Described,
    cluster_id: Option<[u8; 16]>,
}

impl Answer for Saved {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        self.file.text(out)
    }

    fn json(&self) -> Value {
        let mut fields = self.file.fields();
        fields.insert("cluster_id".to_owned(), json!(self.cluster_id.map(|id| hex(&id))));
        fields.into()
    }
}

/// `kvctl snapshot save`.
pub(super) async fn save(context: &CommandContext, args: SaveArgs) -> Result<(), Failure> {
    let path = args.file;
    let consistency = if args.stale { Consistency::Stale } else { Consistency::Linearizable };
    if unnamed::is_meant(&path) {
        return save_to_stdout(context, consistency, args.format).await;
    }
    let (parent, name) = check_new_file(&path)?;
    if args.format == SnapshotFormat::Etcd {
        return save_for_etcd(context, consistency, (parent, &path)).await;
    }
    let disk = RealDisk::open(parent).map_err(|error| Failure::file("write to", parent, &error))?;
    context.confirm(&receive(context, disk, name, &path, consistency).await?)
}

/// Returns the directory and the name of a file that can be created.
pub(super) fn check_new_file(path: &Path) -> Result<(&Path, &str), Failure> {
    let (parent, name) = split(path)?;
    // To open a disk makes its directory, which is more than was asked for.
    let is_directory = std::fs::metadata(parent).map(|it| it.is_dir());
    if !is_directory.map_err(|error| Failure::file("write to", parent, &error))? {
        let what = format!("{} is not a directory", parent.display());
        return Err(Failure::usage(what));
    }
    // A directory, or a link to nowhere, has the name as well as a file.
    if std::fs::symlink_metadata(path).is_ok() {
        return Err(taken(path));
    }
    Ok((parent, name))
}

pub(super) fn check_stdout(hint: &str) -> Result<(), Failure> {
    if !io::stdout().is_terminal() {
        return Ok(());
    }
    Err(Failure::usage("cannot write a binary snapshot to a terminal; nothing was saved")
        .hint(hint))
}

/// What it is goes to stderr, since the snapshot itself goes to stdout.
async fn save_to_stdout(
    context: &CommandContext,
    consistency: Consistency,
    format: SnapshotFormat,
) -> Result<(), Failure> {
    check_stdout("redirect the output: kvctl snapshot save - | gzip > FILE")?;
    if format == SnapshotFormat::Etcd {
        let no_room = |error| unnamed::no_room(&std::env::temp_dir(), &error);
        let file = tempfile::tempfile().map_err(no_room)?;
        let saved = receive_for_etcd(context, consistency, &file, Path::new(unnamed::NAME)).await?;
        Unnamed::of(file).print().await?;
        return context.confirm_on_stderr(&saved.description());
    }
    let file = Unnamed::new()?;
    let disk = Arc::clone(&file);
    let saved =
        receive(context, disk, unnamed::NAME, Path::new(unnamed::NAME), consistency).await?;
    file.print().await?;
    context.confirm_on_stderr(&saved)
}

/// Takes the state of the cluster into a file on this disk. Messages call it `path`.
async fn receive(
    context: &CommandContext,
    disk: Arc<dyn Disk>,
    name: &str,
    path: &Path,
    consistency: Consistency,
) -> Result<Saved, Failure> {
    let mut stream = context.client().cluster().snapshot(consistency).await?;
    let point = stream.point().clone();
    let writer = SnapshotWriter::begin(disk.clone(), name, std::process::id(), point);
    let mut writer = writer.map_err(|error| failure(path, error))?;
    let mut bytes: u64 = 0;
    while let Some(state) = stream.next().await? {
        if bytes == 0 {
            writer.set_state_version(kvstore::read_state_version(&state));
        }
        writer.write(&state).map_err(|error| failure(path, error))?;
        bytes = count_received(context, &stream, bytes, &state);
    }
    writer.finish(stream.hash().unwrap_or_default()).map_err(|error| failure(path, error))?;
    let file = SnapshotFile::open(&*disk, name).map_err(|error| failure(path, error))?;
    let summary = file.read_state(|input| kvstore::read_summary(input));
    let summary = Some(summary.map_err(|error| failure(path, error))?);
    let path = path.display().to_string();
    let file = Described { path, metadata: file.metadata(), summary };
    Ok(Saved { file, cluster_id: stream.cluster_id() })
}

/// Returns the size after `chunk`, and reports each 256 MiB.
fn count_received(
    context: &CommandContext,
    from: &SnapshotStream,
    before: u64,
    chunk: &[u8],
) -> u64 {
    let bytes = before + chunk.len() as u64;
    if bytes >> 28 > before >> 28 {
        context.note(&format!("received {} MiB from {}", bytes >> 20, from.server()));
    }
    bytes
}

/// The file gets its name only when it is complete and verified.
async fn save_for_etcd(
    context: &CommandContext,
    consistency: Consistency,
    (parent, path): (&Path, &Path),
) -> Result<(), Failure> {
    let failed = |source| failure(path, SnapshotError::Write { path: String::new(), source });
    let partial = tempfile::Builder::new().suffix(".part").tempfile_in(parent).map_err(failed)?;
    let saved = receive_for_etcd(context, consistency, partial.as_file(), path).await?;
    partial.as_file().sync_all().map_err(failed)?;
    wal::rename_new(partial.path(), path).map_err(failed)?;
    File::open(parent).and_then(|directory| directory.sync_all()).map_err(failed)?;
    context.confirm(&saved.description())
}

/// Writes the state to `file` in etcd's format, and reads it back. Messages call it `path`.
async fn receive_for_etcd(
    context: &CommandContext,
    consistency: Consistency,
    file: &File,
    path: &Path,
) -> Result<EtcdSnapshot, Failure> {
    let failed = |source| failure(path, SnapshotError::Write { path: String::new(), source });
    let (mut stream, mut bytes) =
        (context.client().cluster().export(consistency, ExportFormat::Etcd).await?, 0);
    while let Some(chunk) = stream.next().await? {
        file.write_all_at(&chunk, bytes).map_err(failed)?;
        if bytes % SYNC_BYTES + chunk.len() as u64 >= SYNC_BYTES {
            file.sync_data().map_err(failed)?;
        }
        bytes = count_received(context, &stream, bytes, &chunk);
    }
    let check = HashCheckArgs { skip_hash_check: false };
    EtcdSnapshot::open(file.try_clone().map_err(failed)?, path, check, &context.into())
}

fn taken(path: &Path) -> Failure {
    Failure::new(Exit::Refused, format!("{} already exists", path.display()))
        .detail("nothing was saved")
        .hint("choose another name, or move the existing file")
}

pub(super) fn failure(path: &Path, error: SnapshotError) -> Failure {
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
