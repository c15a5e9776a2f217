//! Keeps etcd from starting in `member/`.
//!
//! The *file fence* is a regular file named `snap`. Launchers take such a directory for an empty or
//! a broken one, so from level 5 on it is exchanged with the *directory fence*:
//!
//! ```text
//! snap/README.kvctl   marks the directory as the fence
//! snap/db             a socket inode: it exists, but neither etcd nor a backup job can open it
//! wal/kvctl.wal       stops etcd if the socket is gone; `--wal-dir` gets one too
//! ```
//!
//! `kvctl.wal` is durable before the file fence is touched, so etcd cannot start after any step.
//! [`install`] can be repeated after a crash.
//!
//! The manual calls these files the *guard file*. A `db` that the server has not written is never
//! replaced, because an operator may have restored it.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileTypeExt;
use std::path::Path;

use wal::RealDisk;

use super::listing::FENCE_LOG;
use crate::server::log_directory::sync;
use crate::server::platform::{create_socket_inode, exchange};

pub(super) const FENCE: &str = "snap";
pub(super) const STAGED: &str = "snap.new";
/// The file that marks `member/snap` as the directory fence, once its `db` is not a database.
pub const README: &str = "README.kvctl";
const DATABASE: &str = "db";

/// The contents of the file `member/snap`. The directory fence recognizes its files by this text.
pub const FENCE_TEXT: &str = "This member runs kvctl. This file keeps etcd from starting here.\n";

const README_TEXT: &str = "This member runs kvctl, and its data is in ../kvctl. `db` is not a \
                           database: it keeps etcd from starting here.\nFor a backup, run `etcdctl \
                           snapshot save FILE`, or stop the server and run `kvctl snapshot save \
                           FILE --data DATA_DIR --format etcd`.\n";

/// Whether `snap` in this `member` directory is either fence, and has no database of etcd.
#[must_use]
pub fn is_fenced(member: &Path) -> bool {
    let snap = member.join(FENCE);
    let database = snap.join(DATABASE);
    let has_no_database = || match database.symlink_metadata() {
        Ok(found) if found.is_file() && found.len() == FENCE_TEXT.len() as u64 => {
            fs::read(&database).is_ok_and(|text| text == FENCE_TEXT.as_bytes())
        }
        Ok(found) => found.file_type().is_socket(),
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    };
    snap.is_file() || snap.join(README).is_file() && has_no_database()
}

/// Durably creates the file fence, unless there is a fence already.
pub(super) fn create(member: &Path) -> io::Result<()> {
    if !member.join(FENCE).is_dir() || !is_fenced(member) {
        return create_note(member, FENCE, FENCE_TEXT);
    }
    // tar drops sockets. A full disk must not prevent a start, and `install` reports the error.
    let _ = create_database(&member.join(FENCE));
    Ok(())
}

/// Creates or completes the directory fence. Returns whether it has replaced the file fence.
pub(super) fn install(member: &Path, wal_dir: Option<&Path>) -> io::Result<bool> {
    if !is_fenced(member) {
        return Err(io::Error::other("`snap` was removed or replaced"));
    }
    for directory in [&*member.join("wal")].into_iter().chain(wal_dir) {
        RealDisk::open(directory)?;
        create_note(directory, FENCE_LOG, FENCE_TEXT)?;
    }
    let (snap, staged) = (member.join(FENCE), member.join(STAGED));
    if staged.is_file() {
        fs::remove_file(&staged)?;
    }
    if snap.is_dir() {
        return create_database(&snap).map(|()| false);
    }
    RealDisk::open(&staged)?;
    create_note(&staged, README, README_TEXT)?;
    create_database(&staged)?;
    if exchange(&staged, &snap).is_ok() {
        sync(member)?;
        fs::remove_file(&staged)?;
    } else {
        fs::remove_file(&snap)?;
        fs::rename(&staged, &snap)?;
    }
    sync(member).map(|()| true)
}

fn create_database(snap: &Path) -> io::Result<()> {
    let database = snap.join(DATABASE);
    if !database.exists() && create_socket_inode(&database).is_err() {
        // etcd rejects a text file too, but would initialize an empty one.
        let temporary = database.with_extension("new");
        let mut file = File::create(&temporary)?;
        file.write_all(FENCE_TEXT.as_bytes())?;
        file.sync_all()?;
        fs::rename(temporary, database)?;
    }
    sync(snap)
}

/// Durably creates a file whose existence counts. Its text is for the operator.
pub(super) fn create_note(directory: &Path, name: &str, text: &str) -> io::Result<()> {
    let path = directory.join(name);
    if !path.is_file() {
        let mut file = File::create_new(path)?;
        // A full disk must not prevent a start, and the file may be empty.
        let _ = file.write_all(text.as_bytes());
    }
    sync(directory)
}
