//! Copies a snapshot from standard input. The size in its header bounds the copy, so that an
//! endless stream cannot fill the disk.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsFd;
use std::path::Path;

use raft::storage::SnapshotFile;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::file_kind::FileKind;

const HEADER_BYTES: u64 = 512;

/// How much is read beyond the size in the header, or without a header. A snapshot has a second
/// header at its end, so input with a corrupt start may still be usable.
const EXCESS_BYTES_MAX: u64 = 16 << 20;

/// Copies standard input to `to`. The inner error says why the input cannot be a snapshot. `piped`
/// is the command that reads it.
pub(super) fn copy_stdin(mut to: &File, piped: &str) -> io::Result<Result<(), Failure>> {
    let mut stdin = File::from(io::stdin().as_fd().try_clone_to_owned()?);
    let mut head = Vec::new();
    (&stdin).take(HEADER_BYTES).read_to_end(&mut head)?;
    to.write_all(&head)?;
    let declared = SnapshotFile::declared_bytes(&head);
    let file_bytes = Some(stdin.metadata()?).filter(|it| it.is_file()).map(|it| it.len());
    let limit = file_bytes.or(declared).unwrap_or(0).saturating_add(EXCESS_BYTES_MAX);
    if io::copy(&mut (&mut stdin).take(limit), &mut to)? < limit {
        return Ok(Ok(()));
    }
    if let Some(bytes) = declared {
        let what = format!("standard input is longer than the {bytes} bytes of its snapshot");
        return Ok(Err(
            Failure::new(Exit::Damaged, what).hint("pipe one snapshot and nothing else")
        ));
    }
    let failure =
        Failure::new(Exit::Damaged, "standard input does not start with a snapshot header");
    Ok(Err(match FileKind::detect(&head).filter(|kind| *kind != FileKind::Snapshot) {
        Some(kind) => {
            let [what, next] = kind.explain(Path::new("-"), piped);
            failure.detail(what).hint(next)
        }
        None => failure.hint("if it is a corrupt snapshot, save it to a file and pass that file"),
    }))
}
