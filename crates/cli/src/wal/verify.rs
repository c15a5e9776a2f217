//! `wal verify`: whether everything that a start needs is whole, and what is lost if not.

use std::io::{self, Write};

use raft::storage::{
    DamagedFile, DataDirError, FileRole, Floor, SnapshotHealth, Stage, decode_hard_state,
};
use serde_json::{Value, json};
use wal::{Finding, Health, Inspector, OpenError, Summary, TornTail};

use super::format;
use super::location::LogLocation;
use super::progress;
use crate::args::{Global, LogLocationArgs};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{self, Answer};

/// The kinds of findings that need no `wal repair`.
const REPAIRED_BY_SERVER: [&str; 5] =
    ["lost_payload", "lost_snapshot", "lost_values", "mendable", "torn"];

/// `kvctl wal verify`.
pub(super) fn run(global: &Global, args: &LogLocationArgs) -> Result<(), Failure> {
    let location = LogLocation::find(global, args)?;
    let verified = verify(global, &location)?;
    super::conclude(global, &verified, verified.exit_result(&location))
}

/// What a verified directory is like, all in all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Condition {
    Clean,
    Torn,
    Damaged,
}

impl Condition {
    fn name(self) -> &'static str {
        match self {
            Condition::Clean => "clean",
            Condition::Torn => "torn",
            Condition::Damaged => "damaged",
        }
    }

    fn exit(self) -> Exit {
        match self {
            Condition::Clean => Exit::Ok,
            Condition::Torn => Exit::Torn,
            Condition::Damaged => Exit::Damaged,
        }
    }
}

/// Something that is not as it should be.
struct Problem {
    words: String,
    json: Value,
}

/// What was found.
pub(super) struct Verified {
    directory: String,
    /// Who the server is, as far as it is known.
    server: Option<String>,
    cluster: Option<String>,
    /// The log at a glance, if it opens.
    log: Option<Summary>,
    snapshots: SnapshotHealth,
    condition: Condition,
    problems: Vec<Problem>,
}

impl Verified {
    /// Takes in why no server starts with the directory, log apart.
    fn note_lost(&mut self, all: &[DataDirError]) {
        for lost in all {
            let words = lost.to_string();
            let path = match lost {
                DataDirError::LostHistory { path, .. } => Some(path),
                _ => None,
            };
            let json = json!({ "kind": "lost_history", "path": path, "message": words });
            self.problems.push(Problem { words, json });
            self.condition = Condition::Damaged;
        }
    }

    fn note_snapshots(&mut self, health: SnapshotHealth) {
        for DamagedFile { path, what, role, .. } in &health.damaged {
            let (kind, remark) = match role {
                FileRole::Snapshot => ("lost_snapshot", ""),
                FileRole::Mendable => ("mendable", "; the next start repairs it"),
                FileRole::Parity => ("mendable", "; the next snapshot replaces it"),
                FileRole::Attachment => ("lost_values", ""),
            };
            self.note_damage(kind, path, format!("{path}: {what}{remark}"));
        }
        self.snapshots = health;
    }

    fn note_damage(&mut self, kind: &str, path: &str, words: String) {
        let json = json!({ "kind": kind, "path": path, "message": words });
        self.problems.push(Problem { words, json });
        self.condition = Condition::Damaged;
    }

    fn has_only(&self, kinds: &[&str]) -> bool {
        let kind_of =
            |problem: &Problem| problem.json.get("kind").and_then(Value::as_str).map(str::to_owned);
        self.problems.iter().filter_map(kind_of).all(|kind| kinds.contains(&kind.as_str()))
    }

    fn has_damaged_snapshots(&self) -> bool {
        !self.snapshots.damaged.is_empty() || self.has_only(&["lost_snapshot", "torn"])
    }

