//! `backup extract`: one moment of an archive, as a snapshot file.

use std::io::{self, Write};

use archive::{Catalog, Target, restore};
use kvstore::wire::feed::Moment;
use serde_json::{Value, json};

use crate::args::ExtractArgs;
use crate::failure::Failure;
use crate::local_time::{local, utc};
use crate::output::{Answer, size};
use crate::signals::Signals;
use crate::snapshot::{Console, NewSnapshot};

pub(super) async fn run(console: Console, args: ExtractArgs) -> Result<(), Failure> {
    let ExtractArgs { archive, file, keys, rev, time, format } = args;
    let target = super::target(rev, time);
    let time = if let Target::Time(time_ms) = target { Some(time_ms) } else { None };
    let signals = Signals::listen()?;
    let output = NewSnapshot::create(&file)?;
    let (directory, progress) = (output.directory(), console.clone());
    let extracting = output.fill((&console, signals), move |writer| {
        let archive = super::open(archive.source(), &keys, &progress)?;
        let (replay, moment) = restore(&archive, &Catalog::require(&archive)?, target, &directory)?;
        let bytes = writer.write(&replay, format, &progress)?;
        let keys = replay.store().size().keys;
        Ok(Extracted { file: file.display().to_string(), moment, time, keys, bytes })
    });
    extracting.await
}

struct Extracted {
    file: String,
    moment: Moment,
    /// The argument of `--time`.
    time: Option<u64>,
    keys: u64,
    bytes: u64,
}

impl Answer for Extracted {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "file      {}, {}", self.file, size(self.bytes))?;
        self.time.map_or(Ok(()), |time| writeln!(out, "as of     {}", local(time)))?;
        writeln!(out, "revision  {}", self.moment.revision)?;
        writeln!(out, "time      {}", local(self.moment.time_ms))?;
        writeln!(out, "keys      {}", self.keys)
    }

    fn json(&self) -> Value {
        let Extracted { file, moment, keys, bytes, .. } = self;
        let (revision, time) = (moment.revision.0, utc(moment.time_ms));
        json!({ "file": file, "revision": revision, "time": time, "keys": keys, "bytes": bytes })
    }
}
