//! Detects that the files of a data directory were copied. The file `origin` contains its own birth
//! time, or its inode number if the file system has no birth times. A copy of that file has another
//! one. A clone of the whole block device is not detected.
//!
//! Errors are ignored, because a full or failing disk must not prevent a start. A wrong suspicion
//! only means that peers must dial this server before it counts.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use crate::server::platform::birth_time;

const NAME: &str = "origin";

/// Whether the state was copied since [`record`]. Records a state that has no record yet.
pub(super) fn is_copy(state: &Path) -> bool {
    let path = state.join(NAME);
    match fs::read_to_string(&path) {
        Ok(recorded) if !recorded.is_empty() => Some(recorded) != fingerprint(&path),
        _ => {
            record(state);
            false
        }
    }
}

/// Declares these files to be the original.
pub(super) fn record(state: &Path) {
    let path = state.join(NAME);
    let _ = fs::File::options().append(true).create(true).open(&path).and_then(|file| {
        fs::write(&path, fingerprint(&path).unwrap_or_default())?;
        file.sync_data()
    });
}

fn fingerprint(path: &Path) -> Option<String> {
    match birth_time(path) {
        Some(time) => Some(format!("born {time:?}\n")),
        None => Some(format!("inode {}\n", path.metadata().ok()?.ino())),
    }
}
