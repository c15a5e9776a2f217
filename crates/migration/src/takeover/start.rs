//! The steps of a takeover at the start of a server.

use std::rc::Rc;

use kvstore::config::FullConfig;
use kvstore::server::{Level, StandaloneTls};
use tokio::task::LocalSet;

use super::candidate::off_thread;
use super::directory::Directory;
use super::error::Error;
use super::launch::{Flags, Identity, OnProgress, Options, Progress};
use super::listeners::Ports;
use super::messages::{Plan, Record};
use super::peers::{self, Peers};
use super::plan::OwnPlan;
use super::source::Lock;
use super::survey::Survey;
use super::voter::Voter;
use super::waiting;

/// Whether the data directory has etcd's data, and no server yet.
pub fn is_due(options: &Options) -> Result<bool, Error> {
    let directory = options.directory();
    match (directory.read_record()?, options.has_server()) {
        (_, true) => Ok(false),
        (Some(record), false) if record.is_installed => Err(Error::LostServer(directory.kvctl())),
        (record, false) => Ok(record.is_some() || directory.has_database()),
    }
}

/// Must precede each start of the server. If that continues etcd's cluster, this returns the JSON
/// that it reports to the members which still have etcd's data.
pub fn finish(options: &Options) -> Result<Option<String>, Error> {
    let directory = options.directory();
    let Some(record) = directory.read_record()? else { return Ok(None) };
    if !record.is_installed {
        directory.write_record(&Record { is_installed: true, ..record.clone() })?;
    }
    let removed = directory.remove_states(None);
    removed.map_err(|error| Error::file("write to", &directory.member, &error))?;
    Ok(serde_json::to_string(&record.report()).ok())
}

/// This member's own plan, which it no longer needs once it has accepted one, or why it has none.
type Own = Result<Option<OwnPlan>, Error>;

/// A member whose data has been surveyed. It holds etcd's lock.
pub struct Takeover {
    options: Options,
    _lock: Lock,
    record: Record,
    own: Own,
    warnings: Vec<String>,
    has_lost_state: bool,
    config: FullConfig,
    tls: StandaloneTls,
}

impl Takeover {
    /// Reads and converts etcd's data.
    pub fn open(options: &Options, flags: &dyn Flags) -> Result<Takeover, Error> {
        let directory = options.directory();
        let (stored, lock) = (directory.read_record()?, Lock::take(&directory)?);
        if lock.is_etcd_running {
            return Err(Error::InUse(directory.member));
        }
        let accepted = stored.as_ref().and_then(|record| record.acceptor.accepted());
        let removed = directory.remove_states(accepted.map(|plan| plan.id));
        removed.map_err(|error| Error::file("write to", &directory.member, &error))?;
        let has_lost_state =
            stored.as_ref().map_or(Ok(false), |it| has_lost_state(it, &directory))?;
        let (record, own, warnings) = survey(options, flags, &lock, stored)?;
        let identity = Identity::of(&record);
        let configure =
            || Ok((flags.configure(&identity)?, flags.load_tls(&identity, &options.data)?));
        let (config, tls) = match (configure(), &own) {
            (Err(_), Err(refusal)) => return Err(refusal.clone()),
            (configured, _) => configured?,
        };
        let options = options.clone();
        Ok(Takeover { options, _lock: lock, record, own, warnings, has_lost_state, config, tls })
    }

    /// Who its server will be.
    #[must_use]
    pub fn identity(&self) -> Identity {
        Identity::of(&self.record)
    }

    /// Returns once the directory of the server exists. If the future is dropped before that, the
    /// takeover continues at the next start.
    pub async fn run(self, progress: OnProgress<'_>) -> Result<(), Error> {
        let Takeover { options, _lock, record, own, warnings, has_lost_state, config, tls } = self;
        warnings.iter().for_each(|text| progress(Progress::Log(Level::Warn, text)));
        let peers = Rc::new(Peers::new(&tls));
        let ports = Ports::new(&options, config.server(&Identity::of(&record).id).ok(), tls);
        let voter = Rc::new(Voter::new(options.directory(), record));
        let steps = async {
            let plan = match own {
                Ok(own) => waiting::until_decided((&voter, &peers), own, &ports, progress).await?,
                // The data of this member is not needed if the others have finished without it.
                Err(refusal) => {
                    let record = voter.record().clone();
                    let plan = peers::decision(&peers.probe_all(&record).await).ok_or(refusal)?;
                    voter.learn(&plan).map(|()| plan)?
                }
            };
            let has_state = voter.accepted() == Some(plan.id) && !has_lost_state;
            install((plan, has_state), &voter, &config, progress).await
        };
        LocalSet::new().run_until(steps).await
    }
}

/// Whether the state of the accepted plan is damaged. Once a plan is decided, the member can
/// receive the state from another one that has accepted it.
fn has_lost_state(record: &Record, directory: &Directory) -> Result<bool, Error> {
    let Some(plan) = record.acceptor.accepted() else { return Ok(false) };
    let Err(error) = plan.verify_state(directory) else { return Ok(false) };
    let (path, why) = (directory.state(plan.id), error.to_string());
    match &record.decided {
        Some(decided) if !decided.quorums.is_met_by(&[record.me()].into()) => Ok(true),
        Some(_) => Err(Error::LostOnlyState(path, why)),
        None => Err(Error::LostState(path, why)),
    }
}

/// Also returns the warnings of the survey.
fn survey(
    options: &Options,
    flags: &dyn Flags,
    lock: &Lock,
    stored: Option<Record>,
) -> Result<(Record, Own, Vec<String>), Error> {
    let is_shared = |record: &Record| record.members.len() > 1 && record.decided.is_none();
    if stored.as_ref().is_some_and(is_shared) && options.forces_new_cluster {
        return Err(Error::ForcedTooLate);
    }
    if let Some(record) =
        stored.clone().filter(|it| it.acceptor.accepted().or(it.decided.as_ref()).is_some())
    {
        return Ok((record, Ok(None), Vec::new()));
    }
    let mut survey = Survey::new(options, flags, lock)?;
    let record = stored.unwrap_or_else(|| survey.record.clone());
    let own = survey.verdict(&options.directory()).and_then(|()| {
        if (record.acceptor.quorums(), &record.members)
            != (&survey.source.quorums, &survey.record.members)
        {
            return Err(Error::MembersChanged);
        }
        let plan = |it| OwnPlan::new(&survey.source, &record, it, options.peers_have_tls);
        survey.conversion.take().map(plan).transpose()
    });
    Ok((record, own, survey.warnings()))
}

async fn install(
    (plan, has_state): (Plan, bool),
    voter: &Voter,
    config: &FullConfig,
    progress: OnProgress<'_>,
) -> Result<(), Error> {
    let (record, directory, config) =
        (voter.record().clone(), voter.directory.clone(), config.clone());
    let message = format!(
        "etcd's cluster continues after its entry {}; etcd's files are in {}, and can be deleted \
         once all members are ready",
        plan.etcd_end.index,
        directory.retired().display()
    );
    off_thread(move || {
        directory.retire_log().map_err(|error| Error::file("move", &directory.wal(), &error))?;
        plan.install((plan.admitted(&record)?, has_state), &directory, &config)
    })
    .await?;
    progress(Progress::Log(Level::Info, &message));
    Ok(())
}
