//! Finds a server's state in its data directory.
//!
//! `kvctl serve` keeps the state in the data directory itself. etcd's runbooks delete and copy
//! `DATA/member`, so with etcd's flags the state is below that:
//!
//! ```text
//! DATA/member/kvctl/   the state, with the same files as a flat data directory
//! DATA/member/snap     the `fence`, which keeps etcd from starting
//! ```
//!
//! Earlier releases have only the flat layout. `upgrade` moves their state, and `schedule` decides
//! when.

pub(super) mod fence;
pub(super) mod listing;
pub(super) mod schedule;
#[cfg(test)]
mod tests;
pub(super) mod upgrade;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use raft::storage::{DataDirError, check_restore_disk, check_restore_target};
use wal::{ReadOnlyDisk, RealDisk};

pub use self::fence::{FENCE_TEXT, README as FENCE_README, is_fenced};
pub use self::listing::FENCE_LOG;
use self::listing::{has_extension, has_name};
use super::error::ServeError;
use super::etcd_data;
use crate::config::check_directory;

const MEMBER: &str = "member";
const STATE: &str = "kvctl";

/// Where a server puts its state if its data directory has none yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Layout {
    /// In the data directory itself.
    #[default]
    Flat,
    /// Below `member/`. A flat directory is converted once no earlier release can open it.
    Member,
}

/// A data directory that is ready to be opened.
#[derive(Debug)]
#[non_exhaustive]
pub struct Prepared {
    /// The directory of the state.
    pub state: PathBuf,
    /// What the operator must know about a move that was pending.
    pub warning: Option<String>,
}

impl Layout {
    /// Returns the directory of the state in `data`, whichever layout it has. It changes nothing.
    ///
    /// # Errors
    /// The directory has two states, or an incomplete one.
    pub fn locate(self, data: &Path) -> Result<PathBuf, ServeError> {
        self.find(data).map_err(|source| failed(data, source))
    }

    /// Completes a pending move, and creates the directory of the state if it is missing.
    ///
    /// # Errors
    /// As for [`locate`](Self::locate), and if the directory is etcd's or the disk failed.
    pub fn prepare(self, data: &Path) -> Result<Prepared, ServeError> {
        etcd_data::refuse(data)?;
        let warning = finish_move(data)?;
        let state = self.locate(data)?;
        let created = match state == member_state(data) {
            true => create_member(data),
            false => RealDisk::open(&state).map(drop),
        };
        created.map_err(|source| failed(data, source))?;
        Ok(Prepared { state, warning })
    }

    /// Returns the directory into which a snapshot is restored. It changes nothing.
    ///
    /// # Errors
    /// The data directory is not empty, except for an empty `member` or an unfinished restore.
    pub fn locate_for_restore(self, data: &Path) -> Result<PathBuf, ServeError> {
        etcd_data::refuse(data)?;
        let state = self.locate(data)?;
        if state == member_state(data) {
            check_directory(data)?;
            let entries = fs::read_dir(data).into_iter().flatten().flatten();
            let names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
            let names: Vec<String> = names.filter(|name| name != MEMBER).collect();
            check_restore_target(&data.display().to_string(), &names)?;
        }
        check_restore_directory(&state).map(|()| state)
    }

    fn find(self, data: &Path) -> io::Result<PathBuf> {
        // Tools are also given `member` itself, or a copy of it.
        if is_fenced(data) && data.join(STATE).is_dir() {
            return upgrade::check_complete(data).map(|()| data.join(STATE));
        }
        if is_member_state(data) {
            return Ok(data.to_owned());
        }
        if let Some(state) = upgrade::locate(data)? {
            return Ok(state);
        }
        let below = member_state(data);
        match (has_state(data)?, has_state(&below)?) {
            (true, true) => Err(io::Error::other(
                "it has the data of two members, one in the directory itself and one in `member`\n\
                 hint: to use the first, move `member` away; to use the second, move all other \
                 files away",
            )),
            (true, false) => Ok(data.to_owned()),
            (false, _) if self == Layout::Member || below.exists() => Ok(below),
            (false, _) => Ok(data.to_owned()),
        }
    }
}

/// Completes a pending move of the state to `member/`, and returns a warning about it.
///
/// # Errors
/// A server runs in the directory, or the disk failed.
pub fn finish_move(data: &Path) -> Result<Option<String>, ServeError> {
    upgrade::finish(data).map_err(|source| match source.kind() {
        io::ErrorKind::WouldBlock => {
            let path = data.join(upgrade::LOCK).display().to_string();
            DataDirError::InUse { path }.into()
        }
        _ => failed(data, source),
    })
}

/// Checks that a snapshot can be restored into this directory, and changes nothing.
///
/// # Errors
/// It is not empty or cannot be read, or a server would refuse its name.
pub(super) fn check_restore_directory(directory: &Path) -> Result<(), ServeError> {
    check_directory(directory)?;
    // A later mount would hide the restored data.
    super::mounts::refuse_unmounted(directory).map_err(|source| failed(directory, source))?;
    match fs::read_dir(directory).and_then(|_| ReadOnlyDisk::open(directory)) {
        Ok(disk) => Ok(check_restore_disk(&*disk)?),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(source) => Err(failed(directory, source)),
    }
}

fn failed(data: &Path, source: io::Error) -> ServeError {
    ServeError::Data { path: data.to_owned(), source }
}

fn member_state(data: &Path) -> PathBuf {
    data.join(MEMBER).join(STATE)
}

/// Whether `directory` is `member/kvctl`. It must not get a `member` of its own.
pub(super) fn is_member_state(directory: &Path) -> bool {
    directory.ends_with(STATE) && directory.parent().is_some_and(is_fenced)
}

/// Whether a server has used this very directory. Any remains count, because a server that has lost
/// some of its files must report that, and not start empty in the other layout.
pub(super) fn has_state(directory: &Path) -> io::Result<bool> {
    let is_evidence = |name: &str| {
        matches!(name, "identity" | "founding" | "boots" | "restoring" | "lost-history")
            || is_numbered(name, "recovered-")
            || is_numbered(name, "identity.before-")
    };
    Ok(has_name(directory, is_evidence)?
        || has_extension(&directory.join("log"), &["wal"])
        || has_extension(&directory.join("snapshots"), &["own", "received"]))
}

fn is_numbered(name: &str, prefix: &str) -> bool {
    name.strip_prefix(prefix).is_some_and(|rest| rest.starts_with(|it: char| it.is_ascii_digit()))
}

fn create_member(data: &Path) -> io::Result<()> {
    let member = data.join(MEMBER);
    RealDisk::open(&member)?;
    fence::create(&member)?;
    RealDisk::open(member.join(STATE)).map(drop)
}
