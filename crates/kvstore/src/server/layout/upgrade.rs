//! Moves the state of a flat data directory below `member/`.
//!
//! While the server runs, [`begin`] records that the move is due:
//!
//! 1. Create `member/` with the file `incomplete`. Earlier releases no longer start.
//! 2. Create `moving-to-member`. From now on the flat files count only while `member/incomplete`
//!    exists, so deleting or replacing `member/` has the same effect as after the move.
//!
//! When no server runs, [`finish`] continues:
//!
//! 3. Rename each file to `member/kvctl/`.
//! 4. Delete `member/incomplete`.
//! 5. Delete `moving-to-member`.
//!
//! Each step is durable before the next, and is repeated after a crash. No step deletes data.
//!
//! The files move only after the server has stopped, because a running server opens them by their
//! paths. They are renamed and never copied, so that no second copy of the identity can vote.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use wal::RealDisk;

use super::fence::create_note;
use super::listing::has_name;
use super::{MEMBER, create_member, is_numbered, member_state};
use crate::server::log_directory::sync;

pub(super) const LOCK: &str = "LOCK";
pub(super) const INCOMPLETE: &str = "incomplete";
pub(super) const MOVING: &str = "moving-to-member";
/// Receives the flat files if the operator has deleted or replaced `member/` before the move.
pub(super) const REMOVED: &str = "removed-member";
pub(in crate::server) const IDENTITY: &str = "identity";

const NOTE: &str = "kvctl moves its files into member/kvctl when it next stops or starts. Until \
                    then, copy the whole data directory.\n";

/// The server's files. Others belong to the operator and stay, and so does the certificate of
/// auto-TLS, which clients may read.
pub(in crate::server) fn is_state(name: &str) -> bool {
    const NAMES: [&str; 22] = [
        IDENTITY,
        "founding",
        "founded-at",
        "stopped-at",
        "boots",
        "accused",
        "quarantined",
        "suspect",
        "lost-history",
        "restoring",
        "stale-address",
        "origin",
        "rivals",
        "yielded-to",
        "snapshots",
        "log",
        "log.link",
        "log.moving",
        "log.moved-away",
        "reset-root",
        "reset-root.result",
        "force-new-cluster.done",
    ];
    const NUMBERED: [&str; 4] = ["set-aside-", "identity.before-", "recovered-", "log.backup-"];
    NAMES.contains(&name.strip_suffix(".new").unwrap_or(name))
        || NUMBERED.iter().any(|prefix| is_numbered(name, prefix))
}

/// Steps 1 and 2. The caller holds the lock of the flat directory.
pub(super) fn begin(data: &Path) -> io::Result<()> {
    let member = data.join(MEMBER);
    RealDisk::open(&member)?;
    create_note(&member, INCOMPLETE, NOTE)?;
    create_member(data)?;
    create_note(data, MOVING, NOTE)
}

/// Where the state is during a move; `None` if no move has begun.
pub(super) fn locate(data: &Path) -> io::Result<Option<PathBuf>> {
    let (member, below) = (data.join(MEMBER), member_state(data));
    match (member.join(INCOMPLETE).exists(), data.join(MOVING).exists()) {
        (false, false) => Ok(None),
        (false, true) => Ok(Some(below)),
        (true, _) if data.join(IDENTITY).exists() && !has_name(&below, is_state)? => {
            Ok(Some(data.to_owned()))
        }
        (true, true) => Err(io::Error::other(
            "the move of its files to `member` was interrupted\nhint: start the server once, stop \
             it, and try again",
        )),
        (true, false) => check_complete(&member).map(|()| None),
    }
}

/// Fails for a `member` directory that was separated from the flat files.
pub(super) fn check_complete(member: &Path) -> io::Result<()> {
    if !member.join(INCOMPLETE).exists() {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "{} is incomplete, because the server had not moved its files there yet\nhint: use the \
         whole data directory that it came from; if that has a directory `{REMOVED}`, the files \
         are in there",
        member.display()
    )))
}

/// Steps 3 to 5, if a move has begun. Returns a warning for the operator.
pub(super) fn finish(data: &Path) -> io::Result<Option<String>> {
    let incomplete = data.join(MEMBER).join(INCOMPLETE);
    let has_begun =
        || data.join(MOVING).exists() || incomplete.exists() && data.join(IDENTITY).exists();
    if !has_begun() {
        return Ok(None);
    }
    let _lock = RealDisk::open(data)?.lock(LOCK)?;
    if !has_begun() {
        return Ok(None);
    }
    let mut warning = None;
    if incomplete.try_exists()? {
        begin(data)?;
        let below = member_state(data);
        if let Err(error) = move_state(data, &below) {
            // For example, the log is a mount point. The server then runs in place.
            move_state(&below, data)?;
            return Ok(Some(format!(
                "the server's files stay in {}, so a copy of `member` is incomplete: {error}",
                data.display()
            )));
        }
        fs::remove_file(incomplete)?;
        sync(&data.join(MEMBER))?;
    } else if has_name(data, is_state)? {
        // The operator may have moved `member` away as a backup, so the files are kept.
        let removed = data.join(REMOVED);
        RealDisk::open(&removed)?;
        move_state(data, &removed)?;
        warning = Some(format!(
            "`member` was deleted or replaced before the server had moved its files there; they \
             are now in {}, and may be the only copy of this member's data. To use them again, \
             stop the server and put them in place of the contents of member/kvctl",
            removed.display()
        ));
    }
    fs::remove_file(data.join(LOCK))?;
    fs::remove_file(data.join(MOVING))?;
    sync(data)?;
    Ok(warning)
}

fn move_state(from: &Path, to: &Path) -> io::Result<()> {
    let mut names = Vec::new();
    for entry in fs::read_dir(from)? {
        names.extend(entry?.file_name().into_string().ok().filter(|name| is_state(name)));
    }
    // Without its identity, no release takes the remaining files for a member.
    names.sort_by_key(|name| (name != IDENTITY, name.clone()));
    for name in names {
        let (source, target) = (from.join(&name), to.join(&name));
        move_entry(&source, &target).map_err(|error| {
            io::Error::other(format!("cannot move {}: {error}", source.display()))
        })?;
    }
    sync(to)?;
    sync(from)
}

fn move_entry(source: &Path, target: &Path) -> io::Result<()> {
    if target.symlink_metadata().is_ok() {
        return Err(io::Error::other(format!("{} exists", target.display())));
    }
    if fs::read_link(source).is_ok_and(|link| link.is_relative()) {
        return Err(io::Error::other("it is a relative link; replace it with an absolute one"));
    }
    fs::rename(source, target)
}
