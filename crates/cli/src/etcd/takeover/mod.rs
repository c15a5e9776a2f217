//! Continues etcd's cluster from its data directories, when only the program has been replaced.
//!
//! 1. `survey` reads this member's files (`source`, `wal`, `members`, `v2_keys`), converts them
//!    in memory, and finds every reason to refuse. Nothing has changed yet.
//! 2. `waiting` contacts the other members (`peers`), and meanwhile serves this member's ports
//!    (`listeners`). The operator can still put etcd back.
//! 3. Once a majority runs kvctl, it agrees on one member's state (`voter`, `candidate`), by the
//!    rules of [`raft::takeover`]. A member is fenced before it takes part (`directory`).
//! 4. `plan` creates the server's directory, and the server starts as after any restart.
//!
//! See `docs/decisions/etcd.md#takeover`.

mod candidate;
mod commands;
mod directory;
mod listeners;
mod live;
mod members;
mod messages;
mod peers;
mod plan;
mod relay;
mod source;
mod survey;
#[cfg(test)]
mod tests;
mod v2_keys;
mod voter;
mod waiting;
mod wal;

use std::rc::Rc;

use kvstore::config::FullConfig;
use kvstore::server::{Level, StandaloneTls};
use tokio::task::{LocalSet, spawn_blocking};

pub(super) use self::commands::{check, unfence};
use self::directory::Directory;
use self::messages::{Plan, Record};
use self::peers::Peers;
use self::plan::OwnPlan;
use self::source::Lock;
use self::survey::{Survey, configure};
use self::voter::Voter;
use super::cluster::data_directory;
use super::settings::Settings;
use super::translation::Translation;
use super::{hints, log};
use crate::commands::startup::Reporter;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::runtime::block_on;
use crate::signals::{EarlySignals, ServerSignal, ServerSignals};

/// The name of all events of a takeover.
const EVENT: &str = "takeover";

const UNCHANGED: &str = "etcd's files are unchanged, and etcd can be started on them again";

/// What the caller does next.
pub(super) enum Outcome {
    /// It starts the server, which reports this JSON to the members that still have etcd's data.
    Serve(Option<String>),
    /// A signal has ended the takeover. It continues at the next start.
    Stop,
}

/// Takes over etcd's data, if the data directory has any.
pub(super) fn run(settings: &Settings) -> Result<Outcome, Failure> {
    let directory = directory_of(settings);
    let record = match (directory.read_record()?, has_server(settings)) {
        (Some(record), true) => record,
        (Some(record), false) if record.is_installed => return Err(lost_server(&directory)),
        (None, has_server) if has_server || !directory.has_database() => {
            return Ok(Outcome::Serve(None));
        }
        (record, _) => {
            match take_over(settings, &directory, record).map_err(|it| explain(it, &directory))? {
                Some(record) => record,
                None => return Ok(Outcome::Stop),
            }
        }
    };
    if !record.is_installed {
        directory.write_record(&Record { is_installed: true, ..record.clone() })?;
    }
    directory
        .remove_states(None)
        .map_err(|error| Failure::file("write to", &directory.member, &error))?;
    Ok(Outcome::Serve(serde_json::to_string(&record.report()).ok()))
}

fn directory_of(settings: &Settings) -> Directory {
    Directory::new(&data_directory(settings), settings.text("wal-dir"))
}

/// Whether a server has used the data directory, in either layout.
fn has_server(settings: &Settings) -> bool {
    let identities =
        [data_directory(settings), directory_of(settings).kvctl()].map(|it| it.join("identity"));
    identities.iter().any(|path| path.symlink_metadata().is_ok())
}

fn lost_server(directory: &Directory) -> Failure {
    let (kvctl, member) = (directory.kvctl(), directory.member.display());
    Failure::new(Exit::Damaged, format!("{} has lost its identity file", kvctl.display()))
        .detail("etcd's data was taken over before, and is outdated")
        .hint(format!(
            "move {member} away, and replace this member with `etcdctl member remove` and `add`"
        ))
}

/// Says whether etcd can still be used.
fn explain(failure: Failure, directory: &Directory) -> Failure {
    match directory.is_fenced() {
        true => failure.verbatim("the takeover has begun, and continues at the next start"),
        false => failure.verbatim(UNCHANGED),
    }
}

