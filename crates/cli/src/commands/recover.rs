//! `recover`: makes a cluster of its own out of the last survivor's directory. Everything is
//! decided below; here it is told, and asked for.

use std::io::{self, BufRead, Write};
use std::path::{Path, PathBuf};

use kvstore::Endpoint;
use kvstore::client::ServerStatus;
use kvstore::server::{self, FirstRevisionError, NewClusterError, Recovery, ServeError};
use raft::node::{NodeId, Position};
use raft::storage::{DataDirError, QuorumLossError, RecoveryOptions, RecoveryReport};
use serde_json::{Value, json};

use crate::args::{Global, RecoverArgs};
use crate::context::can_ask;
use crate::credentials::{Credentials, check_access};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{self, Answer};
use crate::quote::quoted;
use crate::runtime::block_on;
use crate::signals::Signals;

/// Follows the commands that start the servers of a new cluster.
pub(crate) const HTTP_NOTE: &str =
    "To serve etcd's API, a server needs `http` in the configuration file, or --http HOST:PORT.";

/// `kvctl recover`.
pub(crate) fn run(global: &Global, args: RecoverArgs) -> Result<(), Failure> {
    let usage = |text: String| Failure::from_text(Exit::Usage, &text);
    let config = global.full_configuration()?;
    let data = match (&args.location.data, &args.location.id) {
        (Some(data), _) => data.clone(),
        (None, Some(id)) => {
            config.node.data.check(id).map_err(|error| usage(error.to_string()))?;
            config.node.data.directory(id)
        }
        (None, None) => {
            return Err(Failure::usage("no data directory specified").hint("add --data DIR"));
        }
    };
    let id = args.location.id.as_deref().map(NodeId::new).transpose();
    let id = id.map_err(|error| usage(error.to_string()))?;
    let again = command_again(&args, &data);
    let wanted = RecoveryOptions { cluster: args.cluster.clone(), id, address: args.addr };
    let recovery = match server::prepare_recovery_at(&data, &config, &wanted, args.min_revision) {
        Ok(recovery) => recovery,
        Err(NewClusterError::Serve(ServeError::QuorumLoss(
            error @ QuorumLossError::NotNeeded { .. },
        ))) => {
            return output::print_stdout(&NotNeeded(error.to_string()), global.output);
        }
        Err(NewClusterError::Serve(error)) => return Err(failure(error, &data)),
        Err(NewClusterError::FirstRevision(error)) => return Err(no_first_revision(error)),
    };
    let asked = match args.force {
        true => Ok(None),
        false => ask_others(global, recovery.report(), &data),
    };
    let confirmed =
        asked.and_then(|empty| confirm(global, &args.cluster, &recovery, &again, empty));
    if let Err(refusal) = confirmed {
        recovery.abandon().map_err(|error| failure(error.into(), &data))?;
        return Err(refusal);
    }
    let report = recovery.carry_out().map_err(|error| failure(error.into(), &data))?;
    output::print_stdout(&RecoveryResult { report, data }, global.output)
}

/// The command as it was given, but for the name of the cluster and `--yes`.
fn command_again(args: &RecoverArgs, data: &Path) -> String {
    let mut command = format!("kvctl recover --data {}", quoted(data));
    if let Some(address) = &args.addr {
        command.extend([" --addr ", &quoted(address)]);
    }
    if let Some(id) = &args.location.id {
        command.extend([" --id ", &quoted(id)]);
    }
    command.extend(args.min_revision.map(|revision| format!(" --min-revision {revision}")));
    if args.force {
        command.push_str(" --force");
    }
    command
}