    /// How the command ends.
    fn exit_result(&self, location: &LogLocation) -> Result<(), Failure> {
        let typed = location.typed();
        match self.condition {
            Condition::Clean => Ok(()),
            Condition::Torn => Err(Failure::new(Exit::Torn, "the last write is incomplete")
                .detail(
                    "it was either interrupted or corrupted later; the two cases cannot be \
                     distinguished",
                )
                .hint(format!(
                    "the next start removes it; to remove it now, run: kvctl wal repair --data \
                     {typed}"
                ))),
            Condition::Damaged => {
                let place_count = match self.problems.len() {
                    1 => "in one place".to_owned(),
                    count => format!("in {count} places"),
                };
                let what = format!("{} is corrupt {place_count}", self.directory);
                let failure = Failure::new(Exit::Damaged, what);
                let is_marked = !location.lost.is_empty();
                let failure = match location.id() {
                    _ if is_marked && self.log.is_none() && location.log.is_some() => {
                        failure.hint(format!(
                            "to finish the repair and discard the lost entries, run: kvctl wal \
                             repair --data {typed} --accept-data-loss"
                        ))
                    }
                    Some(id) if is_marked => failure.way_back(id.as_str()),
                    _ if is_marked => failure.hint(format!(
                        "the lost history cannot be restored; show the remaining records: kvctl \
                         wal dump --data {typed}"
                    )),
                    Some(id) if self.has_only(&["lost_payload"]) => failure.hint(format!(
                        "start {id} to fetch the lost payloads from the other servers"
                    )),
                    Some(id) if self.has_only(&["lost_end", "lost_payload", "torn"]) => failure
                        .hint(format!(
                            "start {id} to fetch the lost entries from the other servers"
                        )),
                    Some(id)
                        if self.has_damaged_snapshots() && self.has_only(&REPAIRED_BY_SERVER) =>
                    {
                        failure.hint(format!("start {id}, which repairs what it has a copy of"))
                    }
                    _ => failure.hint(format!("run: kvctl wal repair --data {typed}")),
                };
                let failure =
                    match location.server.is_some() && !self.has_only(&["mendable", "torn"]) {
                        true => failure.salvage_hint(&location.path),
                        false => failure,
                    };
                Err(failure.detail("see also: kvctl help recovery"))
            }
        }
    }
}

/// Reads everything.
fn verify(global: &Global, location: &LogLocation) -> Result<Verified, Failure> {
    let mut verified = read_directory(location);
    if let Some(server) = &location.server {
        let health = server.verify_snapshots();
        verified.note_snapshots(
            health.map_err(|it| Failure::from_text(Exit::Unexpected, &it.to_string()))?,
        );
    }
    let is_founded = location
        .server
        .as_ref()
        .and_then(|server| server.identity.as_ref())
        .is_none_or(|identity| matches!(identity.stage, Stage::Member { .. }));
    if location.log.is_none() && (!is_founded || !verified.problems.is_empty()) {
        return Ok(verified);
    }
    let inspector = location.inspect_as_a_start_does()?;
    let health = read(global, location, &inspector)?;
    match &health {
        Health::Clean => {}
        Health::Torn(torn) => {
            let condition = verified.condition;
            verified.condition =
                if condition == Condition::Clean { Condition::Torn } else { condition };
            verified.problems.push(torn_problem(location, torn));
        }
        Health::Damaged(findings) => {
            verified.condition = Condition::Damaged;
            verified.problems.extend(findings.iter().map(|finding| problem(location, finding)));
        }
        Health::Lost(error) => {
            verified.condition = Condition::Damaged;
            verified.problems.push(lost_problem(error));
            return Ok(verified);
        }
    }
    let summary = inspector.summarize().map_err(|error| location.failure(error))?;
    if let Some(server) = &location.server {
        let last = summary.last.index;
        if let Some(floor) = server.recorded_floor.map(Floor::index).filter(|it| it.0 > last) {
            let words = format!("the log ends at entry {last}, but had reached entry {floor}");
            verified.note_damage("lost_end", "log", words);
        }
        let SnapshotHealth { usable, damaged, .. } = &verified.snapshots;
        let start = summary.start.index;
        if usable.as_ref().map_or(0, |(_, index)| index.0) < start && damaged.is_empty() {
            let words = format!("the snapshot of the entries up to {start} is missing");
            verified.note_damage("lost_snapshot", "snapshots", words);
        }
        let promise = summary.metadata.as_ref();
        let is_read = promise.is_some_and(|it| decode_hard_state(it.as_bytes()).is_ok());
        if !is_read {
            let words = format!("the log has no valid term and vote: {}", format::promise(promise));
            let json = json!({ "kind": "lost_history", "message": words });
            verified.condition = Condition::Damaged;
            verified.problems.push(Problem { words, json });
        }
    }
    verified.log = Some(summary);
    Ok(verified)
}

/// Reads the whole log from the medium, showing how far it has come.
pub(super) fn read(
    global: &Global,
    location: &LogLocation,
    inspector: &Inspector,
) -> Result<Health, Failure> {
    let unreadable = |error: wal::Failure| Failure::from_text(Exit::Unexpected, &error.to_string());
    let bytes = inspector.segment_bytes().map_err(unreadable)?;
    inspector.forget_cached().map_err(|error| location.failure(error))?;
    let health = progress::shown(global, &location.disk, bytes, || inspector.verify());
    health.map_err(|error| location.failure(error))
}

