//! Detects that the files of a data directory were copied. The file `origin` contains its own birth
//! time, or its inode number if the file system has no birth times. A copy of that file has another
//! one. A clone of the whole block device is not detected.
//!
//! Errors are ignored, because a full or failing disk must not prevent a start. A wrong suspicion
//! only means that peers must dial this server before it counts.

use std::fs;
use std::io::Write;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

use crate::membership::Origin;
use crate::server::platform::birth_time;

const NAME: &str = "origin";

/// The contents of the file once the directory has been in use next to its original.
const DUPLICATE: &str = "this copy has run at the same time as its original\n";

/// Compares the files with their record. Files without a record become the original.
pub(super) fn read(state: &Path) -> Origin {
    let path = state.join(NAME);
    match fs::read_to_string(&path).unwrap_or_default() {
        recorded if recorded.is_empty() => {
            record(state);
            Origin::Original
        }
        recorded if recorded == DUPLICATE => Origin::Duplicate,
        recorded if Some(&recorded) == fingerprint(&path).as_ref() => Origin::Original,
        _ => Origin::Copied,
    }
}

/// Declares these files to be the original.
pub(super) fn record(state: &Path) {
    write(state, |path| fingerprint(path).unwrap_or_default());
}

pub(super) fn mark_as_duplicate(state: &Path) {
    write(state, |_| DUPLICATE.to_owned());
}

/// Overwrites the file in place, so that it keeps its birth time and its inode.
fn write(state: &Path, contents: impl FnOnce(&Path) -> String) {
    let path = state.join(NAME);
    let file = fs::File::options().write(true).create(true).truncate(true).mode(0o600).open(&path);
    let _ = file.and_then(|mut file| {
        file.write_all(contents(&path).as_bytes())?;
        file.sync_data()
    });
}

fn fingerprint(path: &Path) -> Option<String> {
    match birth_time(path) {
        Some(time) => Some(format!("born {time:?}\n")),
        None => Some(format!("inode {}\n", path.metadata().ok()?.ino())),
    }
}
