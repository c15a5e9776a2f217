//! `wal stat`: a log at a glance.

use std::io::{self, Write};

use raft::storage::Stage;
use serde_json::{Value, json};
use wal::{Role, SegmentSummary, Summary};

use super::format;
use super::location::LogLocation;
use crate::args::{Global, LogLocationArgs};
use crate::failure::Failure;
use crate::output::{self, Answer, Table};

/// `kvctl wal stat`.
pub(super) fn run(global: &Global, args: &LogLocationArgs) -> Result<(), Failure> {
    let location = LogLocation::find(global, args)?;
    let summary = location.inspect()?.summarize().map_err(|error| {
        location
            .failure(error)
            .hint(format!("check the whole log: kvctl wal verify --data {}", location.typed()))
    })?;
    output::print_stdout(&Stat { location, summary }, global.output)
}

struct Stat {
    location: LogLocation,
    summary: Summary,
}

fn role(role: Role) -> &'static str {
    match role {
        Role::Obsolete => "obsolete",
        Role::Sealed => "sealed",
        Role::Active => "active",
        Role::Spare => "spare",
    }
}

fn stage(stage: Stage) -> &'static str {
    match stage {
        Stage::New => "drawn",
        Stage::Agreed(_) => "agreed",
        Stage::Member { .. } => "founded",
        Stage::Joined(_) => "admitted",
    }
}

impl Stat {
    fn segment_table(&self) -> Table {
        let mut table = Table::new(&["segment", "role", "bytes", "used", "path"])
            .data(&["path"])
            .first_to_go(&["bytes", "role"]);
        for SegmentSummary { sequence, path, bytes, used_bytes, role: its } in
            &self.summary.segments
        {
            table.row(vec![
                sequence.to_string(),
                role(*its).to_owned(),
                bytes.to_string(),
                used_bytes.to_string(),
                path.clone(),
            ]);
        }
        table
    }

    fn server_json(&self) -> Value {
        let server = self.location.server.as_ref();
        let identity = server.and_then(|server| server.identity.as_ref());
        let cluster = server.and_then(|server| server.initial_cluster.as_ref());
        json!({
            "id": identity.map(|identity| identity.member.id.to_string()),
            "incarnation": identity.map(|identity| identity.member.incarnation.to_string()),
            "boot": identity.map(|identity| identity.boot.0),
            "stage": identity.map(|identity| stage(identity.stage)),
            "cluster": cluster.map(|cluster| &cluster.name),
            "cluster_id": cluster.map(|cluster| cluster.cluster_id().to_string()),
            "lost": self.location.lost.iter().map(ToString::to_string).collect::<Vec<_>>(),
        })
    }
}

impl Answer for Stat {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let Summary { log_id, start, last, metadata, terms, segments } = &self.summary;
        writeln!(out, "directory  {}", self.location.path.display())?;
        if let Some(server) = &self.location.server {
            if let Some(identity) = &server.identity {
                let (member, boot) = (identity.member, identity.boot);
                let incarnation = member.incarnation;
                writeln!(out, "server     {member}, incarnation {incarnation}, boot {boot}")?;
            }
            if let Some(initial_cluster) = &server.initial_cluster {
                writeln!(
                    out,
                    "cluster    {}, {}",
                    initial_cluster.name,
                    initial_cluster.cluster_id()
                )?;
            }
        }
        for lost in &self.location.lost {
            writeln!(out, "lost       {lost}")?;
        }
        writeln!(out, "log        {log_id}")?;
        writeln!(out, "entries    {}", format::entries(*start, *last))?;
        writeln!(out, "promised   {}", format::promise(metadata.as_ref()))?;
        // A cluster that lived through many elections has many terms.
        let (shown, more) = match terms.len().checked_sub(TERMS_SHOWN_MAX) {
            Some(more) => (terms.get(more..).unwrap_or_default(), more),
            None => (terms.as_slice(), 0),
        };
        let shown: Vec<String> =
            shown.iter().map(|first| format!("{} from {}", first.term, first.index)).collect();
        let more = if more > 0 { format!("{more} earlier terms, ") } else { String::new() };
        writeln!(out, "terms      {more}{}", shown.join(", "))?;
        let bytes: u64 = segments.iter().map(|segment| segment.bytes).sum();
        writeln!(out, "segments   {}, {}", segments.len(), output::size(bytes))?;
        let typed = self.location.typed();
        writeln!(
            out,
            "checked    only the ends of each segment; for a full check: kvctl wal verify --data \
             {typed}"
        )?;
        self.table(out)
    }

    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "{}", self.segment_table())
    }

    fn json(&self) -> Value {
        let Summary { log_id, start, last, metadata, terms, segments } = &self.summary;
        let segments = segments.iter().map(|segment| {
            json!({
                "segment": segment.sequence,
                "path": segment.path,
                "role": role(segment.role),
                "bytes": segment.bytes,
                "used": segment.used_bytes,
            })
        });
        json!({
            "directory": self.location.path.display().to_string(),
            "server": self.location.server.as_ref().map(|_| self.server_json()),
            "log_id": log_id.to_string(),
            "start": format::position_json(*start),
            "last": format::position_json(*last),
            "hard_state": format::promise_json(metadata.as_ref()),
            "terms": terms.iter().map(|term| format::position_json(*term)).collect::<Vec<_>>(),
            "segments": segments.collect::<Vec<_>>(),
        })
    }
}

/// How many terms the text shows.
const TERMS_SHOWN_MAX: usize = 8;