/// What the directory says without its log.
fn read_directory(location: &LogLocation) -> Verified {
    let mut verified = Verified {
        directory: location.path.display().to_string(),
        server: None,
        cluster: None,
        log: None,
        snapshots: SnapshotHealth::default(),
        condition: Condition::Clean,
        problems: Vec::new(),
    };
    verified.note_lost(&location.lost);
    let Some(server) = &location.server else { return verified };
    verified.server = server.identity.as_ref().map(|identity| {
        let (member, boot) = (identity.member, identity.boot);
        format!("{member}, incarnation {}, boot {boot}", member.incarnation)
    });
    verified.cluster =
        server.initial_cluster.as_ref().map(|initial_cluster| initial_cluster.name.clone());
    if server.is_identity_damaged {
        let words = "one of the two copies of the identity is corrupt; the next start repairs it"
            .to_owned();
        let json = json!({ "kind": "mendable", "path": "identity", "message": words });
        verified.problems.push(Problem { words, json });
        verified.condition = Condition::Damaged;
    }
    verified
}

/// The path of a segment.
fn segment_path(location: &LogLocation, segment: u64) -> String {
    let log = location.log.as_ref();
    log.map_or_else(String::new, |log| log.path(&format!("{segment:016x}.wal")))
}

fn torn_problem(location: &LogLocation, torn: &TornTail) -> Problem {
    let TornTail { segment, offset, bytes, after } = *torn;
    let first = after.index.saturating_add(1);
    let words = format!(
        "segment {segment}, offset {offset}: the last write is incomplete ({}); it may have \
         contained entries from {first} on",
        output::size(bytes)
    );
    let json = json!({
        "kind": "torn",
        "segment": segment,
        "path": segment_path(location, segment),
        "offset": offset,
        "bytes": bytes,
        "after": format::position_json(after),
        "message": words,
    });
    Problem { words, json }
}

fn problem(location: &LogLocation, finding: &Finding) -> Problem {
    match *finding {
        Finding::LostPayload { segment, offset, position } => {
            let (index, term) = (position.index, position.term);
            let words = format!(
                "segment {segment}, offset {offset}: the payload of entry {index}, term {term}, is \
                 lost"
            );
            let json = json!({
                "kind": "lost_payload",
                "segment": segment,
                "path": segment_path(location, segment),
                "offset": offset,
                "index": index,
                "term": term,
                "message": words,
            });
            Problem { words, json }
        }
        Finding::Mendable { segment, offset } => {
            let words = format!(
                "segment {segment}, offset {offset}: corrupt, but can be rebuilt from redundant \
                 data"
            );
            let json = json!({
                "kind": "mendable",
                "segment": segment,
                "path": segment_path(location, segment),
                "offset": offset,
                "message": words,
            });
            Problem { words, json }
        }
    }
}

fn lost_problem(error: &OpenError) -> Problem {
    let OpenError::Corrupt { segment, offset, damage, lost, .. } = error else {
        let words = error.to_string();
        return Problem { json: json!({ "kind": "lost_history", "message": words }), words };
    };
    let words =
        format!("{segment}, offset {offset}: {damage}; history is lost: {}", format::lost(lost));
    let json = json!({
        "kind": "lost_history",
        "path": segment,
        "offset": offset,
        "damage": damage.to_string(),
        "lost": format::lost_json(lost),
        "message": words,
    });
    Problem { words, json }
}

impl Answer for Verified {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "directory  {}", self.directory)?;
        if let Some(server) = &self.server {
            writeln!(out, "server     {server}")?;
        }
        if let Some(cluster) = &self.cluster {
            writeln!(out, "cluster    {cluster}")?;
        }
        if let Some(Summary { start, last, segments, .. }) = &self.log {
            let bytes: u64 = segments.iter().map(|segment| segment.bytes).sum();
            let (count, bytes) = (segments.len(), output::size(bytes));
            writeln!(out, "entries    {}", format::entries(*start, *last))?;
            writeln!(out, "segments   {count}, {bytes}")?;
        }
        if let Some((_, index)) = &self.snapshots.usable {
            let files = self.snapshots.attachments;
            writeln!(out, "snapshot   up to entry {index}, value files: {files}")?;
        }
        writeln!(out, "condition  {}", self.condition.name())?;
        for problem in &self.problems {
            writeln!(out, "  {}", problem.words)?;
        }
        Ok(())
    }

    fn json(&self) -> Value {
        let log = self.log.as_ref();
        let findings: Vec<Value> = self.problems.iter().map(|it| it.json.clone()).collect();
        json!({
            "directory": self.directory,
            "server": self.server,
            "cluster": self.cluster,
            "condition": self.condition.name(),
            "exit": self.condition.exit().code(),
            "start": log.map(|log| format::position_json(log.start)),
            "last": log.map(|log| format::position_json(log.last)),
            "segments": log.map(|log| log.segments.len()),
            "findings": findings,
            "snapshot": self.snapshots.usable.as_ref().map(|(path, _)| path),
            "value_files": self.snapshots.attachments,
        })
    }
}
