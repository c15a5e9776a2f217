//! `snapshot`: the state of a cluster as a file, looking at such files, and restoring one. Only
//! saving needs a server. The other commands also read etcd's snapshots (`etcd/`).

mod console;
pub(crate) mod etcd;
mod etcd_steps;
mod file;
mod input;
mod new_file;
mod next_steps;
mod restore;
mod restore_report;
mod save;
mod show;
mod stopped;
mod stream;
mod target;
mod unnamed;

use std::io::{self, Write};

use kvstore::store::SnapshotSummary;
use raft::storage::SnapshotMetadata;
use serde_json::{Map, Value, json};

pub(crate) use self::console::Console;
use self::input::{Input, Snapshot};
pub(crate) use self::new_file::NewSnapshot;
use crate::args::{Global, SaveArgs, SnapshotCommand, SnapshotFileArgs, SnapshotShowArgs};
use crate::context::CommandContext;
use crate::failure::Failure;
use crate::output::Answer;
use crate::stdin::Stdin;

/// The parts of `kvctl snapshot` that need no server.
pub(crate) fn offline(global: &Global, command: SnapshotCommand) -> Result<(), Failure> {
    match command {
        SnapshotCommand::Inspect(args) => inspect(&global.into(), &args),
        SnapshotCommand::Verify(args) => verify(&global.into(), &args),
        SnapshotCommand::Show(args) => show(&global.into(), args),
        SnapshotCommand::Restore(args) => restore::run(global, args),
        SnapshotCommand::Save(SaveArgs {
            file, data: Some(data), format, allow_mismatch, ..
        }) => stopped::save(global, &data, (&file, format), allow_mismatch),
        SnapshotCommand::Save(_) => {
            Err(Failure::usage("saving a snapshot requires a running server"))
        }
    }
}

/// `kvctl snapshot`, in a shell too.
pub(crate) async fn run(context: &CommandContext, command: SnapshotCommand) -> Result<(), Failure> {
    match command {
        SnapshotCommand::Save(args) if args.data.is_none() => save::save(context, args).await,
        SnapshotCommand::Save(_) | SnapshotCommand::Restore(_) => {
            Err(Failure::usage("this command is not available in the interactive shell"))
        }
        SnapshotCommand::Inspect(SnapshotFileArgs { file, .. })
        | SnapshotCommand::Verify(SnapshotFileArgs { file, .. })
        | SnapshotCommand::Show(SnapshotShowArgs {
            input: SnapshotFileArgs { file, .. }, ..
        }) if unnamed::is_meant(&file) && context.stdin() == Stdin::Taken => {
            Err(Failure::usage("cannot read `-`: the shell is using standard input")
                .hint("specify a file instead"))
        }
        SnapshotCommand::Inspect(args) => inspect(&context.into(), &args),
        SnapshotCommand::Verify(args) => verify(&context.into(), &args),
        SnapshotCommand::Show(args) => show(&context.into(), args),
    }
}

fn open(console: &Console, command: &str, args: &SnapshotFileArgs) -> Result<Snapshot, Failure> {
    let piped = format!("kvctl snapshot {command} -");
    Input { path: &args.file, piped: &piped, hash_check: args.hash_check, buffer_in: None }
        .open(console)
}

fn inspect(console: &Console, args: &SnapshotFileArgs) -> Result<(), Failure> {
    match open(console, "inspect", args)? {
        Snapshot::Kvctl(snapshot) => file::inspect(console.format, &snapshot, &args.file),
        Snapshot::Etcd(snapshot) => snapshot.inspect(console),
    }
}

fn verify(console: &Console, args: &SnapshotFileArgs) -> Result<(), Failure> {
    match open(console, "verify", args)? {
        Snapshot::Kvctl(snapshot) => file::verify(console.format, &snapshot, &args.file),
        Snapshot::Etcd(snapshot) => snapshot.verify(console),
    }
}

fn show(console: &Console, args: SnapshotShowArgs) -> Result<(), Failure> {
    let snapshot = open(console, "show", &args.input)?;
    show::show(console, snapshot, &args.input.file, &args.keys.into_prefix())
}

/// A snapshot's file, as far as it is known.
struct Described {
    path: String,
    metadata: SnapshotMetadata,
    /// `None` if they cannot be read, or were not.
    summary: Option<SnapshotSummary>,
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    data_encoding::HEXLOWER.encode(bytes)
}

impl Described {
    fn members(&self) -> Vec<(String, &str, &'static str)> {
        let configuration = &self.metadata.configuration;
        let member = |(member, address): (raft::node::Member, _)| {
            let part = match configuration.learner(member) {
                Some(_) => "learner",
                None if configuration.is_incoming_voter(member) => "voter",
                None => "outgoing",
            };
            (member.id.to_string(), address, part)
        };
        configuration.addresses().map(member).collect()
    }

    fn fields(&self) -> Map<String, Value> {
        let SnapshotMetadata { position, bytes, hash, state_bytes, .. } = &self.metadata;
        let members = self.members().into_iter();
        let members = members
            .map(|(id, address, part)| json!({ "id": id, "address": address, "part": part }));
        let mut fields = Map::new();
        for (name, value) in [
            ("file", json!(self.path)),
            ("index", json!(position.index.0)),
            ("term", json!(position.term.0)),
            ("revision", json!(self.summary.map(|summary| summary.revision.0))),
            ("keys", json!(self.summary.map(|summary| summary.keys))),
            ("sessions", json!(self.summary.map(|summary| summary.sessions))),
            ("feature_level", json!(self.summary.map(|summary| summary.level.0))),
            ("members", members.collect()),
            ("bytes", json!(bytes)),
            ("state_bytes", json!(state_bytes)),
            ("hash", json!(hex(hash))),
        ] {
            fields.insert(name.to_owned(), value);
        }
        fields
    }
}

impl Answer for Described {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let SnapshotMetadata { position, bytes, hash, state_bytes, .. } = &self.metadata;
        writeln!(out, "file      {}", self.path)?;
        writeln!(out, "entry     {}, term {}", position.index, position.term)?;
        match &self.summary {
            Some(SnapshotSummary { revision, keys, sessions, level, .. }) => {
                writeln!(out, "revision  {revision}")?;
                writeln!(out, "keys      {keys}")?;
                writeln!(out, "sessions  {sessions}")?;
                writeln!(out, "features  level {level}")?;
            }
            None => writeln!(out, "contents  cannot be read")?,
        }
        for (id, address, part) in self.members() {
            writeln!(out, "member    {id} {address}, {part}")?;
        }
        writeln!(out, "bytes     {bytes}, of which {state_bytes} are the state")?;
        writeln!(out, "hash      {}", hex(hash))
    }

    fn json(&self) -> Value {
        Value::Object(self.fields())
    }
}
