//! `[wal] dir`: keeps the log on another disk. `log` in the data directory becomes a symbolic link,
//! so every command finds the log without that setting.
//!
//! A log that is still in the data directory, for example after a restore, moves in these steps:
//!
//! 1. Create the link `log.moving` to a new directory, and copy the log there.
//! 2. Rename `log` to `log.moved-away`. From now on the copy counts.
//! 3. Rename `log.moving` to `log`, and delete `log.moved-away`.
//!
//! After a crash, the next start repeats step 1 or completes step 3.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};

use raft::storage::{DataDirReport, recovered_directory};
use wal::{Disk, Lock, ReadOnlyDisk, RealDisk};

use super::error::ServeError;
use super::layout::listing::is_log;

pub(super) const LOG: &str = "log";
const NEW: &str = "log.moving";
const OLD: &str = "log.moved-away";

/// The name of a log begins with this and ends with a random number, so none is ever overwritten.
pub(super) const PREFIX: &str = "kvctl-log-";

/// Puts the log of the data directory `data`, which is open as `disk`, below `directory`.
pub(super) fn place(disk: &dyn Disk, data: &Path, directory: &Path) -> Result<(), ServeError> {
    let failed = |source| ServeError::Data { path: data.to_owned(), source };
    let active = active_directory(data)?;
    let _lock = disk.lock("LOCK").map_err(failed)?;
    let name = new_name().map_err(failed)?;
    let placed = std::path::absolute(directory).and_then(|directory| match active {
        None => refuse_other_logs(&directory).and_then(|()| link(data, &directory, &name)),
        Some(active) => link(&active, &directory, &name),
    });
    placed.map_err(|error| {
        failed(io::Error::other(format!("cannot keep its log in {}: {error}", directory.display())))
    })
}

pub(super) fn new_name() -> io::Result<String> {
    Ok(format!("{PREFIX}{:016x}", getrandom::u64().map_err(io::Error::other)?))
}

/// The directory that has the log of the state in `data`, or `None` if there is no member yet.
fn active_directory(data: &Path) -> Result<Option<PathBuf>, ServeError> {
    let failed = |source| ServeError::Data { path: data.to_owned(), source };
    let report = DataDirReport::read(&*ReadOnlyDisk::open(data).map_err(failed)?)?;
    Ok(report.and_then(|it| it.identity).map(|identity| match identity.recovery {
        0 => data.to_owned(),
        number => data.join(format!("recovered-{number}")),
    }))
}

/// A log without its data directory suggests that the disk of the latter is not mounted.
fn refuse_other_logs(directory: &Path) -> io::Result<()> {
    let disk = RealDisk::open(directory)?;
    let mut names = disk.list()?;
    for log in disk.subdirectories()?.iter().filter(|name| name.starts_with(PREFIX)) {
        names.extend(disk.subdirectory(log)?.list()?);
    }
    if names.iter().any(|name| is_log(name)) {
        return Err(io::Error::other(
            "it contains a log, but the data directory has no member\nhint: check that the data \
             directory is mounted; to start empty, move that log away",
        ));
    }
    Ok(())
}

fn link(parent: &Path, directory: &Path, name: &str) -> io::Result<()> {
    let [log, new, old] = [LOG, NEW, OLD].map(|name| parent.join(name));
    if new.is_symlink() && old.exists() {
        finish_move(parent)?;
    }
    if log.is_symlink() {
        follow_moved_log(&log, directory)?;
        return ignore_missing(fs::remove_dir_all(old));
    }
    if old.exists() {
        return Err(io::Error::other(format!("{} is in the way; move it", old.display())));
    }
    // The target of a leftover link stays: in a copied data directory, it is the original's log.
    ignore_missing(fs::remove_file(&new))?;
    let target = directory.join(name);
    symlink(&target, &new)?;
    sync(parent)?;
    copy_files(&log, &target).inspect_err(|_| drop(fs::remove_dir_all(&target)))?;
    fs::rename(log, old)?;
    finish_move(parent)
}

pub(super) fn copy_files(from: &Path, to: &Path) -> io::Result<()> {
    RealDisk::open(from)?;
    RealDisk::open(to)?;
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name();
        fs::copy(from.join(&name), to.join(&name))?;
        sync(&to.join(name))?;
    }
    sync(to)
}

/// Fails if a move was interrupted before its last step, so that the log seems to be missing.
pub(super) fn refuse_interrupted_move(data: &Path) -> io::Result<()> {
    let inner = fs::read_dir(data)?.flatten().map(|entry| entry.path());
    if inner.chain([data.to_owned()]).any(|it| it.join(NEW).is_symlink() && it.join(OLD).exists()) {
        return Err(io::Error::other(
            "the move of its log was interrupted\nhint: start the server once with its usual \
             settings, stop it, and try again",
        ));
    }
    Ok(())
}

fn finish_move(parent: &Path) -> io::Result<()> {
    sync(parent)?;
    // Another command may have created an empty directory in the meantime.
    ignore_missing(fs::remove_dir(parent.join(LOG)))?;
    fs::rename(parent.join(NEW), parent.join(LOG))?;
    sync(parent)?;
    fs::remove_dir_all(parent.join(OLD))
}

