//! Runs the [takeover](migration::takeover) of etcd's data with etcd's flags.

use std::num::NonZeroU32;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use indicatif::{ProgressBar, ProgressStyle};
use kvstore::config::Config;
use kvstore::server::{Level, Record, StandaloneTls, check_server};
use kvstore::store::Ttl;
use migration::names::DEFAULT_NAME;
use migration::takeover::{
    self, Announcement, Error, Flags, Identity, Options, Progress, Takeover,
};
use nix::unistd::{Uid, setgid, setuid};

use super::cluster::data_directory;
use super::directory::{Contents, Membership};
use super::settings::Settings;
use super::translation::Translation;
use super::urls::PeerListeners;
use super::{hints, log, way_back};
use crate::commands::startup::Reporter;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::print_text;
use crate::runtime::block_on;
use crate::signals::{EarlySignals, ServerSignal, ServerSignals};

/// What the caller does next.
pub(super) enum Outcome {
    /// It starts the server, which reports this JSON to the members that still have etcd's data.
    Serve(Option<String>),
    /// A signal has ended the takeover. It continues at the next start.
    Stop,
}

/// Takes over etcd's data, if the data directory has any.
pub(super) fn run(settings: &Settings) -> Result<Outcome, Failure> {
    let options = options(settings)?;
    let explain = |failure: Failure| match options.is_fenced() {
        true => failure.verbatim("the takeover has begun, and continues at the next start"),
        false => {
            failure.verbatim("etcd's files are unchanged, and etcd can be started on them again")
        }
    };
    if takeover::is_due(&options)? && !take_over(settings, &options).map_err(explain)? {
        return Ok(Outcome::Stop);
    }
    Ok(Outcome::Serve(takeover::finish(&options)?))
}

/// Returns false after a signal.
fn take_over(settings: &Settings, options: &Options) -> Result<bool, Failure> {
    let takeover = Takeover::open(options, settings).map_err(|error| match error {
        Error::ForcedTooLate => with_advice(settings.error("force-new-cluster", &error), &error),
        other => other.into(),
    })?;
    let (translation, _) = translate(settings, &takeover.identity())?;
    let reporter = Reporter::new(&translation.args, log::output(settings)?);
    let progress = |step: Progress<'_>| match step {
        // Event `takeover`: A step in the takeover of etcd's data. A warning says what the member
        // waits for.
        Progress::Log(level, message) => reporter.log(Record::new(level, "takeover", message)),
        Progress::Listed(peer) => reporter.log(Record::peer_connected(peer)),
        Progress::Ready(status) => reporter.on_ready(status),
    };
    block_on(async {
        let mut signals = ServerSignals::listen(EarlySignals::hold())?;
        let stop = async { while let ServerSignal::Reload(_) = signals.next().await {} };
        tokio::select! {
            result = takeover.run(&progress) => Ok(result.map(|()| true)?),
            () = stop => Ok(false),
        }
    })
}

/// `--check`.
pub(super) fn check(settings: &Settings) -> Result<(), Failure> {
    let (options, mut lines) = (options(settings)?, Vec::new());
    let verdict = block_on(async { Ok(takeover::check(&options, settings, &mut lines).await?) });
    lines.iter().try_for_each(|line| print_text(&format!("{line}\n"))).and(verdict)
}

/// `--prepare`.
pub(super) fn prepare(settings: &Settings) -> Result<(), Failure> {
    let options = options(settings)?;
    // The server runs as etcd's user, and must own the files.
    let database = options.data.join("member/snap/db");
    if let Some(owner) =
        database.metadata().ok().filter(|it| Uid::effective().is_root() && it.uid() != 0)
    {
        let change = || {
            #[cfg(target_os = "linux")]
            nix::unistd::setgroups(&[])?;
            setgid(owner.gid().into()).and_then(|()| setuid(owner.uid().into()))
        };
        change().map_err(|error| Failure::file("become the owner of", &database, &error.into()))?;
    }
    let style = ProgressStyle::with_template("preparing {wide_bar} {bytes} of {total_bytes}");
    let bar = ProgressBar::no_length().with_style(style.unwrap_or(ProgressStyle::default_bar()));
    let prepared = takeover::prepare(&options, |bytes, total| {
        if bar.length().is_none() {
            bar.set_length(total);
        }
        bar.set_position(bytes);
    });
    bar.finish_and_clear();
    print_text(&(prepared? + "\n"))
}

