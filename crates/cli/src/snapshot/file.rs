//! Inspects and verifies a snapshot file in kvctl's format.

use std::io::{self, Write};
use std::path::Path;

use kvstore::store::SnapshotSummary;
use kvstore::{read_saved_state, read_summary};
use raft::storage::{CORRUPT_RANGES_MAX, CorruptRange, SnapshotError, SnapshotFile};
use serde_json::{Value, json};

use super::Described;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{Answer, Format, print_stdout};
use crate::quote::quoted;

/// The directory that a file is in, and its name there.
pub(super) fn split(path: &Path) -> Result<(&Path, &str), Failure> {
    let name = path.file_name().and_then(|name| name.to_str());
    let name =
        name.ok_or_else(|| Failure::usage(format!("{} is not a valid file name", path.display())))?;
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    Ok((parent.unwrap_or(Path::new(".")), name))
}

/// Checks every byte of the state.
pub(super) fn check(file: &SnapshotFile, path: &Path) -> Result<SnapshotSummary, Failure> {
    summary(file, path).map_err(|failure| {
        failure.hint(format!("list all corrupt ranges: kvctl snapshot verify {}", quoted(path)))
    })
}

pub(super) fn failure(error: &SnapshotError) -> Failure {
    let exit = match error {
        SnapshotError::Damaged { .. } => Exit::Damaged,
        SnapshotError::Exhausted { .. }
        | SnapshotError::Version { .. }
        | SnapshotError::Write { .. }
        | SnapshotError::Stopped => Exit::Unexpected,
    };
    Failure::from_text(exit, &error.to_string())
}

/// Reads what is in the state, which must be of the entry that the header names.
fn summary(file: &SnapshotFile, path: &Path) -> Result<SnapshotSummary, Failure> {
    let summary = read_saved_state(file, read_summary).map_err(|error| failure(&error))?;
    let index = file.metadata().position.index;
    match summary.applied == index.0 {
        true => Ok(summary),
        false => {
            let what = format!(
                "{}: the state is at entry {}, but the header specifies entry {index}",
                path.display(),
                summary.applied
            );
            Err(Failure::new(Exit::Damaged, what))
        }
    }
}

/// `kvctl snapshot inspect`.
pub(super) fn inspect(format: Format, file: &SnapshotFile, path: &Path) -> Result<(), Failure> {
    let read = summary(file, path);
    let summary = read.as_ref().ok().copied();
    let described =
        Described { path: path.display().to_string(), metadata: file.metadata(), summary };
    print_stdout(&described, format)?;
    read.map(|_| ())
        .map_err(|failure| failure.hint("list all corrupt ranges: kvctl snapshot verify"))
}

/// What was found.
struct VerifyReport {
    path: String,
    bytes: u64,
    corrupt_ranges: Vec<CorruptRange>,
}

impl Answer for VerifyReport {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        for CorruptRange { offset, bytes, what } in &self.corrupt_ranges {
            writeln!(out, "offset {offset}, {bytes} bytes: {what}")?;
        }
        match self.corrupt_ranges.is_empty() {
            true => writeln!(out, "{} is intact, {} bytes", self.path, self.bytes),
            false => Ok(()),
        }
    }

    fn json(&self) -> Value {
        let corrupt_ranges = self.corrupt_ranges.iter().map(|CorruptRange { offset, bytes, what }| {
            json!({ "offset": offset, "bytes": bytes, "what": what })
        });
        json!({
            "file": self.path,
            "bytes": self.bytes,
            "whole": self.corrupt_ranges.is_empty(),
            "damaged": corrupt_ranges.collect::<Vec<_>>(),
        })
    }
}

/// `kvctl snapshot verify`.
pub(super) fn verify(format: Format, file: &SnapshotFile, path: &Path) -> Result<(), Failure> {
    let corrupt_ranges = file.corrupt_ranges();
    let count = corrupt_ranges.len();
    let shown = path.display().to_string();
    if corrupt_ranges.is_empty() {
        // Every byte is as it was written; what was written must be a state as well.
        summary(file, path)?;
    }
    let report = VerifyReport { path: shown.clone(), bytes: file.metadata().bytes, corrupt_ranges };
    print_stdout(&report, format)?;
    match count {
        0 => Ok(()),
        CORRUPT_RANGES_MAX => {
            let what = format!("{shown} is corrupt in at least {count} places");
            Err(Failure::new(Exit::Damaged, what))
        }
        count => Err(Failure::new(Exit::Damaged, format!("{shown} is corrupt in {count} places"))),
    }
}
