//! `snapshot restore`: a new cluster of one server out of a saved snapshot. Arguments, directory,
//! file and running servers are all checked before the directory is touched.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use kvstore::Endpoint;
use kvstore::config::{Config, FullConfig, Source};
use kvstore::server::{self, NewClusterError, Restored, ServeError};
use kvstore::store::SnapshotSummary;
use raft::node::NodeId;
use raft::storage::{DataDirError, QuorumLossError, RestoreOptions};
use serde_json::{Value, json};

use super::next_steps::NextSteps;
use super::{file, print};
use crate::args::{Global, RestoreArgs};
use crate::commands::recover::{HTTP_NOTE, no_first_revision};
use crate::credentials::{Credentials, check_access};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{Answer, Format};
use crate::quote::quoted;
use crate::runtime::block_on;
use crate::signals::Signals;

const UNCHANGED: &str = "nothing was restored";
const UNFINISHED: &str =
    "the restore is incomplete, and a server cannot start from it; run this command again";

/// `kvctl snapshot restore`.
pub(super) fn run(global: &Global, args: RestoreArgs) -> Result<(), Failure> {
    let report = block_on(async {
        let mut signals = Signals::listen()?;
        tokio::select! {
            biased;
            // The process may end at any point, as it may by a power cut.
            _ = signals.next() => Err(Failure::interrupted().hint(
                "run this command again; if it reports that the directory is not empty, the \
                 restore had completed"
            )),
            report = restore(global, args) => report,
        }
    })?;
    match global.quiet && global.output == Format::Text {
        true => Ok(()),
        false => print(global.output, &report),
    }
}

async fn restore(global: &Global, args: RestoreArgs) -> Result<RestoreReport, Failure> {
    let FullConfig { base: config, http, .. } = global.full_configuration()?;
    let wanted = options(&config, &args)?;
    let data = match &args.data {
        Some(data) => data.clone(),
        None => {
            config.data.check(&args.id).map_err(ServeError::from)?;
            config.data.directory(&args.id)
        }
    };
    server::check_restore_directory(&data).map_err(|error| failure(error, UNCHANGED))?;
    let (path, piped) = (args.file.clone(), piped_command(global, &args, &data));
    let opened = on_thread(move || file::open_checked(&path, &piped)).await?;
    let (snapshot, saved) = opened.map_err(|failure| failure.detail(UNCHANGED))?;
    if !args.force {
        check_no_cluster_runs(global, &config, &wanted).await?;
    }
    let next = NextSteps::new(&global.invocation, &config, &http, &wanted, &data);
    on_thread(move || {
        let restored =
            server::restore(&data, &config, &snapshot, saved.revision, &wanted, args.min_revision);
        let restored = restored.map_err(|error| match error {
            NewClusterError::Serve(error) => failure(error, UNFINISHED),
            NewClusterError::FirstRevision(error) => no_first_revision(error),
        })?;
        Ok(RestoreReport { file: args.file, data, wanted, saved, restored, next })
    })
    .await?
}

/// Runs blocking work so that signals are handled meanwhile.
async fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Failure> {
    let result = tokio::task::spawn_blocking(work).await;
    result.map_err(|error| Failure::new(Exit::Unexpected, error.to_string()))
}

fn options(config: &Config, args: &RestoreArgs) -> Result<RestoreOptions, Failure> {
    let id = NodeId::new(&args.id).map_err(ServeError::from)?;
    let address = match (&args.addr, config.server(&args.id)) {
        (Some(address), _) => address.clone(),
        (None, Ok(server)) => server.address.clone(),
        (None, Err(error)) => {
            return Err(Failure::from_text(Exit::Usage, &error.to_string())
                .hint("to specify the server's address directly, add --addr HOST:PORT"));
        }
    };
    let cluster = args.cluster.clone().unwrap_or_else(|| config.cluster.clone());
    match &config.source {
        Source::File(path) if cluster != config.cluster => {
            let (path, named) = (path.display(), &config.cluster);
            Err(Failure::usage(format!("--cluster is {cluster}, but {path} specifies {named}"))
                .detail("a server that uses this file would reject the restored directory")
                .hint("omit --cluster, or specify the new cluster's configuration: --config FILE"))
        }
        _ => Ok(RestoreOptions { cluster, id, address }),
    }
}

/// This command, reading standard input.
fn piped_command(global: &Global, args: &RestoreArgs, data: &Path) -> String {
    let program = global.invocation.program_outside();
    let mut command =
        format!("{program} snapshot restore - --data {} --id {}", quoted(data), args.id);
    for (option, value) in [("--cluster", &args.cluster), ("--addr", &args.addr)] {
        command.extend(value.iter().map(|value| format!(" {option} {}", quoted(value))));
    }
    command.extend(args.min_revision.map(|revision| format!(" --min-revision {revision}")));
    command
}

