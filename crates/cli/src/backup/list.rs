//! `backup list`: the revisions and times that an archive can restore.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::time::Duration;

use kvstore::config::Age;
use serde_json::{Value, json};

use super::archive::Archive;
use super::catalog::{Catalog, Range};
use crate::args::{ArchiveArgs, ReadArchiveArgs};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::local_time::{local, moment_json, utc};
use crate::output::{Answer, size};
use crate::snapshot::Console;

pub(super) fn run(console: &Console, args: &ArchiveArgs) -> Result<(), Failure> {
    let archive = Archive::open(args.source(), &ReadArchiveArgs::default(), console)?;
    let catalog = Catalog::require(&archive)?;
    let ranges = catalog.ranges(&archive, |_| true)?;
    let parts = catalog.bases.iter().filter_map(|base| catalog.missing_part(base));
    let mut problems = Vec::from_iter(catalog.problems.iter().map(ToString::to_string));
    problems.extend(parts.map(|id| archive.missing(id).to_string()));
    problems.extend(ranges.iter().flat_map(|range| &range.problem).map(ToString::to_string));
    problems.sort();
    problems.dedup();
    console.print(&Listing { catalog: &catalog, ranges: &ranges })?;
    let Some((first, others)) = problems.split_first() else { return Ok(()) };
    let failure = others.iter().take(20).fold(Failure::new(Exit::Damaged, first), Failure::detail);
    Err(failure.hint(archive.verify_hint()))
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
        if let Some(seconds) = catalog.head.1.settings.keep_seconds {
            writeln!(out, "keep      {}", Age(Duration::from_secs(seconds)))?;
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
                writeln!(out, "nothing can be restored, because no base is complete and intact")
            }
            Some(range) if range.problem.is_none() && range.last_segment < Some(catalog.head.0) => {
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
            "keep_seconds": self.catalog.head.1.settings.keep_seconds,
            "ranges": self.json_lines(),
        })
    }

    fn json_lines(&self) -> Vec<Value> {
        let range = |Range { bases, first, last, until_ms, .. }: &Range| {
            let bases = bases.iter().map(|base| {
                let (revision, time) = (base.moment.revision.0, utc(base.moment.time_ms));
                json!({ "revision": revision, "time": time, "recipients": base.recipients })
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
