//! `snapshot restore`: a new cluster from a snapshot of kvctl or of etcd. Arguments, directory,
//! file and running servers are all checked before the directory is touched.

use std::path::{self, Path, PathBuf};

use kvstore::Endpoint;
use kvstore::config::Source;
use kvstore::server::{
    self, EtcdData, FirstRevision, FirstRevisionError, NewClusterError, ReservedAddress,
    RestorePlan, Restored, ServeError,
};
use raft::storage::{DataDirError, QuorumLossError};

use super::console::Console;
use super::file;
use super::input::{Input, Snapshot};
use super::next_steps::NextSteps;
use super::restore_report::{RestoreReport, Saved};
use super::target::RestoreTarget;
use crate::args::{Global, RestoreArgs};
use crate::credentials::{Credentials, check_access};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::new_cluster::no_first_revision;
use crate::output::Format;
use crate::quote::quoted;
use crate::runtime::block_on;
use crate::scratch::scratch_for;
use crate::signals::Signals;

const UNCHANGED: &str = "nothing was restored";
const UNFINISHED: &str =
    "the restore is incomplete, and a server cannot start from it; run this command again";

/// `kvctl snapshot restore`.
pub(super) fn run(global: &Global, args: RestoreArgs) -> Result<(), Failure> {
    let console = Console::from(global);
    let report = block_on(async {
        let mut signals = Signals::listen()?;
        tokio::select! {
            biased;
            // The process may end at any point, as it may by a power cut.
            _ = signals.next() => Err(Failure::interrupted().hint(
                "run this command again; if it reports that the directory is not empty, the \
                 restore had completed"
            )),
            report = restore(global, args, console.clone()) => report,
        }
    });
    console.clear();
    let report = report?;
    match global.quiet && global.output == Format::Text {
        true => Ok(()),
        false => console.print(&report),
    }
}

