//! Makes a file of standard input, because a snapshot is not read in one direction. The size in its
//! header bounds the copy of a pipe, so that an endless stream cannot fill the disk.

use std::fs::File;
use std::io::{self, IsTerminal, Read, Seek, Write};
use std::os::fd::AsFd;
use std::path::Path;

use raft::storage::SnapshotFile;

use super::etcd;
use super::unnamed::no_room;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::file_kind::FileKind;

const HEADER_BYTES: u64 = 512;

/// How much is read beyond the size in the header, or without a header. A snapshot has a second
/// header at its end, so input with a corrupt start may still be usable.
const EXCESS_BYTES_MAX: u64 = 16 << 20;

/// The same for etcd's database, whose file includes 16 MiB or more of preallocated space.
const ETCD_EXCESS_BYTES_MAX: u64 = 64 << 20;

/// Returns a file with the content of standard input. `piped` is the command that reads it.
///
/// A pipe is buffered in `TMPDIR` if that is set, and else preferably in `directory`.
pub(super) fn stdin_as_file(piped: &str, directory: Option<&Path>) -> Result<File, Failure> {
    if io::stdin().is_terminal() {
        return Err(Failure::usage("cannot read `-`: standard input is a terminal").hint(
            "pipe a snapshot to the command, for example: gunzip -c FILE | kvctl snapshot verify -",
        ));
    }
    let unreadable = |error| Failure::file("read", Path::new("standard input"), &error);
    let mut stdin = File::from(io::stdin().as_fd().try_clone_to_owned().map_err(unreadable)?);
    if stdin.metadata().map_err(unreadable)?.is_file() && stdin.stream_position().ok() == Some(0) {
        return Ok(stdin);
    }
    let preferred = directory.filter(|_| std::env::var_os("TMPDIR").is_none());
    let created = preferred.and_then(|it| Some((tempfile::tempfile_in(it).ok()?, it.to_owned())));
    let (buffer, directory) = match created {
        Some(created) => created,
        None => {
            let directory = std::env::temp_dir();
            (tempfile::tempfile().map_err(|error| no_room(&directory, &error))?, directory)
        }
    };
    copy(&stdin, &buffer, piped).map_err(|error| no_room(&directory, &error))??;
    Ok(buffer)
}

/// The inner error says why the input cannot be a snapshot.
fn copy(stdin: &File, mut to: &File, piped: &str) -> io::Result<Result<(), Failure>> {
    let mut head = Vec::new();
    stdin.take(HEADER_BYTES).read_to_end(&mut head)?;
    to.write_all(&head)?;
    let ends_within = |limit: u64| io::copy(&mut stdin.take(limit), &mut { to }).map(|n| n < limit);
    let mut declared = SnapshotFile::declared_bytes(&head);
    if ends_within(declared.unwrap_or(0).saturating_add(EXCESS_BYTES_MAX))? {
        return Ok(Ok(()));
    }
    // Both meta pages of an etcd snapshot have been copied by now.
    if let (None, Some(bytes)) = (declared, etcd::declared_bytes(to)) {
        if ends_within((bytes + ETCD_EXCESS_BYTES_MAX).saturating_sub(EXCESS_BYTES_MAX))? {
            return Ok(Ok(()));
        }
        declared = Some(bytes);
    }
    if let Some(bytes) = declared {
        let what = format!("standard input is longer than the {bytes} bytes of its snapshot");
        return Ok(Err(
            Failure::new(Exit::Damaged, what).hint("pipe one snapshot and nothing else")
        ));
    }
    let failure =
        Failure::new(Exit::Damaged, "standard input does not start with a snapshot header");
    let is_other = |kind: &FileKind| ![FileKind::Snapshot, FileKind::EtcdSnapshot].contains(kind);
    Ok(Err(match FileKind::detect(&head).filter(is_other) {
        Some(kind) => {
            let [what, next] = kind.explain(Path::new("-"), piped);
            failure.detail(what).hint(next)
        }
        None => failure.hint("if it is a corrupt snapshot, save it to a file and pass that file"),
    }))
}
