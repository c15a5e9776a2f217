//! Where the log is that a command was given: in the directory of a server, or by itself.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kvstore::server::layout::Layout;
use kvstore::server::{ServeError, refuse_shared_log};
use raft::node::NodeId;
use raft::storage::{DataDirError, DataDirReport, check_data_loss_marker};
use wal::{Disk, Inspector, OpenError, ReadOnlyDisk, Wal};

use crate::args::{Global, LogLocationArgs};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::quote::quoted;

/// The name of the log's directory in that of its server.
const LOG: &str = "log";
/// The name of the file that says whose a directory is.
const IDENTITY: &str = "identity";

/// A directory that no server uses, seen through a disk that cannot write.
pub(super) struct LogLocation {
    /// The server's directory, or that of a log by itself.
    pub(super) path: PathBuf,
    pub(super) disk: Arc<ReadOnlyDisk>,
    /// What the directory says of its server; `None` for a log by itself.
    pub(super) server: Option<DataDirReport>,
    /// The directory of the log, if there is one already.
    pub(super) log: Option<Arc<dyn Disk>>,
    /// Why no server starts with it, whatever becomes of its log.
    pub(super) lost: Vec<DataDirError>,
}

impl LogLocation {
    /// Finds the directory and makes sure that no server runs on it.
    pub(super) fn find(global: &Global, args: &LogLocationArgs) -> Result<LogLocation, Failure> {
        let given = path(global, args)?;
        let path = Layout::Flat.locate(&server_around(&given).unwrap_or(given))?;
        let disk = ReadOnlyDisk::open(&path).map_err(|error| {
            let what = match error.kind() {
                io::ErrorKind::NotFound => "no such directory".to_owned(),
                io::ErrorKind::NotADirectory => "not a directory".to_owned(),
                _ => error.to_string(),
            };
            Failure::new(Exit::Unexpected, format!("{}: {what}", path.display()))
        })?;
        let shared = |source| ServeError::Data { path: path.clone(), source };
        refuse_shared_log(&path).map_err(shared)?;
        let is_bare = Wal::exists(&*disk).map_err(|error| Failure::file("read", &path, &error))?;
        if is_bare {
            let log: Arc<dyn Disk> = Arc::clone(&disk) as _;
            let lost = match check_data_loss_marker(&*disk, None) {
                Ok(()) => Vec::new(),
                Err(lost @ DataDirError::LostHistory { .. }) => vec![lost],
                Err(error) => return Err(home_failure(error, &path)),
            };
            return Ok(LogLocation { path, disk, server: None, log: Some(log), lost });
        }
        let report = DataDirReport::read(&*disk).map_err(|error| home_failure(error, &path))?;
        let Some(mut report) = report else {
            let what = format!("{} is not a data directory or a log directory", path.display());
            return Err(Failure::new(Exit::Unexpected, what)
                .hint("set --data to the server's data directory or to its log directory"));
        };
        let log = report.log.clone();
        let lost = std::mem::take(&mut report.lost);
        Ok(LogLocation { path, disk, server: Some(report), log, lost })
    }

    /// Looks into the log.
    pub(super) fn inspect(&self) -> Result<Inspector, Failure> {
        let Some(log) = &self.log else {
            let what = format!("{} contains no log yet", self.path.display());
            return Err(match self.lost.first() {
                Some(lost) => {
                    let failure = Failure::from_text(Exit::Damaged, &lost.to_string());
                    match self.id() {
                        Some(id) => failure.way_back(id.as_str()),
                        None => failure.hint("see: kvctl help recovery"),
                    }
                }
                None => Failure::new(Exit::Unexpected, what)
                    .detail("the server was never part of a cluster"),
            });
        };
        Inspector::open(Arc::clone(log)).map_err(|error| self.failure(error))
    }

    /// Looks into the log, and holds it to what a start would hold it to: a snapshot that its
    /// server wrote itself says what was in it.
    pub(super) fn inspect_as_a_start_does(&self) -> Result<Inspector, Failure> {
        Ok(self.inspect()?.with_floor(floor(self.server.as_ref(), &self.path)?))
    }

