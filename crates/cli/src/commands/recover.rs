//! `recover`: makes a cluster of its own out of the last survivor's directory. Everything is
//! decided below; here it is told, and asked for.

use std::io::{self, BufRead, Write};
use std::path::Path;

use kvstore::Endpoint;
use kvstore::client::ServerStatus;
use kvstore::server::{self, NewClusterError, Recovery, ServeError};
use raft::node::NodeId;
use raft::storage::{DataDirError, QuorumLossError, RecoveryOptions, RecoveryReport};
use serde_json::{Value, json};

use super::recover_report::{RecoveryResult, lines};
use crate::args::{Global, RecoverArgs};
use crate::context::can_ask;
use crate::credentials::{Credentials, check_access};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::new_cluster::no_first_revision;
use crate::output::{self, Answer};
use crate::quote::quoted;
use crate::runtime::block_on;
use crate::signals::Signals;

/// `kvctl recover`.
pub(crate) fn run(global: &Global, args: RecoverArgs) -> Result<(), Failure> {
    let usage = |text: String| Failure::from_text(Exit::Usage, &text);
    let config = global.configuration()?;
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
    let recovery = match server::prepare_recovery(&data, &config, &wanted, args.min_revision) {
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
    let salvaged = recovery.salvaged().clone();
    let report = recovery.carry_out().map_err(|error| failure(error.into(), &data))?;
    output::print_stdout(&RecoveryResult { report, salvaged, data }, global.output)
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
    let lines: Vec<String> = lines(report, recovery.salvaged()).into_iter().chain(empty).collect();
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

/// There was nothing to do.
struct NotNeeded(String);

impl Answer for NotNeeded {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "nothing to recover: {}; start the server normally", self.0)?;
        writeln!(out, "If an older version of a key is damaged, compact the history afterwards.")
    }

    fn json(&self) -> Value {
        json!({ "recovered": false, "reason": self.0 })
    }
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
            .hint("restore a backup; see: kvctl help backup")
            .hint(format!("inspect the remaining records: kvctl wal dump --data {}", quoted(data))),
        ServeError::QuorumLoss(QuorumLossError::Quarantined { path }) => failure
            .hint("recover another member")
            .hint(format!("or, to keep this data anyway, first run: rm {}", quoted(path))),
        _ => failure,
    };
    failure.detail("nothing was recovered; the existing data in the directory remains in effect")
}
