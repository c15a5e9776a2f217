//! Adds the exit code and the next step to each error of an archive.

use archive::time::{describe, local, revision_and_time};
use archive::{
    Archive, Cause, Coverage, Error, Fallback, FileError, SettingsError, Shortfall, Unrestorable,
};

use crate::exit::Exit;
use crate::failure::Failure;
use crate::quote::quoted;

const ONLY_ONE_WRITER: &str = "run only one `kvctl backup run` for each destination";
const REQUEST_STAYS: &str = "the request stays in the archive until a backup has written the base";

pub(super) fn verify_hint(location: &str) -> String {
    format!("to check all files, run: kvctl backup verify {}", quoted(location))
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        let text = error.to_string();
        let failure = |exit| Failure::new(exit, text);
        match error {
            Error::File(error) => error.into(),
            Error::Settings(error) => error.into(),
            Error::Cluster(error) => error.into(),
            Error::Unrestorable(error) => unrestorable(*error),
            Error::Local(_) => failure(Exit::Unexpected),
            Error::NoArchive(_) => failure(Exit::NotFound)
                .hint("check DEST; to create an archive, run: kvctl backup run DEST"),
            Error::NoIntactSegment(error) => {
                Failure::from(error).detail("no revision can be restored")
            }
            Error::NoBase => {
                failure(Exit::Refused).hint("wait until `kvctl backup run` has written one")
            }
            Error::OtherCluster { archived_id, cluster_id, .. } => failure(Exit::Refused)
                .detail(format!("it has the ID {}", archived_id.escape_debug()))
                .detail(format!("this cluster has the ID {cluster_id}; a restore creates a new ID"))
                .hint("use another DEST"),
            Error::Diverged => failure(Exit::Refused)
                .detail("its data directories were probably replaced with older copies")
                .hint("keep this archive, and start a backup with another DEST"),
            Error::ClusterReplaced => failure(Exit::Refused)
                .hint("keep this archive, and start a backup of the new cluster with another DEST"),
            Error::UnknownState => {
                failure(Exit::Unexpected).hint("use the same version of kvctl as the servers")
            }
            Error::InUse { option: None, .. } => failure(Exit::Refused)
                .detail("it continues, and none of these options apply to it")
                .hint(ONLY_ONE_WRITER)
                .hint("to request a new base from it, add --new-base"),
            Error::InUse { option: Some(option), .. } => failure(Exit::Refused)
                .detail(format!("it does not use this {option}"))
                .hint(format!("omit {option}, or restart the running backup with it")),
            Error::BaseNotRequested => failure(Exit::Interrupted),
            Error::BaseNotAwaited => failure(Exit::Interrupted).detail(REQUEST_STAYS),
            Error::NoResponse => failure(Exit::Unreachable)
                .detail(REQUEST_STAYS)
                .hint("check its log, and start it again"),
        }
    }
}

impl From<FileError> for Failure {
    fn from(error: FileError) -> Failure {
        let failure = |exit| Failure::new(exit, error.to_string());
        match &error {
            FileError::Storage(..) | FileError::Version(_) => failure(Exit::Unexpected),
            FileError::Missing(_) | FileError::Damaged(..) => failure(Exit::Damaged),
            FileError::Archived(_) => failure(Exit::Refused)
                .hint("rehydrate it in the object store, and retry")
                .hint("for the other files that a restore needs, see: kvctl help backup"),
            FileError::NoKey(_) | FileError::WrongKey(_) => failure(Exit::Usage),
            FileError::Conflict(_) => failure(Exit::Refused)
                .detail("this backup has stopped, so that the archive stays consistent")
                .hint(ONLY_ONE_WRITER),
        }
    }
}

impl From<SettingsError> for Failure {
    fn from(SettingsError { problem, details, hints }: SettingsError) -> Failure {
        let failure = details.into_iter().fold(Failure::usage(problem), Failure::detail);
        hints.into_iter().fold(failure, Failure::hint)
    }
}

fn unrestorable(Unrestorable { location, cause, fallback, next }: Unrestorable) -> Failure {
    let text = cause.to_string();
    let failure = match (cause, fallback) {
        (Cause::File(error), _) => error.into(),
        // A hint must not offer the latest revision, which contains the mistake.
        (Cause::InTheFuture(_), Some(Fallback::Earlier(last))) => {
            return Failure::new(Exit::Refused, text)
                .hint("check the date and the time zone")
                .hint("to find the time of a change, use `history` with --from")
                .field("last_restorable_revision", last.revision.0);
        }
        (Cause::NotReached(_, until_ms), _) => Failure::new(Exit::Refused, text)
            .detail(format!("it is complete until {}", local(until_ms))),
        _ => Failure::new(Exit::Compacted, text),
    };
    let next = next.map(|it| format!("the next restorable state is {}", describe(it)));
    let failure = next.into_iter().fold(failure, Failure::detail);
    fallback.into_iter().fold(failure, |failure, it| with_fallback(failure, it, &location))
}

pub(super) fn with_fallback(failure: Failure, fallback: Fallback, location: &str) -> Failure {
    let (failure, last) = match fallback {
        Fallback::Nothing => {
            return failure
                .detail("no revision up to that point can be restored")
                .hint(verify_hint(location));
        }
        Fallback::Earlier(last) => {
            let text = revision_and_time(last);
            let failure = failure
                .detail(format!("the last restorable revision before that is {text}"))
                .hint(format!("to restore it, use --rev {}", last.revision));
            (failure, last)
        }
        Fallback::WithKey(last) => {
            let text = revision_and_time(last);
            let line = format!("with the right key, the last restorable revision is {text}");
            (failure.detail(line), last)
        }
    };
    failure.field("last_restorable_revision", last.revision.0)
}

/// Fails if a list of changes may lack some of its period.
pub(crate) fn check_coverage(archive: &Archive, coverage: Coverage) -> Result<(), Failure> {
    let Coverage { last, until_ms, shortfall, gaps, .. } = coverage;
    let explained = |failure: Failure| {
        gaps.iter().fold(failure.detail("the list may lack changes"), Failure::detail)
    };
    Err(match shortfall {
        None => return Ok(()),
        Some(Shortfall::File(error)) if error.is_archived() => Failure::from(error)
            .hint("the list may lack changes; to exclude older files, use --since"),
        Some(Shortfall::File(error)) => {
            explained(error.into()).hint(verify_hint(&archive.location("")))
        }
        Some(Shortfall::Gaps) => {
            explained(Failure::new(Exit::Compacted, "the archive lacks a part of the period"))
                .hint("to exclude that part, use --since, --until or --rev")
        }
        Some(Shortfall::EndsEarly) => {
            let (revision, time) = (last.revision, local(until_ms));
            explained(Failure::new(Exit::Refused, "the archive ends before the period does"))
                .detail(format!("it is complete until {time}, at revision {revision}"))
                .hint("the archive can lag by a minute; retry, or check `kvctl backup run`")
        }
    })
}
