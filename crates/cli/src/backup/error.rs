//! Why a file of an archive cannot be read or written.

use crate::exit::Exit;
use crate::failure::Failure;

pub(super) const ONLY_ONE_WRITER: &str = "run only one `kvctl backup run` for each destination";

/// Each variant has the full path or URL of the file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum ArchiveError {
    #[error("cannot access {0}: {1}")]
    Storage(String, String),
    #[error("{0} is missing")]
    Missing(String),
    #[error("{0} is damaged: {1}")]
    Damaged(String, String),
    #[error("{0} was written by a newer kvctl; use that version")]
    Version(String),
    #[error("{0} is encrypted; give its private key with --identity FILE")]
    NoKey(String),
    #[error("no key of --identity can decrypt {0}; `kvctl backup list` shows the public keys")]
    WrongKey(String),
    #[error("another process has written or removed {0}")]
    Conflict(String),
}

impl ArchiveError {
    /// Whether the file itself is at fault, so that other files may still be usable.
    pub(super) fn is_damage(&self) -> bool {
        matches!(self, ArchiveError::Missing(_) | ArchiveError::Damaged(..))
    }

    pub(super) fn is_about_keys(&self) -> bool {
        matches!(self, ArchiveError::NoKey(_) | ArchiveError::WrongKey(_))
    }
}

impl From<ArchiveError> for Failure {
    fn from(error: ArchiveError) -> Failure {
        let failure = |exit| Failure::new(exit, error.to_string());
        match error {
            ArchiveError::Storage(..) | ArchiveError::Version(_) => failure(Exit::Unexpected),
            ArchiveError::Missing(_) | ArchiveError::Damaged(..) => failure(Exit::Damaged),
            ArchiveError::NoKey(_) | ArchiveError::WrongKey(_) => failure(Exit::Usage),
            ArchiveError::Conflict(_) => failure(Exit::Refused)
                .detail("this backup has stopped, so that the archive stays consistent")
                .hint(ONLY_ONE_WRITER),
        }
    }
}