/// `--unfence`.
pub(super) fn unfence(settings: &Settings) -> Result<(), Failure> {
    let options = options(settings)?;
    let unfenced = block_on(async { Ok(takeover::unfence(&options, settings).await) })?;
    let message = unfenced.map_err(|error| {
        let steps = match &error {
            Error::Finished(_, Some(way_back)) => way_back::steps(&options, way_back),
            _ => String::new(),
        };
        steps.lines().fold(Failure::from(error), Failure::verbatim)
    })?;
    print_text(&(message + "\n"))
}

/// Tells the members that are replaced later about the takeover, on a thread next to the server.
pub(super) fn announce(settings: &Settings) -> Result<(), Failure> {
    // The server reports what is wrong with its certificates.
    let Ok(Some(announcement)) = Announcement::new(&options(settings)?, settings) else {
        return Ok(());
    };
    let run = move || {
        block_on(async {
            announcement.run().await;
            Ok(())
        })
    };
    let spawned = std::thread::Builder::new().name("takeover".to_owned()).spawn(run);
    Ok(spawned.map(drop)?)
}

/// What the server logs if it does not become ready.
pub(super) fn advice_if_stranded(settings: &Settings) -> Result<Option<Record>, Failure> {
    const TEXT: &str = "this member has not become ready since its start, and not all members have \
        joined since the takeover. If they cannot connect, stop kvctl and run `kvctl etcd \
        --unfence` with etcd's flags, which prints the way back to etcd";
    Ok(options(settings)?.is_rollout_open().then(|| Record::new(Level::Warn, "takeover", TEXT)))
}

fn options(settings: &Settings) -> Result<Options, Failure> {
    let peers = PeerListeners::new(settings)?;
    Ok(Options {
        name: settings.text("name").unwrap_or(DEFAULT_NAME).to_owned(),
        data: data_directory(settings),
        wal_dir: settings.text("wal-dir").map(PathBuf::from),
        forces_new_cluster: settings.is_set("force-new-cluster"),
        ttl_min: ttl_min(settings),
        peers_have_tls: peers.has_tls,
        peer_addresses: peers.bound_addresses(),
    })
}

/// etcd's shortest TTL is one and a half election timeouts, in whole heartbeats.
fn ttl_min(settings: &Settings) -> Ttl {
    let number = |flag, default| {
        settings
            .number(flag)
            .and_then(|it| u32::try_from(it).ok())
            .filter(|it| *it > 0)
            .unwrap_or(default)
    };
    let (heartbeat_ms, election_ms) =
        (number("heartbeat-interval", 100), number("election-timeout", 1000));
    let ttl_ms = ((election_ms / heartbeat_ms).saturating_mul(3) / 2).saturating_mul(heartbeat_ms);
    Ttl(NonZeroU32::new(ttl_ms.div_ceil(1000)).unwrap_or(NonZeroU32::MIN))
}

/// The settings that the server of this member will have.
fn translate(settings: &Settings, me: &Identity) -> Result<(Translation, Config), Failure> {
    let Identity { id, cluster, address } = me.clone();
    let contents = Contents::Member(Membership { id, cluster, address });
    // The start of the server repeats the warnings.
    let translation = Translation::new(settings.clone(), contents, &mut Vec::new())?;
    let config = translation.configuration();
    let config = config.map_err(|error| hints::failure(error.into(), &translation))?;
    Ok((translation, config))
}

fn invalid(failure: Failure) -> Error {
    Error::Flags(failure.to_string())
}

impl Flags for Settings {
    fn configure(&self, me: &Identity) -> Result<Config, Error> {
        Ok(translate(self, me).map_err(invalid)?.1)
    }

    fn check_server(&self, me: &Identity) -> Result<(), Error> {
        let (translation, config) = translate(self, me).map_err(invalid)?;
        let checked = check_server(&config, &me.id);
        let warnings = checked.map_err(|error| invalid(hints::failure(error, &translation)))?;
        // etcd accepts such a CA, so its clients would be locked out by the takeover.
        warnings.key_size.map_or(Ok(()), |warning| Err(Error::Flags(warning)))
    }

    fn load_tls(&self, me: &Identity, directory: &Path) -> Result<StandaloneTls, Error> {
        let (translation, config) = translate(self, me).map_err(invalid)?;
        let loaded = StandaloneTls::load(&config, &me.id, directory);
        loaded.map_err(|error| invalid(hints::failure(error, &translation)))
    }
}

/// The advice may contain the user's keys, in which no command may be rewritten.
fn with_advice(failure: Failure, error: &Error) -> Failure {
    error.advice().into_iter().fold(failure, Failure::verbatim)
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        with_advice(Failure::from_text(Exit::Unexpected, &error.to_string()), &error)
    }
}
