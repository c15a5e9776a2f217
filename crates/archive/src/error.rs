//! Why an archive cannot be written, read or restored.

use kvstore::client::ClientError;
use kvstore::wire::feed::Moment;

use crate::settings::SettingsError;
use crate::target::Target;

/// The failure of an operation on an archive. A location is a full path or a URL.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// One file cannot be used.
    #[error(transparent)]
    File(#[from] FileError),
    /// The user must correct a setting.
    #[error(transparent)]
    Settings(#[from] SettingsError),
    /// A request to the cluster has failed.
    #[error(transparent)]
    Cluster(kvstore::Error),
    /// This machine has failed, for example to write a temporary file.
    #[error("{0}")]
    Local(String),
    /// The location has no segment.
    #[error("there is no archive at {0}")]
    NoArchive(String),
    /// All segments are damaged; this is the problem of the first.
    #[error("{0}")]
    NoIntactSegment(FileError),
    /// The backup has begun the archive, but nothing can be restored yet.
    #[error("the archive has no complete base yet")]
    NoBase,
    /// The archive does not yield the target of a restore.
    #[error(transparent)]
    Unrestorable(#[from] Box<Unrestorable>),
    /// A backup was started on the archive of another cluster.
    #[error("{location} is the archive of another cluster")]
    OtherCluster {
        /// The archive.
        location: String,
        /// The cluster's ID in the archive.
        archived_id: String,
        /// The ID of the cluster that the backup reads.
        cluster_id: String,
    },
    /// The cluster's log does not continue that of the archive.
    #[error("the cluster lacks changes that the archive has")]
    Diverged,
    /// The cluster's ID has changed while the backup was running.
    #[error("the cluster was replaced, for example by a restore")]
    ClusterReplaced,
    /// The server runs a version with another format of the state.
    #[error("the server sent a state that this kvctl cannot read")]
    UnknownState,
    /// A running backup has responded, and continues.
    #[error("another backup is writing to {location}")]
    InUse {
        /// The archive.
        location: String,
        /// If a base was requested, the option that the running backup would not honor.
        option: Option<&'static str>,
    },
    /// The process was stopped before it had requested a base.
    #[error("no base was written")]
    BaseNotRequested,
    /// The process was stopped while it waited for a requested base. The request remains.
    #[error("interrupted before the base was complete")]
    BaseNotAwaited,
    /// The running backup has stopped before it wrote a requested base. The request remains.
    #[error("the running backup no longer responds")]
    NoResponse,
}

/// Why one file cannot be read or written. Each variant has the file's location.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FileError {
    /// The storage has failed or refused the request, also after retries.
    #[error("cannot access {0}: {1}")]
    Storage(String, String),
    /// Another file refers to this one, which does not exist.
    #[error("{0} is missing")]
    Missing(String),
    /// The content is invalid.
    #[error("{0} is damaged: {1}")]
    Damaged(String, String),
    /// A lifecycle rule has moved the file to offline storage, such as S3 Glacier.
    #[error("{0} is in an archive tier")]
    Archived(String),
    /// The file has a later format.
    #[error("{0} was written by a newer kvctl; use that version")]
    Version(String),
    /// No private key was given.
    #[error("{0} is encrypted; give its private key with --identity FILE")]
    NoKey(String),
    /// The private keys are those of other recipients.
    #[error("no key of --identity can decrypt {0}; `kvctl backup list` shows the public keys")]
    WrongKey(String),
    /// Another backup has taken the archive over, so this one must stop.
    #[error("another process has written or removed {0}")]
    Conflict(String),
}

/// Why a target cannot be restored, and what can be restored instead.
#[derive(Debug, thiserror::Error)]
#[error("{cause}")]
pub struct Unrestorable {
    /// The archive.
    pub location: String,
    /// What is in the way.
    pub cause: Cause,
    /// What can be restored up to the target.
    pub fallback: Option<Fallback>,
    /// The first restorable state after the target.
    pub next: Option<Moment>,
}

/// What keeps a target from being restored.
#[derive(Debug, thiserror::Error)]
pub enum Cause {
    /// A file that the restore needs.
    #[error(transparent)]
    File(FileError),
    /// The archive ends with a gap.
    #[error("the changes after the last gap have no base yet")]
    NoBaseAfterGap,
    /// The time has not come on this machine's clock.
    #[error("{0} is in the future")]
    InTheFuture(Target),
    /// The archive is complete only until this time.
    #[error("the archive does not reach {0} yet")]
    NotReached(Target, u64),
    /// The backup has missed the target.
    #[error("{0} is in a gap of the archive")]
    InGap(Target),
    /// The target has expired, or precedes the first backup.
    #[error("{0} is before the start of the archive")]
    BeforeStart(Target),
}

/// What can be restored up to a target that cannot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fallback {
    /// No state at all.
    Nothing,
    /// This state is the last one.
    Earlier(Moment),
    /// With the right key, the range of the target reaches this state.
    WithKey(Moment),
}

impl FileError {
    /// Whether the file itself is at fault, so that other files may still be usable.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        matches!(self, FileError::Missing(_) | FileError::Damaged(..))
    }

    /// Whether the file exists, but must be rehydrated before it can be read.
    #[must_use]
    pub fn is_archived(&self) -> bool {
        matches!(self, FileError::Archived(_))
    }

    /// Whether another private key would help.
    #[must_use]
    pub fn is_about_keys(&self) -> bool {
        matches!(self, FileError::NoKey(_) | FileError::WrongKey(_))
    }
}

impl Error {
    pub(crate) fn local(error: impl ToString) -> Error {
        Error::Local(error.to_string())
    }
}

impl From<kvstore::Error> for Error {
    fn from(error: kvstore::Error) -> Error {
        if error.is_cluster_replaced() { Error::ClusterReplaced } else { Error::Cluster(error) }
    }
}

impl From<ClientError> for Error {
    fn from(error: ClientError) -> Error {
        kvstore::Error::from(error).into()
    }
}