/// Asks the other servers of the old cluster whether they are there. One that is may belong to a
/// majority that works: then there would be two clusters, both of which serve what was there.
/// Returns what to know of those that run with an empty directory: their disks may come back.
///
/// # Errors
/// One of the old cluster answers.
fn ask_others(
    global: &Global,
    report: &RecoveryReport,
    data: &Path,
) -> Result<Option<String>, Failure> {
    let others = report.members.addresses().filter(|(member, _)| member.id != report.server.id);
    let endpoints: Vec<Endpoint> = others
        .map(|(member, address)| Endpoint {
            id: Some(member.id.to_string()),
            address: address.to_owned(),
        })
        .collect();
    if endpoints.is_empty() {
        return Ok(None);
    }
    let credentials = Credentials::for_probe(global, report.server.id.as_str())?;
    let client = credentials.builder().endpoints(endpoints).build()?;
    let status = block_on(async { Ok(client.cluster().status().await) })?;
    let is_old = |server: &&ServerStatus| {
        let Ok(found) = &server.report else { return false };
        match (report.old_cluster, found.cluster_id) {
            // One that starts anew belongs to none yet.
            (_, None) => false,
            (Some(old), Some(found)) => old.0 == found,
            // What the directory does not say, its name must.
            (None, Some(_)) => found.cluster == report.cluster,
        }
    };
    let name = |server: &ServerStatus| {
        let id = server.endpoint.id.as_deref().unwrap_or("a server");
        format!("{id} at {}", server.endpoint.address)
    };
    let alive: Vec<String> = status.servers.iter().filter(is_old).map(name).collect();
    if alive.is_empty() {
        for server in &status.servers {
            check_access(&server.endpoint.address, server.report.as_ref().err())?;
        }
        let is_empty = |server: &&ServerStatus| {
            server.report.as_ref().is_ok_and(|report| report.cluster_id.is_none())
        };
        let empty: Vec<String> = status.servers.iter().filter(is_empty).map(name).collect();
        return Ok((!empty.is_empty()).then(|| {
            format!(
                "warning    {} responded with an empty data directory. If the disks are only \
                 unmounted, no data is lost: mount them and restart those servers instead",
                empty.join(", ")
            )
        }));
    }
    let what = format!("the old cluster is still running: {} responded", alive.join(", "));
    Err(Failure::new(Exit::Refused, what)
        .detail("nothing was changed")
        .hint(format!(
            "if this server was only stopped, restart it: kvctl serve --id {} --data {}",
            report.server.id,
            quoted(data)
        ))
        .detail(
            "if the other servers then reject it, their error explains how to add it as a new \
             member",
        )
        .hint("if the quorum is permanently lost, stop the remaining servers or add --force"))
}

/// Goes on only if the cluster's name was typed, or given together with `--yes`.
fn confirm(
    global: &Global,
    given: &Option<String>,
    recovery: &Recovery,
    again: &str,
    empty: Option<String>,
) -> Result<(), Failure> {
    if given.is_some() && global.yes {
        if let Some(empty) = empty {
            writeln!(anstream::stderr(), "{empty}")?;
        }
        return Ok(());
    }
    let report = recovery.report();
    let lines: Vec<String> = lines(report).into_iter().chain(empty).collect();
    if !can_ask() {
        let what = "recovery cannot be undone and requires confirmation; nothing was changed";
        let failure = lines.into_iter().fold(Failure::usage(what), Failure::detail);
        return Err(failure.hint(format!(
            "to confirm, run: {again} --cluster {} --yes",
            quoted(&report.cluster)
        )));
    }
    match block_on(ask_for_cluster(&lines))?.trim() == report.cluster {
        true => Ok(()),
        false => Err(Failure::new(Exit::Interrupted, "not confirmed; nothing was changed")),
    }
}

/// Tells what a recovery comes to, and reads the name that is typed. A signal ends only the
/// question, so that what was prepared can still be removed.
async fn ask_for_cluster(lines: &[String]) -> Result<String, Failure> {
    let mut signals = Signals::listen()?;
    let mut stderr = anstream::stderr().lock();
    for line in lines {
        writeln!(stderr, "{line}")?;
    }
    write!(stderr, "This cannot be undone. Type the cluster name to continue: ")?;
    stderr.flush()?;
    drop(stderr);
    let reading = tokio::task::spawn_blocking(|| {
        let mut line = String::new();
        io::stdin().lock().read_line(&mut line).map(|_| line)
    });
    tokio::select! {
        line = reading => Ok(line.map_err(io::Error::other)??),
        _ = signals.next() => {
            Err(Failure::new(Exit::Interrupted, "interrupted; nothing was changed"))
        }
    }
}

/// What a recovery comes to, in words.
fn lines(report: &RecoveryReport) -> Vec<String> {
    let RecoveryReport { server, address, cluster, kept, .. } = report;
    let members: Vec<String> =
        report.members.addresses().map(|(member, at)| format!("{} {at}", member.id)).collect();
    let mut lines = vec![
        format!(
            "server     {} of cluster {cluster}, data directory {}",
            server.id, report.old_path
        ),
        match members.is_empty() {
            true => "members    unknown".to_owned(),
            false => format!("members    {}", members.join(", ")),
        },
        format!("kept       all entries up to {}, term {}", kept.index, kept.term),
    ];
    lines.push(match (report.snapshot, report.log) {
        (Some(snapshot), _) => {
            format!("committed  entries up to {} are known to be committed", snapshot.index)
        }
        (None, _) => {
            "committed  this directory does not record which entries were committed".to_owned()
        }
    });
    let first = report.snapshot.map_or(1, |snapshot| snapshot.index.0 + 1);
    if first <= kept.index.0 {
        lines.push(format!(
            "uncertain  entries {first} to {} are kept even if they were not committed, so a write \
             with an unknown outcome may take effect",
            kept.index
        ));
    }
    lines.push(format!(
        "lost       any writes that the other servers acknowledged after entry {} or after term \
         {}; their number cannot be determined from this directory",
        kept.index, report.term
    ));
    lines.extend(report.losses.iter().map(|loss| format!("damaged    {loss}")));
    lines.push(format!(
        "result     a cluster with {} as its only member, at {address}, with the id {}",
        server.id, report.new_cluster
    ));
    lines.push(format!("skips      {} log indexes and revisions", report.gap));
    lines.push(format!(
        "warning    never restart the other servers with their old data directories: a majority of \
         them would form the old cluster {cluster} again and serve its data"
    ));
    lines
}

