//! `snapshot save --data`: the data directory of a stopped server, as a snapshot file.

use std::io::{self, Write};
use std::path::Path;

use kvstore::server::layout::{self, Layout};
use kvstore::server::{ServeError, StoppedMember};
use raft::node::Position;
use raft::storage::{DataDirError, QuorumLossError};
use serde_json::{Value, json};

use super::{Console, NewSnapshot};
use crate::args::{Global, SnapshotFormat};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{Answer, size};
use crate::quote::quoted;
use crate::runtime::block_on;
use crate::signals::Signals;

const UNCERTAIN: &str = "the snapshot lacks the writes that did not reach this member, and can \
                         include some that were never acknowledged; among several members, use the \
                         one with the highest term, and then the highest entry";

pub(super) fn save(
    global: &Global,
    data: &Path,
    (file, format): (&Path, SnapshotFormat),
    allow_mismatch: bool,
) -> Result<(), Failure> {
    let (console, config) = (Console::from(global), global.configuration()?);
    refuse_etcds_files(data)?;
    block_on(async {
        let signals = Signals::listen()?;
        let output = NewSnapshot::create(file)?;
        let scratch = tempfile::Builder::new().suffix(".part").tempdir_in(output.directory());
        let scratch = scratch.map_err(|it| Failure::file("write to", &output.directory(), &it))?;
        let [data, file, directory] = [data, file, scratch.path()].map(Path::to_owned);
        let progress = console.clone();
        let saving = output.fill((&console, signals), move |writer| {
            let member = StoppedMember::read(&data, &config, &directory);
            let member = member.map_err(|error| explain(error, &data, (&file, format)))?;
            if let Some(error) = member.quarantine.as_ref().filter(|_| !allow_mismatch) {
                return Err(Failure::new(Exit::Damaged, error.to_string())
                    .hint("use the data directory of another member")
                    .hint("to examine this data, add --allow-mismatch"));
            }
            let (store, point) = (member.replay().store(), member.replay().point());
            let bytes = match writer.write(member.replay(), format, &progress) {
                Err(_) if member.has_met_damage() => Err(damaged(&data, "a value cannot be read")),
                written => written,
            }?;
            if point.configuration.members().nth(1).is_some() {
                progress.warn(UNCERTAIN);
            }
            let (revision, keys) = (store.revision().0, store.size().keys);
            let file = file.display().to_string();
            Ok(Saved { file, position: point.position, revision, keys, bytes })
        });
        saving.await
    })
}

/// etcd's database is a backup already, although it lags behind etcd's log.
fn refuse_etcds_files(data: &Path) -> Result<(), Failure> {
    let member = Some(data.join("member")).filter(|it| it.is_dir()).unwrap_or(data.to_owned());
    let is_fenced = layout::is_fenced(&member);
    let database = member.join(if is_fenced { "etcd/snap/db" } else { "snap/db" });
    if !database.is_file() || Layout::Flat.locate(data)?.join("identity").exists() {
        return Ok(());
    }
    let what = format!("{} has etcd's data, and none of kvctl", data.display());
    let next = match is_fenced {
        true => {
            "if its takeover has not finished, start kvctl on a majority; or stop it everywhere, \
             run `kvctl etcd --unfence` with etcd's flags on each member, and start etcd. If it \
             has finished, use another member"
        }
        false => "start etcd, and run: etcdctl snapshot save FILE",
    };
    Err(Failure::new(Exit::Refused, what).hint(next).hint(format!(
        "if the cluster cannot run, use {} as the backup, which can lack the last writes; restore \
         it as in \"Go back to etcd\" of docs/operating/MIGRATION.md, and add --skip-hash-check",
        quoted(database)
    )))
}

fn explain(error: ServeError, data: &Path, (file, format): (&Path, SnapshotFormat)) -> Failure {
    match error {
        ServeError::QuorumLoss(QuorumLossError::DataDir(DataDirError::InUse { .. })) => {
            let format = if format == SnapshotFormat::Etcd { " --format etcd" } else { "" };
            Failure::new(Exit::Refused, format!("{} is in use by a server", data.display())).hint(
                format!(
                    "save from that server, with --stale if it has no quorum: kvctl -e ADDRESS \
                     snapshot save {}{format}",
                    quoted(file)
                ),
            )
        }
        ServeError::QuorumLoss(QuorumLossError::Nothing { why, .. }) => damaged(data, &why),
        ServeError::QuorumLoss(QuorumLossError::NeverServed { id, .. }) => {
            Failure::new(Exit::Refused, format!("{id} has never been a member, and has no data"))
                .hint("use the data directory of another member")
        }
        ServeError::QuorumLoss(QuorumLossError::NoServer { .. }) => {
            Failure::usage(error.to_string()).hint("set --data to the server's data directory")
        }
        ServeError::QuorumLoss(QuorumLossError::Copy(_)) => {
            Failure::new(Exit::Unexpected, error.to_string()).hint("save the file on another disk")
        }
        error if error.is_damage() => damaged(data, &error.to_string()),
        error => error.into(),
    }
}

fn damaged(data: &Path, why: &str) -> Failure {
    let what = format!("the data in {} is incomplete, so nothing was saved", data.display());
    let failure = Failure::new(Exit::Damaged, what);
    // A recovery would drop the log of a server whose other disk is only not mounted.
    let log = Layout::Flat.locate(data).unwrap_or_default().join("log");
    if let Some(target) = log.read_link().ok().filter(|_| !log.exists()) {
        return failure.hint(format!("make its log available at {}", target.display()));
    }
    let failure = why.lines().fold(failure, Failure::detail);
    failure.hint("use the data directory of another member").hint(format!(
        "or salvage the intact data, and then save again: kvctl recover --data {}",
        quoted(data)
    ))
}

struct Saved {
    file: String,
    position: Position,
    revision: u64,
    keys: u64,
    bytes: u64,
}

impl Answer for Saved {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "file      {}, {}", self.file, size(self.bytes))?;
        writeln!(out, "entry     {}, term {}", self.position.index, self.position.term)?;
        writeln!(out, "revision  {}", self.revision)?;
        writeln!(out, "keys      {}", self.keys)
    }

    fn json(&self) -> Value {
        let Saved { file, position: Position { index, term }, revision, keys, bytes } = self;
        json!({
            "file": file, "index": index.0, "term": term.0,
            "revision": revision, "keys": keys, "bytes": bytes,
        })
    }
}
