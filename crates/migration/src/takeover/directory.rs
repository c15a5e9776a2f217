//! The files of a takeover, which all stay below `DATA/member`.
//!
//! | path | contents |
//! |---|---|
//! | `snap/`, `wal/` | etcd's files. Nothing changes them. |
//! | `snap` as a regular file | the fence; etcd's `snap/` is then in `etcd/` |
//! | `snap/db` as a text file | the same, where the file system cannot exchange two files |
//! | `snap/etcd/` | etcd's `snap/` if that is a mount point; `etcd/snap` then links to it |
//! | `takeover.json` | the [`Record`], from the fence on |
//! | `values/` | value files and checkpoints, until they are installed |
//! | `takeover-ID.state` | the self-contained state of a plan, until it is installed |
//! | `etcd/wal/` | etcd's `wal/`, once a plan is decided; or `etcd/` below `--wal-dir` |

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use kvstore::server::layout::{self, FENCE_LOG, FENCE_README, FENCE_TEXT};
use rustix::fs::{CWD, RenameFlags, renameat_with, statfs};
use tempfile::{NamedTempFile, TempDir};

use super::error::Error;
use super::messages::Record;

const DATABASE: &str = "db";
const RETIRED: &str = "etcd";
const RECORD: &str = "takeover.json";
const STATE_PREFIX: &str = "takeover-";

/// The directories of one member.
#[derive(Clone, Debug)]
pub(super) struct Directory {
    pub(super) member: PathBuf,
    pub(super) wal_dir: Option<PathBuf>,
}

impl Directory {
    pub(super) fn new(data: &Path, wal_dir: Option<&Path>) -> Directory {
        Directory { member: data.join("member"), wal_dir: wal_dir.map(PathBuf::from) }
    }

    /// Where the server keeps its state.
    pub(super) fn kvctl(&self) -> PathBuf {
        self.member.join("kvctl")
    }

    /// Where the converted data is until the server has a directory.
    pub(super) fn values(&self) -> PathBuf {
        self.member.join("values")
    }

    /// The size of the files there.
    pub(super) fn staged_bytes(&self) -> u64 {
        let entries = fs::read_dir(self.values()).into_iter().flatten().flatten();
        entries.filter_map(|entry| Some(entry.metadata().ok()?.len())).sum()
    }

    /// Removes everything that a finished or abandoned takeover has converted.
    pub(super) fn remove_converted(&self) -> io::Result<()> {
        self.remove_states(None)?;
        ignore_missing(fs::remove_dir_all(self.values()))
    }

    /// Where etcd's files are kept after the fence.
    pub(super) fn retired(&self) -> PathBuf {
        self.member.join(RETIRED)
    }

    pub(super) fn is_fenced(&self) -> bool {
        layout::is_fenced(&self.member) && self.retired().join("snap").is_dir()
    }

    /// Whether the server has completed the fence, which it does once every member runs kvctl.
    pub(super) fn has_final_fence(&self) -> bool {
        self.member.join("wal").join(FENCE_LOG).exists()
    }

    /// Whether etcd's database is here, fenced or not.
    pub(super) fn has_database(&self) -> bool {
        let is_placeholder = layout::is_fenced(&self.member) && !self.is_fenced();
        !is_placeholder && self.snap().join(DATABASE).symlink_metadata().is_ok()
    }

    /// The directory of etcd's database and snapshots.
    pub(super) fn snap(&self) -> PathBuf {
        if self.is_fenced() { self.retired().join("snap") } else { self.member.join("snap") }
    }

    /// The directory of etcd's log, until it is retired.
    pub(super) fn wal(&self) -> PathBuf {
        self.wal_dir.clone().unwrap_or_else(|| self.member.join("wal"))
    }

    /// The segments of that log, oldest first.
    pub(super) fn segments(&self) -> io::Result<Vec<PathBuf>> {
        let paths = fs::read_dir(self.wal())?.map(|entry| Ok(entry?.path()));
        let mut paths = paths.collect::<io::Result<Vec<_>>>()?;
        paths.retain(|path| path.extension().is_some_and(|extension| extension == "wal"));
        paths.retain(|path| !path.ends_with(FENCE_LOG));
        paths.sort();
        Ok(paths)
    }

    /// Whether etcd's files must stay in `snap/`. They cannot leave a mount, and a relative link
    /// would lead elsewhere after a move.
    fn is_snap_pinned(&self) -> bool {
        let snap = self.member.join("snap");
        // The kernel compares the mounts before it looks for the file, which does not exist.
        let moved = fs::rename(self.member.join(STATE_PREFIX), snap.join(STATE_PREFIX));
        moved.is_err_and(|error| error.kind() == io::ErrorKind::CrossesDevices)
            || snap.read_link().is_ok_and(|target| target.is_relative())
    }

