//! `backup list`: the revisions and times that an archive can restore.

use std::collections::BTreeSet;
use std::io::{self, Write};

use archive::{Catalog, FileError, Range};
use kvstore::config::Age;
use serde_json::{Value, json};

use super::failure::verify_hint;
use crate::args::{ArchiveArgs, ReadArchiveArgs};
use crate::failure::Failure;
use crate::local_time::{local, moment_json, utc};
use crate::output::{Answer, size};
use crate::snapshot::Console;

pub(super) fn run(console: &Console, args: &ArchiveArgs) -> Result<(), Failure> {
    let archive = super::open(args.source(), &ReadArchiveArgs::default(), console)?;
    let catalog = Catalog::require(&archive)?;
    let ranges = catalog.ranges(&archive)?;
    console.print(&Listing { catalog: &catalog, ranges: &ranges })?;
    let problems = catalog.known_problems(&archive, &ranges).into_iter();
    let (archived, problems): (Vec<_>, Vec<_>) = problems.partition(FileError::is_archived);
    warn_of_archived(console, &archived, "the list may omit older moments");
    let mut problems = problems.into_iter();
    let Some(first) = problems.next() else { return Ok(()) };
    let failure = problems.take(20).map(|it| it.to_string()).fold(first.into(), Failure::detail);
    Err(failure.hint(verify_hint(&archive.location(""))))
}

/// Files in an archive tier are no fault, so they get one line.
pub(super) fn warn_of_archived(console: &Console, archived: &[FileError], consequence: &str) {
    match archived {
        [] => {}
        [only] => console.warn(&format!("{only}; {consequence}")),
        [first, ..] => console.warn(&format!("{first}, and so are other files; {consequence}")),
    }
}

pub(super) struct Listing<'a> {
    pub(super) catalog: &'a Catalog,
    pub(super) ranges: &'a [Range],
}

impl Answer for Listing<'_> {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let Listing { catalog, ranges } = self;
        writeln!(out, "cluster   {}", catalog.cluster_id.escape_debug())?;
        writeln!(out, "size      {}", size(catalog.bytes()))?;
        writeln!(out, "bases     {}", ranges.iter().map(|it| it.bases.len()).sum::<usize>())?;
        if let Some(keep) = catalog.keep() {
            writeln!(out, "keep      {}", Age(keep))?;
        }
        for recipient in BTreeSet::from_iter(catalog.bases.iter().flat_map(|it| &it.recipients)) {
            writeln!(out, "key       {}", recipient.escape_debug())?;
        }
        for (place, Range { first, last, until_ms, .. }) in ranges.iter().enumerate() {
            if place > 0 {
                writeln!(out, "gap       the changes in between cannot be restored")?;
            }
            writeln!(out, "from      revision {}, {}", first.revision, local(first.time_ms))?;
            writeln!(out, "to        revision {}, {}", last.revision, local(*until_ms))?;
        }
        match ranges.last() {
            None => {
                writeln!(out, "nothing can be restored, because no base is complete and readable")
            }
            Some(range) if range.problem.is_none() && !catalog.ends_with(range) => {
                writeln!(out, "gap       later changes have no complete base yet")
            }
            Some(_) => Ok(()),
        }
    }

    fn json(&self) -> Value {
        let Catalog { cluster_id, .. } = self.catalog;
        let bytes = self.catalog.bytes();
        json!({
            "cluster_id": cluster_id,
            "bytes": bytes,
            "keep_seconds": self.catalog.keep().map(|it| it.as_secs()),
            "ranges": self.json_lines(),
        })
    }

    fn json_lines(&self) -> Vec<Value> {
        let range = |Range { bases, first, last, until_ms, .. }: &Range| {
            let bases = bases.iter().map(|base| {
                let (revision, time) = (base.moment.revision.0, utc(base.moment.time_ms));
                let (name, keys) = (base.name(), &base.recipients);
                json!({ "revision": revision, "time": time, "recipients": keys, "name": name })
            });
            json!({
                "from": moment_json(*first),
                "to": { "revision": last.revision.0, "time": utc(*until_ms) },
                "bases": Vec::from_iter(bases),
            })
        };
        self.ranges.iter().map(range).collect()
    }
}
