//! etcd's command line: `kvctl etcd FLAGS`, or kvctl started through a link named `etcd`.
//!
//! The server knows nothing of it. This module translates etcd's settings to the text of a
//! configuration file, adds kvctl's `own_settings`, and starts the server as `kvctl serve` does.
//!
//! 1. `flags` lists every flag as honored, ignored or refused.
//! 2. `arguments` and `config_file` read the `settings`, and `policy` decides which of them count.
//! 3. `translation` builds the configuration from `cluster`, `urls`, `tuning` and `tls`. The
//!    initial members may come from DNS (`discovery`) or from another cluster (`registry`).
//! 4. `hints` rewords the server's advice.
//!
//! If the data directory is etcd's, `takeover` converts it first.
//!
//! Flags are translated to a configuration so that flags and files pass the same checks, and so
//! that `--print-config` prints the settings with which the server runs.

mod arguments;
mod cluster;
mod config_file;
mod directory;
mod discovery;
mod document;
mod flags;
mod force_new;
mod help;
mod hints;
mod log;
mod log_rotation;
mod occupied;
mod original;
mod own_settings;
mod policy;
mod registry;
mod settings;
mod takeover;
#[cfg(test)]
mod tests;
mod tls;
mod translation;
mod tuning;
mod urls;
mod values;
mod way_back;
mod yaml;

use std::ffi::OsString;
use std::io::{self, Write};
use std::path::Path;

use kvstore::server::layout::{self, Layout};
use kvstore::server::{Record, TakenId, check_server};
use kvstore::store::FeatureLevel;

use self::arguments::{Action, Variables};
use self::cluster::{Start, data_directory};
use self::directory::Contents;
use self::hints::Hints;
use self::own_settings::OwnSettings;
use self::settings::Settings;
use self::translation::Translation;
use crate::args::{self, variables};
use crate::commands::serve::{self, Server, StartedWhen};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::print_text;
use crate::signals::EarlySignals;

/// Returns etcd's flags if the command line, with the program's name, is etcd's.
pub(crate) fn flags_of(words: &[OsString]) -> Option<&[OsString]> {
    match words {
        [program, flags @ ..] if Path::new(program).file_name()? == "etcd" => Some(flags),
        [_, command, flags @ ..] if command == "etcd" => Some(flags),
        _ => None,
    }
}

/// As in etcd, the exit code is 2 if the flags cannot be parsed, and 1 after any other error.
pub(crate) fn run(words: &[OsString]) -> Result<(), Failure> {
    original::run_proxy(words)?;
    let (action, flags) = arguments::parse(words)?;
    let result = match action {
        Action::Help => return print_text(&help::help()),
        Action::Version => return print_text(&help::version()),
        Action::PrintConfig => print_config(flags),
        Action::Check => effective(flags).and_then(|settings| takeover::check(&settings)),
        Action::Prepare => effective(flags).and_then(|settings| takeover::prepare(&settings)),
        Action::Unfence => effective(flags).and_then(|settings| takeover::unfence(&settings)),
        Action::Serve => start(flags),
    };
    result.map_err(|failure| match failure.exit() {
        Exit::Ok | Exit::Interrupted => failure,
        _ => failure.with_exit(Exit::Unexpected),
    })
}

/// Completes the flags with the variables and the files.
fn read_settings(flags: Settings, warnings: &mut Vec<String>) -> Result<Settings, Failure> {
    let mut settings = policy::effective(flags, &Variables::new(std::env::vars_os()), warnings)?;
    settings.own = OwnSettings::read(std::env::vars_os(), warnings)?;
    Ok(settings)
}

/// The settings that count, after printing the warnings about them.
fn effective(flags: Settings) -> Result<Settings, Failure> {
    let mut warnings = Vec::new();
    let settings = read_settings(flags, &mut warnings)?;
    print_warnings(&warnings);
    Ok(settings)
}

fn print_warnings(warnings: &[String]) {
    for warning in warnings {
        // If stderr is gone, the user cannot be told.
        let _ = writeln!(io::stderr(), "warning: {warning}");
    }
}

