//! The steps of a takeover at the start of a server.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use kvstore::config::{Config, format_size};
use kvstore::server::{Level, StandaloneTls};
use tokio::task::LocalSet;

use super::candidate::off_thread;
use super::error::Error;
use super::launch::{Flags, Identity, OnProgress, Options, Progress};
use super::links::rehearsal;
use super::listeners::Ports;
use super::messages::{Plan, Record};
use super::peers::{self, Peers};
use super::plan::own_plan;
use super::source::Lock;
use super::states::States;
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
    let removed = directory.remove_converted();
    removed.map_err(|error| Error::file("write to", &directory.member, &error))?;
    Ok(serde_json::to_string(&record.report(Default::default())).ok())
}

/// The result of the survey, or what an earlier process has stored.
struct Surveyed {
    record: Record,
    /// This member's own plan, or why it has none. It needs none once it has accepted one.
    own: Result<Option<Plan>, Error>,
    messages: Vec<(Level, String)>,
}

/// Gives the disk space back if the takeover ends before the fence.
struct Cleanup(Arc<States>);

impl Drop for Cleanup {
    fn drop(&mut self) {
        self.0.abandon();
    }
}

/// A member whose data has been surveyed. It holds etcd's lock.
pub struct Takeover {
    options: Options,
    states: Cleanup,
    _lock: Lock,
    surveyed: Surveyed,
    has_lost_state: bool,
    config: Config,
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
        let is_shared = |record: &Record| record.members.len() > 1 && record.decided.is_none();
        if stored.as_ref().is_some_and(is_shared) && options.forces_new_cluster {
            return Err(Error::ForcedTooLate);
        }
        let accepted = stored.as_ref().and_then(|record| record.acceptor.accepted());
        let removed = directory.remove_states(accepted.map(|plan| plan.id));
        removed.map_err(|error| Error::file("write to", &directory.member, &error))?;
        let states = Cleanup(Arc::new(States::new(directory)));
        let (has_lost_state, surveyed) = match stored {
            Some(record) if record.acceptor.accepted().or(record.decided.as_ref()).is_some() => {
                let (own, messages) = (Ok(None), Vec::new());
                let has_lost_state = has_lost_state(options, &record, &states.0)?;
                (has_lost_state, Surveyed { record, own, messages })
            }
            _ => (false, survey((options, flags), &lock, &states.0, stored)?),
        };
        let (config, tls) = match (configure(options, flags, &surveyed.record), &surveyed.own) {
            (Err(_), Err(refusal)) => return Err(refusal.clone()),
            (configured, _) => configured?,
        };
        let options = options.clone();
        Ok(Takeover { options, states, _lock: lock, surveyed, has_lost_state, config, tls })
    }

    /// Who its server will be.
    #[must_use]
    pub fn identity(&self) -> Identity {
        Identity::of(&self.surveyed.record)
    }

    /// Returns once the directory of the server exists. If the future is dropped before that, the
    /// takeover continues at the next start.
    pub async fn run(self, progress: OnProgress<'_>) -> Result<(), Error> {
        let Takeover { options, _lock, states, surveyed, has_lost_state, config, tls } = self;
        let Surveyed { record, own, messages } = surveyed;
        messages.iter().for_each(|(level, text)| progress(Progress::Log(*level, text)));
        let peers = Rc::new(Peers::new(&tls));
        let voter = Rc::new(Voter::new(options.directory(), Arc::clone(&states.0), record));
        let steps = async {
            let plan = match own {
                Ok(own) => {
                    let ports = ports(&options, &config, &voter.record(), tls)?;
                    waiting::until_decided((&voter, &peers), own, &ports, progress).await?
                }
                // The data of this member is not needed if the others have finished without it.
                Err(refusal) => {
                    let record = voter.record().clone();
                    peers::decision(&peers.probe_all(&record).await).ok_or(refusal)?
                }
            };
            voter.learn(&plan)?;
            let accepted = voter.record().acceptor.accepted().cloned();
            let accepted = accepted.filter(|it| it.id == plan.id && !has_lost_state);
            install((plan, accepted), &voter, &config, progress).await
        };
        LocalSet::new().run_until(steps).await
    }
}

