//! Keeps a copy of a data directory from using the log of the original.
//!
//! With `[wal] dir`, the log is behind a symbolic link, which a copy shares. The file `LOG.owner`
//! next to the log therefore has the path of the link that last used it. If another link at that
//! path still leads to the log, this directory is a copy.
//!
//! Otherwise the directory has been moved, or is a copy whose original is elsewhere. A renamed
//! directory is older than its log, and keeps that log. Any other gets a copy of the log. Where a
//! file system has no birth times, the file `LOG.inode` identifies the link that last used the log.

use std::ffi::OsString;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use raft::storage::recovered_directory;
use wal::{Lock, ReadOnlyDisk};

use super::log_directory::{LOG, PREFIX, copy_files, new_name, relink, sync};
use super::platform::birth_time;

/// Fails if the log of the state in `data` belongs to another directory.
///
/// # Errors
/// It does, or its owner cannot be read.
pub fn refuse_shared_log(data: &Path) -> io::Result<()> {
    SharedLog::of(data)?.map_or(Ok(()), |log| log.is_owned().map(drop))
}

/// The same, and makes the log that of `data`. Returns a warning if it has copied the log.
/// The caller must hold the lock of `data`, or it could replace the log of a running server.
pub(super) fn claim(data: &Path, _: &Lock) -> io::Result<Option<String>> {
    let Some(mut log) = SharedLog::of(data)? else { return Ok(None) };
    let (is_owned, mut warning) = (log.is_owned()?, None);
    if log.is_older_than_link().unwrap_or_else(|| log.has_other_link(is_owned)) {
        let copy = log.target.with_file_name(new_name()?);
        copy_files(&log.target, &copy).inspect_err(|_| drop(fs::remove_dir_all(&copy)))?;
        relink(&log.link, &copy)?;
        warning = Some(format!(
            "the data directory was copied, so it now has its own copy of the log; delete {} \
             unless the original still needs it",
            log.target.display()
        ));
        (log.owner_file, log.target) = (copy.with_extension("owner"), copy);
    }
    let mut records = Vec::new();
    if !is_owned || warning.is_some() {
        records.push((log.owner_file.clone(), log.link.as_os_str().as_bytes().to_vec()));
    }
    if log.is_older_than_link().is_none() {
        let (inode, changed) = log.link_identity()?;
        records.push((log.inode_file(), format!("{inode} {changed}").into_bytes()));
    }
    let written = records.iter().try_for_each(|(path, text)| match fs::read(path) {
        Ok(found) if found == *text => Ok(()),
        _ => fs::write(path, text).and_then(|()| sync(path)),
    });
    match written {
        // A full disk must not prevent a start, and the next one tries again.
        Err(error) if error.kind() == ErrorKind::StorageFull => Ok(warning),
        result => result.map(|()| warning),
    }
}

/// A log outside its data directory. All paths are absolute.
struct SharedLog {
    link: PathBuf,
    target: PathBuf,
    owner_file: PathBuf,
}

impl SharedLog {
    /// Returns `None` also if the log is missing, which opening it reports.
    fn of(data: &Path) -> io::Result<Option<SharedLog>> {
        let inner = fs::read_dir(data).into_iter().flatten().flatten().map(|entry| entry.path());
        if !inner.chain([data.to_owned()]).any(|it| it.join(LOG).is_symlink()) {
            return Ok(None);
        }
        let recovered =
            recovered_directory(&*ReadOnlyDisk::open(data)?).map_err(io::Error::other)?;
        Ok(SharedLog::in_directory(&data.join(recovered.unwrap_or_default())))
    }

    fn in_directory(directory: &Path) -> Option<SharedLog> {
        let link = directory.canonicalize().ok()?.join(LOG);
        let target = link.canonicalize().ok()?;
        let is_placed = target.file_name()?.as_bytes().starts_with(PREFIX.as_bytes());
        is_placed.then(|| SharedLog { link, owner_file: target.with_extension("owner"), target })
    }

    /// A server creates both its directory and the link before the log. Either may be created again
    /// later, but only a copy does that to both. Not every file system records these times.
    fn is_older_than_link(&self) -> Option<bool> {
        let log = birth_time(&self.target)?;
        Some(birth_time(self.link.parent()?)? > log && birth_time(&self.link)? > log)
    }

    /// Whether the log was last used through another link, or may have been. A copy of the log is
    /// the safe choice in doubt.
    fn has_other_link(&self, is_owned: bool) -> bool {
        let recorded = fs::read_to_string(self.inode_file()).unwrap_or_default();
        match (recorded.split_once(' '), self.link_identity()) {
            // `chown` changes the time, and some file systems renumber their inodes when mounted.
            // A time in whole seconds may be that of a copy too.
            (Some(recorded), Ok((inode, changed))) => {
                recorded.0 != inode && (recorded.1 != changed || changed.ends_with(".000000000"))
            }
            // The original link is older than the record of its owner.
            _ => match (self.owner_file.metadata(), self.link.symlink_metadata()) {
                (Ok(owner), Ok(link)) => {
                    !is_owned
                        || (link.ctime(), link.ctime_nsec()) > (owner.mtime(), owner.mtime_nsec())
                }
                _ => false,
            },
        }
    }

    /// The inode number of the link, and when that inode was last changed.
    fn link_identity(&self) -> io::Result<(String, String)> {
        let link = self.link.symlink_metadata()?;
        Ok((link.ino().to_string(), format!("{}.{:09}", link.ctime(), link.ctime_nsec())))
    }

    fn inode_file(&self) -> PathBuf {
        self.target.with_extension("inode")
    }

    /// Whether this link is the recorded owner. It fails if another existing link is.
    fn is_owned(&self) -> io::Result<bool> {
        let owner = match fs::read(&self.owner_file) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
            owner => PathBuf::from(OsString::from_vec(owner?)),
        };
        if owner == self.link || !self.is_shared_with(&owner) {
            return Ok(owner == self.link);
        }
        Err(io::Error::other(format!(
            "it is a copy of {}, whose log {} it would share\nhint: copy the stopped server with \
             `cp -aL`, which includes the log; if you are moving it, rename the original first",
            owner.parent().unwrap_or(&owner).display(),
            self.target.display()
        )))
    }

    fn is_shared_with(&self, other: &Path) -> bool {
        // The same link can have several paths, for example through a bind mount.
        let identity = |link: &Path| link.parent()?.metadata().ok().map(|it| (it.dev(), it.ino()));
        match other.canonicalize() {
            Ok(target) => target == self.target && identity(other) != identity(&self.link),
            Err(error) if error.kind() == ErrorKind::PermissionDenied => true,
            // The log may have moved since the other directory was last used.
            Err(_) => other.read_link().is_ok_and(|it| it.file_name() == self.target.file_name()),
        }
    }
}
