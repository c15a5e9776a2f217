//! Moves the files of a damaged data directory out of the way.
//!
//! While the server waits, its new identity is in the subdirectory `successor.tmp`, which every
//! start discards. It then takes these steps:
//!
//! 1. It creates `set-aside.tmp`, and moves the old files into it. After a failure or a crash, it
//!    moves them back.
//! 2. It renames that directory to `set-aside-N`, which it never deletes.
//! 3. It moves the new identity into place. After a crash before this step, the server starts with
//!    an empty directory, and the leader replaces the learner in turn.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use wal::Lock;

use crate::server::layout::upgrade::{IDENTITY, is_state};
use crate::server::log_directory::sync;

pub(super) const SUCCESSOR: &str = "successor.tmp";
pub(super) const SET_ASIDE: &str = "set-aside";
const UNFINISHED: &str = "set-aside.tmp";

/// Takes all steps, and returns the directory that has the old files.
pub(super) fn run(state: &Path, _: &Lock) -> io::Result<PathBuf> {
    fs::create_dir(state.join(UNFINISHED))?;
    sync(state)?;
    let kept = move_files(state).inspect_err(|_| drop(move_back(state)))?;
    fs::rename(state.join(SUCCESSOR).join(IDENTITY), state.join(IDENTITY))?;
    sync(state).map(|()| kept)
}

/// Undoes an interrupted move, and discards the identity of an earlier wait.
pub(in crate::server) fn clean_up(state: &Path, _: &Lock) -> io::Result<()> {
    if state.join(UNFINISHED).is_dir() {
        move_back(state)?;
    }
    remove_successor(state)
}

/// Moves the state into `set-aside.tmp`, and returns the final name of that directory.
fn move_files(state: &Path) -> io::Result<PathBuf> {
    let unfinished = state.join(UNFINISHED);
    for name in names_in(state)? {
        if is_state(&name) && !name.starts_with(SET_ASIDE) {
            fs::rename(state.join(&name), unfinished.join(&name))?;
        }
    }
    sync(&unfinished)?;
    give_final_name(state)
}

fn give_final_name(state: &Path) -> io::Result<PathBuf> {
    let numbered = (1..u32::MAX).map(|number| state.join(format!("{SET_ASIDE}-{number}")));
    let target = numbered.into_iter().find(|it| !it.exists()).ok_or(ErrorKind::AlreadyExists)?;
    fs::rename(state.join(UNFINISHED), &target)?;
    sync(state).map(|()| target)
}

/// A file that was created since, for example by a recovery, is not overwritten. Its namesake then
/// stays set aside.
fn move_back(state: &Path) -> io::Result<()> {
    let unfinished = state.join(UNFINISHED);
    for name in names_in(&unfinished)? {
        if state.join(&name).symlink_metadata().is_err() {
            fs::rename(unfinished.join(&name), state.join(&name))?;
        }
    }
    fs::remove_dir(&unfinished).or_else(|_| give_final_name(state).map(drop))?;
    sync(state)
}

pub(super) fn count_set_aside(state: &Path) -> io::Result<usize> {
    Ok(names_in(state)?.iter().filter(|name| name.starts_with(SET_ASIDE)).count())
}

/// The server writes only names in UTF-8.
fn names_in(directory: &Path) -> io::Result<Vec<String>> {
    let entries = fs::read_dir(directory)?.collect::<io::Result<Vec<_>>>()?;
    Ok(entries.into_iter().filter_map(|it| it.file_name().into_string().ok()).collect())
}

pub(super) fn remove_successor(state: &Path) -> io::Result<()> {
    match fs::remove_dir_all(state.join(SUCCESSOR)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