fn ports(
    options: &Options,
    config: &Config,
    record: &Record,
    tls: StandaloneTls,
) -> Result<Ports, Error> {
    let directory = options.directory();
    let scratch = directory.temporary_directory();
    let scratch = scratch.map_err(|error| Error::file("write to", &directory.member, &error))?;
    let rehearsal = rehearsal(config, record, (&options.data, scratch.path()))?;
    Ok(Ports::new(options, config.server(&Identity::of(record).id).ok(), (tls, rehearsal)))
}

fn configure(
    options: &Options,
    flags: &dyn Flags,
    record: &Record,
) -> Result<(Config, StandaloneTls), Error> {
    let identity = Identity::of(record);
    Ok((flags.configure(&identity)?, flags.load_tls(&identity, &options.data)?))
}

/// Whether the state of the accepted plan is damaged. Once a plan is decided, the member can
/// receive the state from another one that has accepted it.
fn has_lost_state(options: &Options, record: &Record, states: &States) -> Result<bool, Error> {
    let Some(plan) = record.acceptor.accepted() else { return Ok(false) };
    let Err(error) = states.verify(plan)? else {
        return states.remove_outdated(Some(plan)).map(|()| false);
    };
    let directory = options.directory();
    let path = if plan.has_checkpoints() { directory.values() } else { directory.state(plan.id) };
    match &record.decided {
        Some(decided) if !decided.quorums.is_met_by(&[record.me()].into()) => Ok(true),
        Some(_) => Err(Error::LostOnlyState(path, error.to_string())),
        None => Err(Error::LostState(path, error.to_string())),
    }
}

/// `stored` is the record of a member that has promised, but has accepted nothing.
fn survey(
    (options, flags): (&Options, &dyn Flags),
    lock: &Lock,
    states: &States,
    stored: Option<Record>,
) -> Result<Surveyed, Error> {
    let began = Instant::now();
    let mut survey = Survey::new(options, flags, lock)?;
    let open = || states.remove_outdated(None).and_then(|()| states.staging());
    survey.read_keys(survey.may_convert().then(open).transpose()?)?;
    let tls = flags.load_tls(&Identity::of(&survey.record), &options.data).ok();
    let warnings = survey.warnings().into_iter().chain(survey.relay_warnings(flags, tls.as_ref()));
    let mut messages = Vec::from_iter(warnings.map(|it| (Level::Warn, it)));
    let mut record = stored.unwrap_or_else(|| survey.record.clone());
    let ids = |record: &Record| Vec::from_iter(record.members.iter().map(|peer| peer.id));
    let own = survey.verdict().and_then(|()| {
        if (record.acceptor.quorums(), ids(&record))
            != (&survey.source.quorums, ids(&survey.record))
        {
            return Err(Error::MembersChanged);
        }
        // An earlier release may have stored outdated names and URLs.
        record.members.clone_from(&survey.record.members);
        let Some(conversion) = survey.conversion.take() else { return Ok(None) };
        let (plan, store) = own_plan(&survey.source, (&record, &survey.reserved), conversion)?;
        states.set_own(plan.clone(), store);
        let bytes = [survey.source.contents.keys.version_bytes, survey.reused_bytes];
        let ([all, reused], took) = (bytes.map(format_size), began.elapsed());
        messages
            .push((Level::Info, format!("converted {all} in {took:.1?}; {reused} were prepared")));
        Ok(Some(plan))
    });
    Ok(Surveyed { record, own, messages })
}

async fn install(
    (plan, accepted): (Plan, Option<Plan>),
    voter: &Voter,
    config: &Config,
    progress: OnProgress<'_>,
) -> Result<(), Error> {
    let (record, directory) = (voter.record().clone(), voter.directory.clone());
    let (states, config) = (Arc::clone(&voter.states), config.clone());
    let message = format!(
        "etcd's cluster continues after its entry {}; etcd's files are in {}, and are never read \
         again, so you can delete them if the disk is short of space",
        plan.etcd_end.index,
        directory.retired().display()
    );
    off_thread(move || {
        directory.retire_log().map_err(|error| Error::file("move", &directory.wal(), &error))?;
        states.install((&plan, plan.admitted(&record)?), accepted.as_ref(), &config)
    })
    .await?;
    progress(Progress::Log(Level::Info, &message));
    Ok(())
}
