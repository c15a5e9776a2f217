//! Opens the FILE of a snapshot command, and recognizes by its content what it is.

use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::FileExt;
use std::path::Path;

use kvstore::server::layout::{self, Layout};
use raft::storage::{SnapshotError, SnapshotFile};
use wal::{Disk, ReadOnlyDisk};

use super::console::Console;
use super::etcd::{self, EtcdSnapshot};
use super::unnamed::{self, Unnamed};
use super::{file, stream};
use crate::args::HashCheckArgs;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::file_kind::FileKind;
use crate::quote::quoted;

const HEAD_BYTES: usize = 512;

/// The FILE of a command, and how to read it.
pub(super) struct Input<'a> {
    pub(super) path: &'a Path,
    /// The command that was given the file, with `-` for it.
    pub(super) piped: &'a str,
    pub(super) hash_check: HashCheckArgs,
    /// The directory in which a pipe is buffered, if not the temporary directory.
    pub(super) buffer_in: Option<&'a Path>,
}

/// An open snapshot file.
pub(super) enum Snapshot {
    /// Only its header has been checked.
    Kvctl(Box<SnapshotFile>),
    /// All of it has been checked.
    Etcd(Box<EtcdSnapshot>),
}

impl Input<'_> {
    /// Opens the snapshot, or says what the file is instead.
    pub(super) fn open(&self, console: &Console) -> Result<Snapshot, Failure> {
        let (path, is_stdin) = (self.path, unnamed::is_meant(self.path));
        let unreadable = |error| Failure::file("read", path, &error);
        let opened = match is_stdin {
            true => stream::stdin_as_file(self.piped, self.buffer_in)?,
            false => self.open_regular_file()?,
        };
        let mut head = vec![0; HEAD_BYTES];
        let bytes = opened.read_at(&mut head, 0).map_err(unreadable)?;
        head.truncate(bytes);
        let kvctl = match is_stdin {
            true => open_on(&*Unnamed::of(opened.try_clone().map_err(unreadable)?), unnamed::NAME),
            false => {
                let (parent, name) = file::split(path)?;
                let directory = ReadOnlyDisk::open(parent).map_err(unreadable)?;
                open_on(&*directory, name).map(|file| file.with_attachments(directory))
            }
        };
        // The values in a snapshot can look like anything, so its own header decides.
        let has_kvctl_magic = FileKind::detect(&head) == Some(FileKind::Snapshot);
        match kvctl {
            Ok(snapshot) => Ok(Snapshot::Kvctl(Box::new(snapshot))),
            Err(_) if !has_kvctl_magic && etcd::is_database(&head, &opened) => {
                let snapshot = EtcdSnapshot::open(opened, path, self.hash_check, console)?;
                Ok(Snapshot::Etcd(Box::new(snapshot)))
            }
            Err(error) => Err(self.explain(file::failure(&error), &head)),
        }
    }

    fn open_regular_file(&self) -> Result<File, Failure> {
        let unreadable = |error| Failure::file("read", self.path, &error);
        let member = self.path.ancestors().nth(2).filter(|_| self.path.ends_with("snap/db"));
        if let Some(member) = member.filter(|member| layout::is_fenced(member)) {
            let what = format!("{} is not a database: this member runs kvctl", self.path.display());
            return Err(with_kvctl_advice(Failure::new(Exit::Unexpected, what), member));
        }
        // Opening a named pipe would wait for its writer.
        let metadata = fs::metadata(self.path).map_err(unreadable)?;
        if metadata.is_dir() {
            // A path without a file name, such as `.`, is a usage error.
            return file::split(self.path).and(Err(directory_failure(self.path)));
        }
        if !metadata.is_file() {
            let what = format!("{} is not a regular file", self.path.display());
            return Err(Failure::new(Exit::Unexpected, what)
                .hint(format!("to read from a pipe, use standard input: {}", self.piped)));
        }
        File::open(self.path).map_err(unreadable)
    }

    /// Adds to a failure what a file that starts with `head` is, and what to do.
    fn explain(&self, failure: Failure, head: &[u8]) -> Failure {
        match FileKind::detect(head) {
            _ if failure.exit() != Exit::Damaged => failure,
            Some(FileKind::Snapshot) => failure
                .detail("the file was truncated or modified, for example by a text-mode transfer")
                .hint("use another copy of the snapshot"),
            _ if is_etcd_wal(head) => {
                with_etcd_advice(failure.detail("it is a segment of etcd's WAL"), "member/snap/db")
            }
            _ if head.starts_with(b"\x89WALSEG\n") => failure
                .detail("it is a segment of kvctl's write-ahead log")
                .hint("to create a snapshot, run: kvctl snapshot save FILE")
                .hint("if the cluster cannot run any more, see: kvctl help recover"),
            Some(kind) => {
                let [what, next] = kind.explain(self.path, self.piped);
                failure.detail(what).hint(next)
            }
            None if head.is_empty() => failure.detail("the file is empty"),
            None if self.path.extension().is_some_and(|it| it == "snap")
                && head.starts_with(&[8]) =>
            {
                let what = "it is a Raft snapshot of etcd, which does not contain the keys";
                with_etcd_advice(failure.detail(what), "member/snap/db")
            }
            None => failure.hint("to create a snapshot, run: kvctl snapshot save FILE"),
        }
    }
}

fn open_on(disk: &dyn Disk, name: &str) -> Result<SnapshotFile, SnapshotError> {
    SnapshotFile::open(disk, name).and_then(SnapshotFile::readable_by::<kvstore::service::Machine>)
}

/// A segment of etcd's WAL starts with the length of a short record, whose type is 4 (a CRC).
fn is_etcd_wal(head: &[u8]) -> bool {
    matches!(head, [4..=8, 0, 0, 0, 0, 0, 0, _, 0x08, 4, 0x10, ..])
}

fn with_etcd_advice(failure: Failure, database: &str) -> Failure {
    failure.hint("while etcd is running, create a snapshot: etcdctl snapshot save FILE").hint(
        format!(
            "if etcd cannot run any more, pass {database} and --skip-hash-check; that file may \
             lack the last writes"
        ),
    )
}

fn with_kvctl_advice(failure: Failure, data: &Path) -> Failure {
    failure.hint("to create a snapshot, run: kvctl snapshot save FILE").hint(format!(
        "if the cluster cannot run any more, stop this server and add: --data {}",
        quoted(data)
    ))
}

fn directory_failure(path: &Path) -> Failure {
    let failure = |what| {
        Failure::new(Exit::Unexpected, format!("{} is {what}, not a snapshot file", path.display()))
    };
    let mut databases = ["member/snap/db", "snap/db", "db"].iter().map(|it| path.join(it));
    let is_database = |path: &Path| {
        let mut head = [0; HEAD_BYTES];
        let file = path.is_file().then(|| File::open(path).ok()).flatten();
        file.is_some_and(|mut it| it.read_exact(&mut head).is_ok() && etcd::is_database(&head, &it))
    };
    let is_ours = Layout::Flat.locate(path).is_ok_and(|state| state.join("identity").exists());
    match databases.find(|it| is_database(it)) {
        Some(database) => with_etcd_advice(failure("a data directory of etcd"), &quoted(database)),
        None if is_ours => with_kvctl_advice(failure("a data directory of kvctl"), path),
        None => failure("a directory").hint("specify a file that `snapshot save` has created"),
    }
}