    /// Tries the [`fence`](Self::fence) on files of its own, in the real directories.
    pub(super) fn try_fence(&self) -> io::Result<()> {
        const NFS: i128 = 0x6969;
        const TMPFS: i128 = 0x0102_1994;
        const OVERLAYFS: i128 = 0x794c_7630;
        let (snap, is_pinned) = (self.member.join("snap"), self.is_snap_pinned());
        let kind = |path: &Path| statfs(path).map(|it| i128::from(it.f_type));
        match kind(&self.member)? {
            NFS => return Err(io::Error::other("it is on NFS")),
            own @ (TMPFS | OVERLAYFS) if is_pinned && own != kind(&snap)? => {
                return Err(io::Error::other(
                    "only `snap` is on a volume, so kvctl's data next to it would not outlast the \
                     container; mount the whole data directory",
                ));
            }
            _ => {}
        }
        let trial = self.temporary_directory()?;
        let [file, directory] = ["file", "directory"].map(|it| trial.path().join(it));
        fs::write(&file, FENCE_TEXT)?;
        fs::create_dir(&directory)?;
        if self.is_fenced() {
            return Ok(());
        }
        // Both kinds of fence write to `snap/`: moving a directory changes its entry `..`.
        let inner = tempfile::Builder::new().prefix(STATE_PREFIX).tempdir_in(&snap)?;
        if !is_pinned && exchange(&file, &directory).is_ok() {
            return Ok(());
        }
        fs::hard_link(snap.join(DATABASE), inner.path().join(DATABASE))?;
        if is_pinned { symlink(DATABASE, trial.path().join("link")) } else { Ok(()) }
    }

    /// Durably keeps etcd from starting here. There is no moment at which `snap/db` is missing,
    /// because etcd would then start with an empty database.
    fn fence(&self) -> io::Result<()> {
        let (snap, retired) = (self.member.join("snap"), self.retired().join("snap"));
        if !self.is_fenced() {
            // An interrupted `replace_database` has left links, which may be outdated.
            if snap.join(FENCE_README).exists() {
                self.remove_retired_links()?;
            }
            fs::create_dir_all(self.retired())?;
            fs::write(&retired, FENCE_TEXT)?;
            [&retired, &self.retired(), &self.member].into_iter().try_for_each(|it| sync(it))?;
            if self.is_snap_pinned() || exchange(&retired, &snap).is_err() {
                self.replace_database()?;
            }
        }
        // An earlier process may have been killed before these.
        [&snap, &self.retired(), &self.member].into_iter().try_for_each(|path| sync(path))?;
        if snap.is_dir() {
            other_files(&snap)?.iter().try_for_each(|name| fs::remove_file(snap.join(name)))?;
        }
        Ok(())
    }

    /// The fence where `snap/` cannot be exchanged. etcd's files get second names first, so that a
    /// plain rename over its database is the only step that etcd notices.
    fn replace_database(&self) -> io::Result<()> {
        let (snap, retired) = (self.member.join("snap"), self.retired().join("snap"));
        let publish = |name| {
            let mut file = tempfile::Builder::new().prefix(STATE_PREFIX).tempfile_in(&snap)?;
            file.write_all(FENCE_TEXT.as_bytes())?;
            self.publish(file, &snap.join(name)).and_then(|()| sync(&snap))
        };
        publish(FENCE_README)?;
        fs::remove_file(&retired)?;
        if self.is_snap_pinned() {
            fs::create_dir(snap.join(RETIRED))?;
            sync(&snap)?;
            symlink(Path::new("../snap").join(RETIRED), &retired)?;
        } else {
            fs::create_dir(&retired)?;
        }
        for name in other_files(&snap)?.into_iter().chain([DATABASE.into()]) {
            fs::hard_link(snap.join(&name), retired.join(name))?;
        }
        sync(&retired).and_then(|()| sync(&self.retired()))?;
        publish(DATABASE)
    }

    /// Removes the second names that [`replace_database`](Self::replace_database) has made.
    fn remove_retired_links(&self) -> io::Result<()> {
        let retired = self.retired().join("snap");
        if retired.is_dir() || retired.is_symlink() {
            fs::remove_dir_all(retired)?;
        }
        ignore_missing(fs::remove_dir_all(self.member.join("snap").join(RETIRED)))
    }

    /// Forgets the takeover, and lets etcd start again.
    pub(super) fn unfence(&self) -> io::Result<()> {
        // A record must never outlive the state that it has accepted.
        ignore_missing(fs::remove_file(self.member.join(RECORD)))?;
        sync(&self.member)?;
        self.remove_converted()?;
        let (snap, retired) = (self.member.join("snap"), self.retired().join("snap"));
        if snap.is_dir() {
            for name in other_files(&retired)?.iter().filter(|name| !snap.join(name).exists()) {
                fs::hard_link(retired.join(name), snap.join(name))?;
            }
            sync(&snap)?;
            fs::rename(retired.join(DATABASE), snap.join(DATABASE))?;
            sync(&snap)?;
            self.remove_retired_links()?;
            fs::remove_file(snap.join(FENCE_README))?;
        } else {
            exchange(&retired, &snap)?;
            sync(&self.member)?;
            fs::remove_file(retired)?;
        }
        fs::remove_dir(self.retired())
    }