async fn restore(
    global: &Global,
    args: RestoreArgs,
    console: Console,
) -> Result<RestoreReport, Failure> {
    let target = RestoreTarget::new(global, &args)?;
    let state = check_directory(&target)?;
    let (piped, path, hash_check) =
        (piped_command(global, &args), args.file.clone(), args.hash_check);
    let quota = target.config.history.quota_bytes;
    // The temporary directory may be in RAM, while the data directory must have room anyway.
    let data = path::absolute(&target.data).unwrap_or_default();
    let reader = console.clone();
    let opened = on_thread(move || {
        let buffer_in = data.ancestors().find(|it| it.is_dir());
        open(&Input { path: &path, piped: &piped, hash_check, buffer_in }, quota, &reader)
    });
    let (snapshot, saved) = opened.await?.map_err(|failure| failure.detail(UNCHANGED))?;
    if !args.force {
        check_no_cluster_runs(global, &target).await?;
    }
    if args.id.is_none() && args.etcd.name.is_none() {
        console.warn("without --name, only a server named `default` can start from the directory");
    }
    let next = NextSteps::for_target(&global.invocation, &target);
    on_thread(move || {
        let restored = write(&snapshot, &saved, (&target, &state), &args, &console)?;
        target.layout().prepare(&target.data)?;
        if let Some(warning) = server::long_revision_warning(saved.revision + restored.gap) {
            console.warn(&warning);
        }
        Ok(RestoreReport { file: args.file, target, saved, restored, next })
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

/// Returns the directory that receives the state.
fn check_directory(target: &RestoreTarget) -> Result<PathBuf, Failure> {
    let (data, member) = (&target.data, target.data.join("member"));
    match target.layout().locate_for_restore(data) {
        Err(error) if EtcdData::in_error(&error).is_some() && member.is_dir() => {}
        located => return located.map_err(|error| failure(error, UNCHANGED)),
    }
    // The directory itself may be a mount point, so only its content is moved.
    let absolute: PathBuf = path::absolute(data).unwrap_or_default().components().collect();
    let mut backup = absolute.into_os_string();
    backup.push("-member.old");
    Err(Failure::new(Exit::Refused, format!("{} contains etcd's data", data.display()))
        .detail(UNCHANGED)
        .hint(format!(
            "stop etcd, and move its data away as a backup: mv {} {}",
            quoted(member),
            quoted(backup)
        ))
        .hint("or restore into another directory: --data-dir DIR"))
}

/// Opens a snapshot, and checks that all of it can be restored.
fn open(
    input: &Input<'_>,
    quota: Option<u64>,
    console: &Console,
) -> Result<(Snapshot, Saved), Failure> {
    let mut snapshot = input.open(console)?;
    let saved = match &mut snapshot {
        Snapshot::Kvctl(file) => {
            let summary = file::check(file, input.path)?;
            Saved {
                source: "kvctl",
                keys: summary.keys,
                revision: summary.revision.0,
                index: summary.applied,
                base_index: summary.applied,
                warnings: Vec::new(),
            }
        }
        Snapshot::Etcd(etcd) => {
            etcd.check_quota(quota);
            etcd.warn(console);
            etcd.check_limits()?;
            Saved {
                source: "etcd",
                keys: etcd.key_count(),
                revision: etcd.state().revision().0,
                index: etcd.index(),
                base_index: etcd.state().applied(),
                warnings: etcd.warnings(),
            }
        }
    };
    Ok((snapshot, saved))
}

/// Writes the data directory.
fn write(
    snapshot: &Snapshot,
    saved: &Saved,
    (target, state): (&RestoreTarget, &Path),
    args: &RestoreArgs,
    console: &Console,
) -> Result<Restored, Failure> {
    let bump = args.etcd.bump_revision.filter(|bump| *bump > 0);
    let bumped = bump.map(|bump| saved.revision.saturating_add(bump));
    let reserved = target.others.iter().map(|member| ReservedAddress {
        address: member.url.address.clone(),
        has_tls: member.url.has_tls,
    });
    let plan = RestorePlan {
        first: target.first.clone(),
        reserved: reserved.collect(),
        // Only an explicit `--bump-revision` has etcdutl's meaning, which may reuse revisions.
        revision: match (&target.etcd_flags, args.etcd.bump_revision, args.min_revision) {
            (Some(_), Some(bump), None) => FirstRevision::Bump(bump),
            (_, _, minimum) => FirstRevision::Clock(minimum.max(bumped)),
        },
    };
    let config = &target.config;
    let restored = match snapshot {
        Snapshot::Kvctl(file) => {
            let source = (&**file, kvstore::Revision(saved.revision));
            server::restore(state, config, source, scratch_for(&target.data)?, &plan)
        }
        Snapshot::Etcd(etcd)
            if plan.revision == FirstRevision::Bump(0)
                && args.etcd.mark_compacted != Some(true)
                && let Some(store) = etcd.with_history(scratch_for(&target.data)?, console)? =>
        {
            server::restore_with_history(state, config, store, &plan)
        }
        Snapshot::Etcd(etcd) => {
            let progress = console.progress("writing", etcd.live_bytes());
            let keys = etcd.keys().inspect(|key| {
                progress
                    .advance(key.as_ref().map_or(0, |it| (it.key.len() + it.value.len()) as u64));
            });
            server::restore_imported(state, config, etcd.state(), keys, &plan)
        }
    };
    restored.map_err(|error| match error {
        NewClusterError::Serve(error) => failure(error, UNFINISHED),
        NewClusterError::FirstRevision(FirstRevisionError::MinimumOutOfRange { saved, max })
            if bumped > args.min_revision =>
        {
            Failure::usage(format!("--bump-revision must be at most {}", max - saved))
        }
        NewClusterError::FirstRevision(error) => no_first_revision(error),
    })
}

/// This command, reading standard input.
fn piped_command(global: &Global, args: &RestoreArgs) -> String {
    let (etcd, number) = (&args.etcd, |number: u64| number.to_string());
    let options = [
        ("data", args.data.as_ref().filter(|_| etcd.data_dir.is_none()).map(quoted)),
        ("data-dir", etcd.data_dir.as_ref().map(quoted)),
        ("id", args.id.as_ref().map(quoted)),
        ("name", etcd.name.as_ref().map(quoted)),
        ("cluster", args.cluster.as_ref().map(quoted)),
        ("addr", args.addr.as_ref().map(quoted)),
        ("initial-advertise-peer-urls", etcd.initial_advertise_peer_urls.as_ref().map(quoted)),
        ("initial-cluster", etcd.initial_cluster.as_ref().map(quoted)),
        ("initial-cluster-token", etcd.initial_cluster_token.as_ref().map(quoted)),
        ("min-revision", args.min_revision.map(number)),
        ("bump-revision", etcd.bump_revision.map(number)),
    ];
    let mut command = format!("{} snapshot restore -", global.invocation.program_outside());
    for (option, value) in options {
        command.extend(value.map(|value| format!(" --{option} {value}")));
    }
    command.extend(args.hash_check.skip_hash_check.then_some(" --skip-hash-check"));
    command
}

/// A restore on each server would make as many clusters of one name.
async fn check_no_cluster_runs(global: &Global, target: &RestoreTarget) -> Result<(), Failure> {
    let (config, wanted) = (&target.config, &target.first);
    // Without a file the configured address is a guess.
    let listed = config.servers.iter().filter(|_| config.source != Source::Default);
    let mut addresses: Vec<&String> = listed.map(|server| &server.address).collect();
    addresses.extend(global.endpoints.iter().chain([&wanted.address]));
    addresses.extend(target.others.iter().map(|member| &member.url.address));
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
    let join = match target.etcd_flags {
        Some(_) => "their usual flags".to_owned(),
        None => format!("--join {first}"),
    };
    Err(Failure::new(Exit::Refused, what)
        .detail(format!("{UNCHANGED}: restoring would create a second cluster with the same name"))
        .hint(format!("restore on one server only; start the others empty, with {join}"))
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
