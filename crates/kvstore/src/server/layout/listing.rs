//! Looks for names in a directory that may be missing.

use std::fs;
use std::io;
use std::io::ErrorKind::{NotADirectory, NotFound};
use std::path::Path;

/// A part of the fence. etcd takes this file for a log, but cannot parse its name.
pub const FENCE_LOG: &str = "kvctl.wal";

/// A directory that cannot be read must not be taken for an empty one.
pub(super) fn has_name(directory: &Path, matches: impl Fn(&str) -> bool) -> io::Result<bool> {
    let entries = match fs::read_dir(directory) {
        Err(error) if matches!(error.kind(), NotFound | NotADirectory) => return Ok(false),
        entries => entries?,
    };
    for entry in entries {
        if entry?.file_name().to_str().is_some_and(&matches) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The directory may be one of the operator's, which the server cannot read.
pub(super) fn has_extension(directory: &Path, extensions: &[&str]) -> bool {
    let matches = |name: &str| name.rsplit_once('.').is_some_and(|it| extensions.contains(&it.1));
    has_name(directory, matches).unwrap_or(false)
}

/// Whether the directory has a log file other than that of the fence.
pub(crate) fn has_log(directory: &Path) -> bool {
    has_name(directory, is_log).unwrap_or(false)
}

pub(crate) fn is_log(name: &str) -> bool {
    name != FENCE_LOG && Path::new(name).extension().is_some_and(|it| it == "wal")
}