    /// An error of the log, as this command fails with it.
    pub(super) fn failure(&self, error: OpenError) -> Failure {
        log_failure(error, &self.path)
    }

    /// The name of the server whose directory this is, as far as it can be read.
    pub(super) fn id(&self) -> Option<NodeId> {
        let identity = self.server.as_ref()?.identity.as_ref()?;
        Some(identity.member.id)
    }

    /// The directory as it can be typed.
    pub(super) fn typed(&self) -> String {
        quoted(&self.path)
    }
}

/// The index that the log of a server must have held.
pub(super) fn floor(server: Option<&DataDirReport>, path: &Path) -> Result<Option<u64>, Failure> {
    let floor =
        server.map(DataDirReport::floor).transpose().map_err(|error| home_failure(error, path))?;
    Ok(floor.flatten().map(|index| index.0))
}

/// The directory that the arguments name.
pub(crate) fn path(global: &Global, args: &LogLocationArgs) -> Result<PathBuf, Failure> {
    if let Some(data) = &args.data {
        // Without its snapshots, a repair could take committed entries for an incomplete write.
        if data.file_name().is_some_and(|name| name.to_string_lossy().starts_with("kvctl-log-")) {
            let problem = format!("{} is only the log of a server", data.display());
            return Err(Failure::usage(problem).hint("pass the data directory that links to it"));
        }
        return Ok(data.clone());
    }
    let Some(id) = &args.id else {
        return Err(Failure::usage("no data directory specified").hint("add --data DIR"));
    };
    let usage =
        |error: kvstore::config::ConfigError| Failure::from_text(Exit::Usage, &error.to_string());
    let config = global.configuration()?;
    config.server(id).map_err(usage)?;
    config.node.data.check(id).map_err(usage)?;
    Ok(config.node.data.directory(id))
}

/// The directory of the server whose log's directory this is: the one around it or, since a
/// recovery, the one around that.
fn server_around(path: &Path) -> Option<PathBuf> {
    // With `[wal] dir`, the log is a link that leads out of the server's directory.
    let whole = match path.ends_with(LOG) {
        true => fs::canonicalize(std::path::absolute(path).ok()?.parent()?).ok()?.join(LOG),
        false => fs::canonicalize(path).ok()?,
    };
    let around = |path: &Path| {
        let typed = path.parent().filter(|typed| !typed.as_os_str().is_empty());
        typed.map(Path::to_path_buf)
    };
    let parent = whole.parent().filter(|_| whole.ends_with(LOG))?;
    let has = |directory: &Path, name: &str| directory.join(name).is_file();
    // As it was typed, if it can be.
    let typed = around(path).filter(|_| path.ends_with(LOG));
    let recovered = parent.parent().filter(|_| !has(parent, IDENTITY));
    if let Some(server) = recovered.filter(|server| has(server, IDENTITY)) {
        return Some(typed.as_deref().and_then(around).unwrap_or(server.to_path_buf()));
    }
    let is_server = [IDENTITY, "founding"].iter().any(|name| has(parent, name));
    is_server.then(|| typed.unwrap_or(parent.to_path_buf()))
}

/// The failure of a directory that is in use.
fn in_use(path: &Path) -> Failure {
    let what = format!("{} is in use by a running server or another wal command", path.display());
    Failure::new(Exit::Unexpected, what)
        .detail("nothing was changed")
        .hint("stop the server, or wait for the other command to finish")
}

/// An error of a server's directory, as a command fails with it.
pub(super) fn home_failure(error: DataDirError, path: &Path) -> Failure {
    match error {
        DataDirError::InUse { .. } => in_use(path),
        error => {
            let exit = if error.is_damage() { Exit::Damaged } else { Exit::Unexpected };
            Failure::from_text(exit, &error.to_string())
        }
    }
}

/// An error of a log, as a command fails with it.
pub(super) fn log_failure(error: OpenError, path: &Path) -> Failure {
    match error {
        OpenError::Locked { .. } => in_use(path),
        error => {
            let is_damage = error.is_damage() && !matches!(error, OpenError::NoLog { .. });
            let exit = if is_damage { Exit::Damaged } else { Exit::Unexpected };
            Failure::from_text(exit, &error.to_string())
        }
    }
}