/// A restore on each server would make as many clusters of one name.
async fn check_no_cluster_runs(
    global: &Global,
    config: &Config,
    wanted: &RestoreOptions,
) -> Result<(), Failure> {
    // Without a file the configured address is a guess.
    let listed = config.servers.iter().filter(|_| config.source != Source::Default);
    let mut addresses: Vec<&String> = listed.map(|server| &server.address).collect();
    addresses.extend(global.endpoints.iter().chain([&wanted.address]));
    addresses.sort();
    addresses.dedup();
    // A client keeps to the first cluster that it meets, so each address gets its own.
    let credentials = Credentials::for_probe(global, wanted.id.as_str())?;
    let mut asking = tokio::task::JoinSet::new();
    for address in addresses {
        let endpoint = Endpoint { id: None, address: address.clone() };
        let client = credentials.builder().endpoints([endpoint.clone()]).build()?;
        asking
            .spawn(async move { (client.cluster().status_of(&endpoint).await, endpoint.address) });
    }
    let mut running = Vec::new();
    for (status, address) in asking.join_all().await {
        check_access(&address, status.as_ref().err())?;
        if status.is_ok_and(|it| it.cluster_id.is_some() && it.cluster == wanted.cluster) {
            running.push(address);
        }
    }
    running.sort();
    let Some(first) = running.first().map(quoted) else { return Ok(()) };
    let what =
        format!("a cluster named {} is already running at {}", wanted.cluster, running.join(", "));
    Err(Failure::new(Exit::Refused, what)
        .detail(format!("{UNCHANGED}: restoring would create a second cluster with the same name"))
        .hint(format!("restore on one server only; start the others empty, with --join {first}"))
        .hint(format!(
            "to restore only missing keys, run: kvctl snapshot show FILE PREFIX | kvctl -e {first} \
             import - --if-absent"
        ))
        .hint(
            "to replace that cluster, stop its servers first; to create a separate copy, add \
             --force",
        ))
}

fn failure(error: ServeError, consequence: &str) -> Failure {
    let refused = Failure::from_text(Exit::Refused, &error.to_string());
    match error {
        ServeError::QuorumLoss(QuorumLossError::NotEmpty { .. }) => refused
            .detail(UNCHANGED)
            .hint("move the directory away, or specify another one: --data DIR"),
        ServeError::QuorumLoss(QuorumLossError::DataDir(DataDirError::InUse { .. })) => {
            refused.detail(UNCHANGED)
        }
        error => Failure::from(error).detail(consequence),
    }
}

struct RestoreReport {
    file: PathBuf,
    data: PathBuf,
    wanted: RestoreOptions,
    saved: SnapshotSummary,
    restored: Restored,
    next: NextSteps,
}

impl Answer for RestoreReport {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let RestoreOptions { cluster, id, address } = &self.wanted;
        let (Restored { cluster_id, gap }, saved) = (self.restored, self.saved.revision.0);
        writeln!(out, "restored  {} into {}", self.file.display(), self.data.display())?;
        writeln!(out, "keys      {}", self.saved.keys)?;
        writeln!(out, "revision  {}, raised from the saved {saved}", saved + gap)?;
        writeln!(out, "cluster   {cluster}, with the new id {cluster_id}")?;
        writeln!(out, "server    {id} at {address}, its only member")?;
        writeln!(out, "\nStart it:\n  {}", self.next.start)?;
        writeln!(out, "\nRestore on this one server only. Start each other server with an empty")?;
        writeln!(out, "directory (move its old one away), then add it:")?;
        self.next.join.iter().flatten().try_for_each(|line| writeln!(out, "  {line}"))?;
        if !self.next.serves_http {
            writeln!(out, "{HTTP_NOTE}")?;
        }
        if self.next.start.ends_with("--insecure") {
            writeln!(
                out,
                "--insecure allows any host that can reach a server to read and write data."
            )?;
        }
        writeln!(
            out,
            "\nRestart client applications: clients of the old cluster reject the new one."
        )
    }

    fn json(&self) -> Value {
        let join = self.next.join.iter().map(|[start, add]| json!({ "start": start, "add": add }));
        json!({
            "file": self.file.display().to_string(),
            "directory": self.data.display().to_string(),
            "server": self.wanted.id.to_string(),
            "address": self.wanted.address,
            "cluster": self.wanted.cluster,
            "new_cluster_id": self.restored.cluster_id.to_string(),
            "keys": self.saved.keys,
            "saved_index": self.saved.applied,
            "saved_revision": self.saved.revision.0,
            "gap": self.restored.gap,
            "index": self.saved.applied + self.restored.gap,
            "revision": self.saved.revision.0 + self.restored.gap,
            "start": self.next.start,
            "join": join.collect::<Vec<_>>(),
        })
    }
}