/// Returns the record once the server's directory exists, or `None` after a signal.
fn take_over(
    settings: &Settings,
    directory: &Directory,
    stored: Option<Record>,
) -> Result<Option<Record>, Failure> {
    let lock = Lock::take(directory)?;
    if lock.is_etcd_running {
        let what = format!("{} is in use by etcd or by another kvctl", directory.member.display());
        return Err(Failure::new(Exit::Refused, what).hint("stop that program first"));
    }
    let accepted = stored.as_ref().and_then(|record| record.acceptor.accepted());
    let removed = directory.remove_states(accepted.map(|plan| plan.id));
    removed.map_err(|error| Failure::file("write to", &directory.member, &error))?;
    let has_lost_state = stored.as_ref().map_or(Ok(false), |it| has_lost_state(it, directory))?;
    let (record, own, warnings) = prepare(settings, directory, &lock, stored)?;
    let (translation, config, tls) = match (configure_with_tls(settings, &record), &own) {
        (Err(_), Err(refusal)) => return Err(refusal.clone()),
        (configured, _) => configured?,
    };
    let reporter = Reporter::new(&translation.args, log::output(settings)?);
    warnings.iter().for_each(|text| reporter.log(Level::Warn, EVENT, text));
    let (peers, voter) =
        (Rc::new(Peers::new(&tls)), Rc::new(Voter::new(directory.clone(), record)));
    let ports = listeners::Ports::new(&translation, &config, tls)?;
    let steps = async {
        let plan = match own {
            Ok(own) => waiting::until_decided((&voter, &peers), own, &ports, &reporter).await?,
            // The data of this member is not needed if the others have finished without it.
            Err(refusal) => {
                let record = voter.record().clone();
                let plan = peers::decision(&peers.probe_all(&record).await).ok_or(refusal)?;
                voter.learn(&plan).map(|()| plan)?
            }
        };
        let has_state = voter.accepted() == Some(plan.id) && !has_lost_state;
        install((plan, has_state), &voter, &config, &reporter).await
    };
    let is_done = block_on(LocalSet::new().run_until(async {
        let mut signals = ServerSignals::listen(EarlySignals::hold())?;
        let stop = async { while let ServerSignal::Reload(_) = signals.next().await {} };
        tokio::select! {
            result = steps => result.map(|()| true),
            () = stop => Ok(false),
        }
    }))?;
    Ok(is_done.then(|| voter.record().clone()))
}

/// Whether the state of the accepted plan is damaged. Once a plan is decided, the member can
/// receive the state from another one that has accepted it.
fn has_lost_state(record: &Record, directory: &Directory) -> Result<bool, Failure> {
    let Some(plan) = record.acceptor.accepted() else { return Ok(false) };
    let Err(error) = plan.verify_state(directory) else { return Ok(false) };
    let failure = Failure::file("read", &directory.state(plan.id), &error);
    match &record.decided {
        Some(decided) if !decided.quorums.is_met_by(&[record.me()].into()) => Ok(true),
        Some(_) => Err(failure.hint(format!(
            "copy etcd's directories `snap` and `wal` from below {} to a new data directory",
            directory.member.display()
        ))),
        None => {
            Err(failure.hint("stop kvctl on all members, and run `kvctl etcd --unfence` on each"))
        }
    }
}

/// This member's own plan, which it no longer needs once it has accepted one, or why it has none.
type Own = Result<Option<OwnPlan>, Failure>;

/// Also returns the warnings of the survey.
fn prepare(
    settings: &Settings,
    directory: &Directory,
    lock: &Lock,
    stored: Option<Record>,
) -> Result<(Record, Own, Vec<String>), Failure> {
    let is_shared = |record: &&Record| record.members.len() > 1 && record.decided.is_none();
    if stored.as_ref().filter(is_shared).is_some() && settings.is_set("force-new-cluster") {
        let failure =
            settings.error("force-new-cluster", "this member has begun a takeover with others");
        return Err(failure.hint("first run `kvctl etcd --unfence` with the same flags"));
    }
    if let Some(record) =
        stored.clone().filter(|it| it.acceptor.accepted().or(it.decided.as_ref()).is_some())
    {
        return Ok((record, Ok(None), Vec::new()));
    }
    let mut survey = Survey::new(settings, directory, lock)?;
    let record = stored.unwrap_or_else(|| survey.record.clone());
    let own = survey.verdict(directory).and_then(|()| {
        // The flags may have changed since the fence, and with them the quorums.
        if (record.acceptor.quorums(), &record.members)
            != (&survey.source.quorums, &survey.record.members)
        {
            let failure =
                Failure::new(Exit::Refused, "the members have changed since the takeover began");
            return Err(failure.hint("start with the earlier flags, or run `kvctl etcd --unfence`"));
        }
        let has_tls = super::urls::PeerListeners::new(settings)?.has_tls;
        let plan = |conversion| OwnPlan::new(&survey.source, &record, conversion, has_tls);
        survey.conversion.take().map(plan).transpose()
    });
    Ok((record, own, survey.warnings()))
}

fn configure_with_tls(
    settings: &Settings,
    record: &Record,
) -> Result<(Translation, FullConfig, StandaloneTls), Failure> {
    let (translation, config) = configure(settings, record)?;
    let tls = StandaloneTls::load(&config, &translation.cluster.id, &translation.data);
    let tls = tls.map_err(|error| hints::failure(error, &translation))?;
    Ok((translation, config, tls))
}

async fn install(
    (plan, has_state): (Plan, bool),
    voter: &Voter,
    config: &FullConfig,
    reporter: &Reporter,
) -> Result<(), Failure> {
    let (record, directory, config) =
        (voter.record().clone(), voter.directory.clone(), config.clone());
    let message = format!(
        "etcd's cluster continues after its entry {}; etcd's files are in {}, and can be deleted \
         once all members are ready",
        plan.etcd_end.index,
        directory.retired().display()
    );
    off_thread(move || {
        directory.retire_log().map_err(|error| Failure::file("move", &directory.wal(), &error))?;
        plan.install((plan.admitted(&record)?, has_state), &directory, &config)
    })
    .await?;
    reporter.log(Level::Info, EVENT, &message);
    Ok(())
}

/// Runs blocking work so that the ports are served meanwhile.
async fn off_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    spawn_blocking(work).await.map_err(|error| Failure::new(Exit::Unexpected, error.to_string()))?
}