/// Checks that the link leads into `directory`, and updates it if the log was moved there.
fn follow_moved_log(link: &Path, directory: &Path) -> io::Result<()> {
    let target = fs::read_link(link)?;
    let wanted = directory.join(target.file_name().unwrap_or(LOG.as_ref()));
    let problem = match (link.canonicalize(), wanted.canonicalize()) {
        (Ok(current), Ok(wanted)) if current == wanted => return Ok(()),
        (Err(error), Ok(_)) if error.kind() == io::ErrorKind::NotFound => {
            return relink(link, &wanted);
        }
        // A copy may lack entries that this server has acknowledged.
        (Ok(current), _) => format!(
            "{} is the log\nhint: move it there, and leave no copy behind; to copy a server, use \
             `cp -aL` on its data directory instead",
            current.display()
        ),
        (Err(error), _) => format!(
            "{} is unavailable: {error}\nhint: check that its disk is mounted",
            target.display()
        ),
    };
    Err(io::Error::other(problem))
}

/// Finds a log that was moved back into its data directory, as an operator of etcd does before
/// dropping `--wal-dir`. It returns a warning if the log has moved or is still outside, and fails
/// unless exactly one log exists.
///
/// The link stays, because `LOG.owner` refers to it. Its new target is relative, so that a copy of
/// the data directory uses its own log. If `data` is `member/kvctl`, etcd's `wal` is searched too.
pub(super) fn find_returned_log(
    data: &Path,
    is_in_member: bool,
    _: &Lock,
) -> io::Result<Option<String>> {
    let recovered = recovered_directory(&*ReadOnlyDisk::open(data)?).map_err(io::Error::other)?;
    let to_data = Path::new(if recovered.is_some() { ".." } else { "." });
    let parent = data.join(recovered.unwrap_or_default());
    let link = parent.join(LOG);
    let Ok(target) = fs::read_link(&link) else { return Ok(None) };
    let name = target.file_name().filter(|it| it.as_encoded_bytes().starts_with(PREFIX.as_bytes()));
    let Some(name) = name else { return Ok(None) };
    // `mv` puts the whole directory below its destination if that exists.
    let with_subdirectories = |directory: PathBuf| {
        let entries = fs::read_dir(parent.join(&directory)).into_iter().flatten().flatten();
        let below = Vec::from_iter(entries.map(|entry| directory.join(entry.file_name())));
        below.into_iter().chain([directory])
    };
    let etcds = is_in_member.then(|| to_data.join("../wal"));
    let places = etcds.into_iter().chain([to_data.to_owned()]).flat_map(with_subdirectories);
    let identity = |log: &Path| log.metadata().ok().map(|it| (it.dev(), it.ino()));
    let current = identity(&link);
    let is_other =
        |log: &PathBuf| identity(&parent.join(log)).is_some_and(|it| Some(it) != current);
    let others = Vec::from_iter(places.map(|place| place.join(name)).filter(is_other));
    let (is_outside, target) = (target.is_absolute(), target.display());
    let problem = match (current, others.as_slice()) {
        (Some(_), []) => {
            return Ok(is_outside.then(|| {
                format!("the log is still in {target}, although no setting names that directory")
            }));
        }
        (None, [log]) => {
            relink(&link, log)?;
            let log = link.canonicalize()?;
            return Ok(Some(format!("the log has moved from {target} to {}", log.display())));
        }
        // This server would write to one of them, and later take the other for its log.
        (Some(_), [log, ..]) => format!(
            "has a copy in {}\nhint: if the server has run since the copy was made, delete the \
             copy; otherwise rename the original",
            parent.join(log).canonicalize()?.display()
        ),
        (None, _) => {
            "is missing\nhint: check that its disk is mounted; if you have moved the log, \
                      name its new directory with `[wal] dir` or --wal-dir"
                .to_owned()
        }
    };
    Err(io::Error::other(format!("its log {target} {problem}")))
}

/// Gives a link another target, atomically and durably.
pub(super) fn relink(link: &Path, target: &Path) -> io::Result<()> {
    let updated = link.with_extension("link");
    ignore_missing(fs::remove_file(&updated))?;
    symlink(target, &updated)?;
    fs::rename(updated, link)?;
    link.parent().map_or(Ok(()), sync)
}

pub(super) fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    result
        .or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_move_that_was_interrupted_at_any_step_keeps_the_log() {
        for completed in 0..=6 {
            let root = tempfile::tempdir().unwrap();
            let [data, wal, copy] = ["data", "wal", "wal/first"].map(|it| root.path().join(it));
            fs::create_dir_all(data.join(LOG)).unwrap();
            fs::write(data.join("log/1.wal"), "entries").unwrap();
            let steps: [&dyn Fn() -> io::Result<()>; 6] = [
                &|| symlink(&copy, data.join(NEW)),
                &|| fs::create_dir_all(&copy),
                &|| fs::write(copy.join("1.wal"), "ent"),
                &|| fs::write(copy.join("1.wal"), "entries"),
                &|| fs::rename(data.join(LOG), data.join(OLD)),
                &|| fs::rename(data.join(NEW), data.join(LOG)),
            ];
            steps[..completed].iter().for_each(|step| step().unwrap());
            assert_eq!(refuse_interrupted_move(&data).is_err(), completed == 5);
            link(&data, &wal, "second").unwrap();
            assert_eq!(fs::read(data.join("log/1.wal")).unwrap(), b"entries");
            assert!(data.join(LOG).is_symlink());
            assert_eq!(fs::read_dir(data).unwrap().count(), 1);
        }
    }
}