    pub(super) fn read_record(&self) -> Result<Option<Record>, Error> {
        let path = self.member.join(RECORD);
        match fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            read => read.map(Some).map_err(|error| Error::file("read", &path, &error)),
        }
    }

    /// Fences the member if necessary, and then durably replaces the record.
    pub(super) fn write_record(&self, record: &Record) -> Result<(), Error> {
        let path = self.member.join(RECORD);
        let write = || {
            if !path.exists() {
                self.fence()?;
            }
            let mut file = self.temporary_file()?;
            file.write_all(&serde_json::to_vec(record)?)?;
            self.publish(file, &path)
        };
        write().map_err(|error| Error::file("write", &path, &error))
    }

    pub(super) fn state(&self, plan: u64) -> PathBuf {
        self.member.join(format!("{STATE_PREFIX}{plan:016x}.state"))
    }

    pub(super) fn temporary_file(&self) -> io::Result<NamedTempFile> {
        tempfile::Builder::new().prefix(STATE_PREFIX).tempfile_in(&self.member)
    }

    pub(super) fn temporary_directory(&self) -> io::Result<TempDir> {
        tempfile::Builder::new().prefix(STATE_PREFIX).tempdir_in(&self.member)
    }

    /// Durably gives a temporary file its name.
    pub(super) fn publish(&self, file: NamedTempFile, path: &Path) -> io::Result<()> {
        file.as_file().sync_all()?;
        file.persist(path)?;
        sync(&self.member)
    }

    /// Removes the states and temporary files, except for the state of one plan.
    pub(super) fn remove_states(&self, except: Option<u64>) -> io::Result<()> {
        for entry in fs::read_dir(&self.member)? {
            let (name, path) = entry.map(|entry| (entry.file_name(), entry.path()))?;
            let is_kept = except.is_some_and(|plan| path == self.state(plan));
            if name.as_encoded_bytes().starts_with(STATE_PREFIX.as_bytes()) && !is_kept {
                ignore_missing(if path.is_dir() {
                    fs::remove_dir_all(path)
                } else {
                    fs::remove_file(path)
                })?;
            }
        }
        Ok(())
    }

    /// Moves etcd's log out of the way of the server. It can be repeated after a crash.
    pub(super) fn retire_log(&self) -> io::Result<()> {
        let from = self.wal();
        if !from.exists() {
            return Ok(());
        }
        // The rename fails if `wal` is a mount point, whose segments then stay on their disk.
        if self.wal_dir.is_none() && fs::rename(&from, self.retired().join("wal")).is_ok() {
            return sync(&self.retired()).and_then(|()| sync(&self.member));
        }
        let to = from.join("etcd");
        fs::create_dir_all(&to)?;
        for segment in self.segments()? {
            fs::rename(&segment, to.join(segment.file_name().unwrap_or_default()))?;
        }
        sync(&to).and_then(|()| sync(&from))
    }
}

/// Tells a conversion when to stop, so that it never fills the disk.
pub(super) struct SpaceWatch {
    path: PathBuf,
    free_bytes_min: u64,
    next_check: u64,
}

impl SpaceWatch {
    pub(super) fn new(directory: &Directory, free_bytes_min: u64) -> SpaceWatch {
        SpaceWatch { path: directory.member.clone(), free_bytes_min, next_check: 0 }
    }

    /// `read_bytes` is the progress of the conversion.
    pub(super) fn is_short(&mut self, read_bytes: u64) -> bool {
        read_bytes >= self.next_check && {
            self.next_check = read_bytes + (4 << 20);
            free_disk_bytes(&self.path).is_some_and(|free| free < self.free_bytes_min)
        }
    }
}

pub(super) fn free_disk_bytes(path: &Path) -> Option<u64> {
    rustix::fs::statvfs(path).ok().map(|it| it.f_bavail.saturating_mul(it.f_frsize))
}

/// The names of the files in a `snap` directory, except for the two that a fence has.
fn other_files(snap: &Path) -> io::Result<Vec<OsString>> {
    let names = fs::read_dir(snap)?.map(|entry| Ok(entry?.file_name()));
    let mut names = names.collect::<io::Result<Vec<_>>>()?;
    names.retain(|name| name != DATABASE && name != FENCE_README && snap.join(name).is_file());
    Ok(names)
}

fn exchange(one: &Path, other: &Path) -> io::Result<()> {
    Ok(renameat_with(CWD, one, CWD, other, RenameFlags::EXCHANGE)?)
}

fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    result
        .or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
