//! `backup verify`: prints what the intact files can restore, and the problems of the others.

use archive::time::revision_and_time;
use archive::{Fallback, FileError, Findings, verify};

use super::failure::with_fallback;
use super::list::{Listing, warn_of_archived};
use crate::args::VerifyArchiveArgs;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::snapshot::Console;

/// An error lists at most this many problems.
const SHOWN_MAX: usize = 20;

pub(super) fn run(console: &Console, args: &VerifyArchiveArgs) -> Result<(), Failure> {
    let archive = super::open(args.archive.source(), &args.keys, console)?;
    let Findings { catalog, ranges, problems, archived } = verify(&archive)?;
    // Without the key, the list would wrongly suggest that data was lost.
    if !problems.iter().any(FileError::is_about_keys) {
        console.print(&Listing { catalog: &catalog, ranges: &ranges })?;
    }
    if args.keys.identity.is_empty() && catalog.bases.iter().any(|base| !base.recipients.is_empty())
    {
        console.warn("only the checksums of encrypted files were verified; add --identity FILE");
    }
    warn_of_archived(console, &archived, "files in that tier are not verified");
    let Some((first, others)) = problems.split_first() else {
        if ranges.is_empty() {
            return Err(Failure::new(Exit::Refused, "the archive has no complete base yet"));
        }
        console.note(if archived.is_empty() {
            "all files are intact"
        } else {
            "all other files are intact"
        });
        return Ok(());
    };
    if problems.iter().all(FileError::is_archived) {
        return Err(Failure::from(first.clone())
            .detail("the latest state needs it")
            .hint("to keep that state readable, let only older files move to the archive tier"));
    }
    let more = others.len().checked_sub(SHOWN_MAX).filter(|count| *count > 0);
    let lines = others.iter().take(SHOWN_MAX).map(ToString::to_string);
    let lines = lines.chain(more.map(|count| format!("and {count} further problems")));
    let failure = lines.fold(Failure::from(first.clone()), Failure::detail);
    let failure = match ranges.last().map(|range| range.last) {
        Some(last) => failure
            .detail(format!("the last restorable revision is {}", revision_and_time(last)))
            .field("last_restorable_revision", last.revision.0),
        None if first.is_about_keys() => {
            with_fallback(failure, Fallback::WithKey(catalog.latest()), &archive.location(""))
        }
        None => failure.detail("no revision can be restored"),
    };
    let latest = catalog.latest().index;
    Err(match first.is_damage() && ranges.last().is_none_or(|it| it.last.index < latest) {
        true => failure
            .hint("to protect later changes, add --new-base to your `kvctl backup run` command"),
        false => failure,
    })
}