fn print_config(flags: Settings) -> Result<(), Failure> {
    level_hold()?;
    let mut warnings = Vec::new();
    let settings = read_settings(flags, &mut warnings)?;
    let contents = directory::contents(&data_directory(&settings)).unwrap_or_else(|error| {
        warnings.push(format!("the cluster's name and members are those of the flags: {error}"));
        Contents::Nothing
    });
    let translation = Translation::new(settings, contents, &mut warnings)?;
    if needs_registry(&translation) {
        let problem = "the members are known only when the server starts";
        let failure = translation.settings.error(registry::ENDPOINTS, problem);
        return Err(failure.hint("to check the other settings, omit those for discovery"));
    }
    let config = translation.configuration();
    let config = config.map_err(|error| hints::failure(error.into(), &translation))?;
    let checked = check_server(&config, &translation.cluster.id);
    warnings.extend(checked.map_err(|error| hints::failure(error, &translation))?.all);
    print_warnings(&warnings);
    print_text(&translation.printed())
}

fn start(flags: Settings) -> Result<(), Failure> {
    let mut warnings = Vec::new();
    let settings = read_settings(flags.clone(), &mut warnings)?;
    let level_hold = level_hold()?;
    if !occupied::wait_for_directory(&settings)? {
        return Ok(());
    }
    let takeover::Outcome::Serve(takeover) = takeover::run(&settings)? else { return Ok(()) };
    let (data, failed) = (data_directory(&settings), |it| hints::directory_failure(it, &settings));
    warnings.extend(layout::finish_move(&data).map_err(failed)?);
    let contents = directory::contents(&data).map_err(failed)?;
    let mut translation = translate(settings, &contents, &mut warnings)?;
    let config = translation.configuration();
    let config = config.map_err(|error| hints::failure(error.into(), &translation))?;
    warnings.extend(force_new::apply(&translation, &config)?);
    let early = EarlySignals::hold();
    takeover::announce(&translation.settings)?;
    let hints = Hints::new(&translation.cluster);
    let mut args = std::mem::take(&mut translation.args);
    args.io_threads = io_threads()?;
    let spare_id = translation.cluster.spare_id();
    let server = Server {
        config,
        layout: Layout::Member,
        shares_ports: translation.settings.is_set("socket-reuse-port"),
        may_change_id: spare_id.is_some(),
        join: translation.join_addresses(),
        log_output: log::output(&translation.settings)?,
        reword: Box::new(move |record| hints.reword(record)),
        // Warning `etcd-flags`: Some of etcd's flags are ignored, or their values were adjusted.
        warnings: warnings.iter().map(|text| Record::warning("etcd-flags", text)).collect(),
        started_when: StartedWhen::Ready,
        turn_runner: None,
        takeover,
        advice_if_unready: takeover::advice_if_stranded(&translation.settings)?,
        level_hold,
        args,
    };
    let mut is_id_taken = false;
    let served = serve::serve(server, early, |error| {
        is_id_taken = TakenId::is_cause_of(&error);
        hints::failure(error, &translation)
    });
    let Some(id) = spare_id.filter(|_| is_id_taken) else { return served };
    TakenId::replace_identity(&data, &id).map_err(|error| hints::failure(error, &translation))?;
    // This happens once, because a server with its spare ID has no other.
    start(flags)
}

fn needs_registry(translation: &Translation) -> bool {
    translation.cluster.start == Start::Bootstrap && registry::is_used(&translation.settings)
}

/// Translates the settings, after completing them with the members in the registry.
fn translate(
    mut settings: Settings,
    contents: &Contents,
    warnings: &mut Vec<String>,
) -> Result<Translation, Failure> {
    if registry::is_used(&settings) {
        let alone = Translation::new(settings.clone(), contents.clone(), &mut Vec::new())?;
        if needs_registry(&alone) {
            // A server that cannot start must not take the place of a member.
            let failed = |error| hints::failure(error, &alone);
            alone.configuration().map_err(|error| failed(error.into()))?;
            Layout::Member.prepare(&alone.data).map_err(failed)?;
            registry::resolve(&mut settings, &alone.cluster.me)?;
        }
    }
    Translation::new(settings, contents.clone(), warnings)
}

/// A hold below this level would leave etcd's API unavailable.
fn level_hold() -> Result<Option<FeatureLevel>, Failure> {
    serve::level_hold(FeatureLevel::ETCD)
}

fn io_threads() -> Result<Option<u64>, Failure> {
    const NAME: &str = "KVCTL_IO_THREADS";
    let threads = variables::set(NAME).map(|it| args::parse_io_threads(&it.to_string_lossy()));
    threads.transpose().map_err(|problem| Failure::usage(format!("{NAME}: {problem}")))
}