fn position(position: Position) -> Value {
    json!({ "index": position.index.0, "term": position.term.0 })
}

/// What was done.
struct RecoveryResult {
    report: RecoveryReport,
    data: PathBuf,
}

impl Answer for RecoveryResult {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let RecoveryReport { server, address, .. } = &self.report;
        lines(&self.report).iter().try_for_each(|line| writeln!(out, "{line}"))?;
        writeln!(out, "backup     the previous data is kept in {}", self.report.old_path)?;
        writeln!(
            out,
            "\n{} is now a single-member cluster. Start it as usual, then add the other servers:",
            server.id
        )?;
        writeln!(
            out,
            "  kvctl serve --id ID --join {address} --addr HOST:PORT   with an empty directory"
        )?;
        writeln!(out, "  kvctl -e {address} member add ID HOST:PORT")?;
        writeln!(out, "{HTTP_NOTE}")?;
        writeln!(
            out,
            "Also restart client applications: clients of the old cluster reject the new one."
        )
    }

    fn json(&self) -> Value {
        let report = &self.report;
        let members = report.members.addresses().map(|(member, address)| {
            json!({
                "id": member.id.to_string(),
                "incarnation": member.incarnation.to_string(),
                "address": address,
            })
        });
        json!({
            "recovered": true,
            "server": report.server.id.to_string(),
            "directory": self.data.display().to_string(),
            "address": report.address,
            "cluster": report.cluster,
            "old_cluster_id": report.old_cluster.map(|id| id.to_string()),
            "new_cluster_id": report.new_cluster.to_string(),
            "old_incarnation": report.before.map(|member| member.incarnation.to_string()),
            "new_incarnation": report.server.incarnation.to_string(),
            "members": members.collect::<Vec<_>>(),
            "snapshot": report.snapshot.map(position),
            "log_start": report.log.map(|(start, _)| position(start)),
            "log_last": report.log.map(|(_, last)| position(last)),
            "term": report.term.0,
            "kept": position(report.kept),
            "gap": report.gap,
            "losses": report.losses,
            "backup": report.old_path,
            "new": report.new_path,
        })
    }
}

/// There was nothing to do.
struct NotNeeded(String);

impl Answer for NotNeeded {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "nothing to recover: {}; start the server normally", self.0)
    }

    fn json(&self) -> Value {
        json!({ "recovered": false, "reason": self.0 })
    }
}

/// The failure of a recovery or a restore that could reuse revisions of the old cluster.
pub(crate) fn no_first_revision(error: FirstRevisionError) -> Failure {
    if let FirstRevisionError::MinimumOutOfRange { .. } = error {
        return Failure::usage(error.to_string());
    }
    Failure::new(Exit::Refused, error.to_string())
        .detail("nothing was changed: fencing tokens could decrease in the new cluster")
        .hint("correct the system clock and run this command again")
        .hint("or add --min-revision N, where N is above every revision that clients have seen")
}

fn failure(error: ServeError, data: &Path) -> Failure {
    let exit = match &error {
        ServeError::QuorumLoss(
            QuorumLossError::NoServer { .. } | QuorumLossError::Unknown { .. },
        ) => Exit::Usage,
        ServeError::QuorumLoss(
            QuorumLossError::OtherCluster { .. }
            | QuorumLossError::NeverServed { .. }
            | QuorumLossError::DataDir(DataDirError::InUse { .. })
            | QuorumLossError::DataDir(DataDirError::OtherServer { .. }),
        ) => Exit::Refused,
        ServeError::Data { source, .. } if source.kind() == io::ErrorKind::NotFound => Exit::Usage,
        error if error.is_damage() => Exit::Damaged,
        _ => Exit::Unexpected,
    };
    let failure = Failure::from_text(exit, &error.to_string());
    let failure = match &error {
        ServeError::QuorumLoss(QuorumLossError::NoServer { .. }) => {
            failure.hint("set --data to the server's data directory")
        }
        ServeError::QuorumLoss(QuorumLossError::Unknown { option, .. }) => {
            failure.hint(format!("add {option}"))
        }
        ServeError::QuorumLoss(QuorumLossError::Nothing { .. }) => failure
            .hint(format!("inspect the remaining records: kvctl wal dump --data {}", quoted(data))),
        _ => failure,
    };
    failure.detail("nothing was recovered; the existing data in the directory remains in effect")
}
