//! The arguments: one parser for the command line and for every line of the shell, so that what
//! works in one works in the other.

mod auth;
mod backup;
mod cert;
mod clients;
mod cluster;
mod command_line;
mod commands;
mod completes;
mod config;
mod credentials;
mod history;
mod key_transfer;
mod lease;
mod lock;
mod other_stores;
mod recovery;
mod source;
mod usage;
mod values;
pub(crate) mod variables;
mod wal;

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{ArgMatches, Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use kvstore::RequestId;
use kvstore::credentials::config_with_tls;
use kvstore::escape::{is_unprintable, visible};

pub(crate) use auth::{
    AccessArg, AuthArgs, AuthCommand, RoleArgs, RoleCommand, UserArgs, UserCommand,
};
pub(crate) use backup::{
    ArchiveArgs, BackupArgs, BackupCommand, BackupRunArgs, ExtractArgs, RevertArgs,
    VerifyArchiveArgs,
};
pub(crate) use cert::{CertArgs, CertCommand, CertFileArgs, IssueArgs};
pub(crate) use clients::{QuotaArgs, QuotaCommand, TopArgs};
pub(crate) use cluster::{
    AddArgs, HealthArgs, LeaderArgs, LeaderCommand, MemberArgs, MemberCommand, RemoveArgs,
    ReplaceArgs, SupportBundleArgs, SyncArgs, TransferArgs,
};
pub(crate) use commands::{
    BenchArgs, BenchOperation, BenchTarget, CasArgs, CompletionsArgs, DelArgs, DemoArgs, EtcdArgs,
    GetArgs, HelpArgs, LogArgs, LogFormat, LogLevel, ManArgs, ServeArgs, SetArgs, ShowArgs,
    TxnArgs,
};
pub(crate) use completes::Completes;
pub(crate) use config::{ConfigArgs, ConfigCommand};
pub(crate) use credentials::{
    CredentialArgs, Password, UserArg, may_contain_password, without_passwords,
};
pub(crate) use history::{CompactArgs, EventType, HistoryArgs, WatchArgs};
pub(crate) use key_transfer::{ExportArgs, ImportArgs};
pub(crate) use lease::{ExpiryArgs, FENCE_VARIABLE, LeaseArgs, LeaseCommand, inherited_fences};
pub(crate) use lock::{ContenderArgs, ElectArgs, LockArgs};
pub(crate) use recovery::{
    HashCheckArgs, RecoverArgs, RestoreArgs, SaveArgs, SnapshotArgs, SnapshotCommand,
    SnapshotFileArgs, SnapshotFormat, SnapshotShowArgs,
};
pub(crate) use source::{ReadArchiveArgs, StorageArgs};
pub(crate) use usage::DuArgs;
pub(crate) use values::{
    FILE_OR_LITERAL, ValueSource, io_threads as parse_io_threads, is_ambiguous, name_after_at,
    ttl as parse_ttl,
};
pub(crate) use wal::{DumpArgs, LogLocationArgs, RepairArgs, WalArgs, WalCommand};

use crate::invocation::{Invocation, TypedAt};
use crate::output::{self, Format};
use crate::quote::quoted;
use command_line::CommandLine;

/// What `kvctl` was asked to do.
#[derive(Debug, Parser)]
#[command(
    name = "kvctl",
    version,
    about = "A linearizable key-value store with etcd's API: server, client and tools",
    disable_help_subcommand = true,
    subcommand_required = true,
    arg_required_else_help = true,
    max_term_width = 100
)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// One line of the shell. It is a command without the program's name in front.
#[derive(Debug, Parser)]
#[command(
    name = "kvctl",
    no_binary_name = true,
    disable_help_subcommand = true,
    subcommand_required = true,
    max_term_width = 100
)]
pub(crate) struct ShellLine {
    /// Output format for this command only
    #[arg(short = 'o', long = "output", global = true, value_name = "FORMAT", value_enum)]
    pub(crate) output: Option<Format>,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// The options that every command takes.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Global options")]
pub(crate) struct Global {
    /// Server addresses or URLs, comma-separated or repeated [default: from the configuration file]
    #[arg(
        short = 'e',
        long,
        global = true,
        env = "KVCTL_ENDPOINTS",
        hide_env_values = true,
        value_delimiter = ',',
        value_name = "HOST:PORT",
        value_parser = values::endpoint
    )]
    pub(crate) endpoints: Vec<String>,

    /// Cluster configuration file [default: ./kv.toml, if it exists]
    #[arg(long, global = true, env = "KVCTL_CONFIG", hide_env_values = true, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,

    /// Output format
    #[arg(
        short = 'o',
        long = "output",
        global = true,
        env = "KVCTL_OUTPUT",
        hide_env_values = true,
        value_name = "FORMAT",
        value_enum,
        default_value = "text"
    )]
    pub(crate) output: Format,

    /// Timeout for each request, including all retries
    #[arg(
        long,
        global = true,
        env = "KVCTL_TIMEOUT",
        hide_env_values = true,
        value_name = "DURATION",
        value_parser = values::duration,
        default_value = "5s"
    )]
    pub(crate) timeout: Duration,

    /// Use only the single server given with -e, and fail if it is not the leader
    #[arg(long, global = true)]
    pub(crate) no_redirect: bool,

    /// Print only data and errors
    #[arg(short = 'q', long, global = true, conflicts_with = "verbose")]
    pub(crate) quiet: bool,

    /// Print the revision of the response and the elapsed time on stderr
    #[arg(short = 'v', long, global = true)]
    pub(crate) verbose: bool,

    /// Skip the confirmation prompt for irreversible operations
    #[arg(short = 'y', long, global = true)]
    pub(crate) yes: bool,

    #[command(flatten)]
    pub(crate) credentials: CredentialArgs,

    /// How a command is typed that goes to the same servers
    #[arg(skip)]
    pub(crate) invocation: Invocation,
}

/// The commands. Their order and their groups in the help come from [`GROUPS`].
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Print the value of a key, or a range of keys
    Get(GetArgs),
    /// Set a key to a value
    #[command(visible_alias = "put")]
    Set(SetArgs),
    /// Delete a key, or every key with a prefix
    #[command(visible_alias = "delete")]
    Del(DelArgs),
    /// Compare and swap: replace a value only if it equals the expected value
    Cas(CasArgs),
    /// Run a transaction: compare, read and write several keys atomically
    Txn(TxnArgs),
    /// Show all keys, or those with a prefix, as a table
    #[command(visible_aliases = ["ls", "list"])]
    Show(ShowArgs),
    /// Show past changes to a key or a range of keys
    History(HistoryArgs),
    /// Stream changes to keys, or run a command for each change
    Watch(WatchArgs),
    /// Discard the history before a revision
    #[command(visible_alias = "compaction")]
    Compact(CompactArgs),
    /// Show what fills the store, as a tree of prefixes
    Du(DuArgs),
    /// Show which users, addresses and prefixes cause the load
    Top(TopArgs),
    /// Limit the size and the number of the keys with a prefix
    Quota(QuotaArgs),
    /// Manage leases, which make keys expire unless they are kept alive
    Lease(LeaseArgs),
    /// Acquire a distributed lock and run a command while holding it
    Lock(LockArgs),
    /// Campaign in a leader election, or observe its leader
    Elect(ElectArgs),
    /// Show the role, version, lag, free space and latency of each server
    #[command(after_help = "\
Examples:
  kvctl status
  kvctl status -o table                 # the term and log indexes of each server
  kvctl status -o json
  kvctl -e 127.0.0.1:10001 status

`kvctl help health` explains the columns.")]
    Status,
    /// Check whether the cluster is healthy, degraded or unavailable
    Health(HealthArgs),
    /// Save each server's status, settings, metrics and events
    SupportBundle(SupportBundleArgs),
    /// Show a server's Raft log: the index, term and command of each entry
    Log(LogArgs),
    /// Run a server
    Serve(ServeArgs),
    /// Run a server with etcd's flags, variables or configuration file
    Etcd(EtcdArgs),
    /// Check a configuration file, or show the effective settings
    Config(ConfigArgs),
    /// List, add, promote, remove and replace cluster members
    Member(MemberArgs),
    /// Show the cluster's leader, or transfer leadership
    Leader(LeaderArgs),
    /// Create a CA and TLS certificates for servers and clients
    Cert(CertArgs),
    /// Manage users, their passwords and their roles
    User(UserArgs),
    /// Manage roles and their permissions
    Role(RoleArgs),
    /// Enable or disable authentication, or reset a lost root password
    Auth(AuthArgs),
    /// Back up continuously, and restore any moment
    Backup(BackupArgs),
    /// Return the keys with a prefix to their state at an earlier revision
    Revert(RevertArgs),
    /// Save, inspect and restore snapshots (backups) of the cluster
    Snapshot(SnapshotArgs),
    /// Export all keys, or those with a prefix, as JSON Lines
    Export(ExportArgs),
    /// Import keys from JSON Lines, etcd or Consul
    Import(ImportArgs),
    /// Recover from quorum loss: turn a surviving server into a new cluster
    Recover(RecoverArgs),
    /// Inspect, verify or repair the write-ahead log of a stopped server
    Wal(WalArgs),
    /// Start a temporary local cluster with an interactive shell
    Demo(DemoArgs),
    /// Run commands from an interactive prompt or from standard input
    #[command(after_help = "\
Examples:
  kvctl shell
  printf 'set ana 4\\nget ana\\n' | kvctl shell

On a terminal, the shell keeps a command history, and Tab completes commands and keys. To exit,
type `quit`, press Ctrl-D, or press Enter twice. With piped input, the shell stops at the first
error and reports its line number.")]
    Shell,
    /// Benchmark the throughput and latency of the cluster
    Bench(BenchArgs),
    /// Show help for a command or a topic (works offline)
    Help(HelpArgs),
    /// Generate a shell completion script
    Completions(CompletionsArgs),
    /// Generate man pages
    Man(ManArgs),
    /// Print the version
    #[command(after_help = "\
Examples:
  kvctl version
  kvctl version -o json

The JSON fields are version, protocol_min, protocol_max, build_commit and feature_level_max.")]
    Version,
}

impl Command {
    /// Its options about fences, if it can be fenced.
    pub(crate) fn fence_args(&self) -> Option<&lease::FenceArgs> {
        match self {
            Command::Set(SetArgs { fences, .. })
            | Command::Cas(CasArgs { fences, .. })
            | Command::Del(DelArgs { fences, .. })
            | Command::Txn(TxnArgs { fences, .. })
            | Command::Compact(CompactArgs { fences, .. })
            | Command::Lease(LeaseArgs { command: LeaseCommand::Revoke { fences, .. } })
            | Command::Revert(RevertArgs { fences, .. })
            | Command::Import(ImportArgs { fences, .. }) => Some(fences),
            _ => None,
        }
    }

    /// Whether `KVCTL_FENCE` applies to it. The changes that cannot be fenced are then refused.
    pub(crate) fn inherits_fences(&self) -> bool {
        use Command::{Auth, Bench, Member, Quota, Role, User};
        match self.fence_args() {
            Some(args) => !args.no_fence,
            None => matches!(self, User(_) | Role(_) | Auth(_) | Quota(_) | Member(_) | Bench(_)),
        }
    }

    /// Its `--request`, given or not, if it is one write that its line repeats. `txn` is none: it
    /// may have consumed its input.
    pub(crate) fn request_arg(&self) -> Option<&Option<RequestId>> {
        match self {
            Command::Set(SetArgs { request, .. })
            | Command::Cas(CasArgs { request, .. })
            | Command::Del(DelArgs { request, .. })
            | Command::Lease(LeaseArgs {
                command: LeaseCommand::Grant { request, .. } | LeaseCommand::Revoke { request, .. },
            }) => Some(request),
            _ => None,
        }
    }
}

/// The groups of the overview, in the order in which a newcomer meets them.
pub(crate) const GROUPS: [(&str, &[&str]); 8] = [
    ("Data", &["get", "set", "del", "cas", "txn", "show", "watch", "history", "compact", "du"]),
    ("Coordination", &["lease", "lock", "elect"]),
    ("Cluster", &["status", "health", "log", "serve", "etcd", "config", "member", "leader"]),
    ("Clients", &["top", "quota"]),
    ("Security", &["cert", "user", "role", "auth"]),
    (
        "Backup and recovery",
        &["backup", "revert", "snapshot", "export", "import", "wal", "recover"],
    ),
    ("Tools", &["demo", "shell", "bench", "support-bundle"]),
    ("Help", &["help", "completions", "man", "version"]),
];

/// Reads a command line, the program's name and all.
pub(crate) fn parse(words: impl IntoIterator<Item = OsString>) -> Result<Cli, clap::Error> {
    let parser = command();
    let mut built = parser.clone();
    built.build();
    let line = CommandLine::read(&built, words);
    let mut cli = Cli::from_arg_matches(&matches_in_private(parser, &built, &line)?)?;
    let Global { endpoints, config, .. } = &cli.global;
    let path = config.as_deref().filter(|_| line.has_option("config"));
    let endpoints: Vec<_> =
        endpoints.iter().filter(|_| line.has_option("endpoints")).cloned().collect();
    let mut credentials = cli.global.credentials.typed(&line);
    // Ignoring them would start a server in plaintext that its operator believes to use TLS.
    if matches!(line.path(), ["serve" | "demo"]) && !credentials.is_empty() {
        let text = "--cacert, --cert, --key and --user are options of clients; a server reads its \
                    certificates from [tls] in the configuration (see: kvctl help config)\n";
        return Err(clap::Error::raw(ErrorKind::ArgumentConflict, text));
    }
    // With endpoints, the file matters only for its `[tls]` table.
    if let Some(path) = path.filter(|_| !endpoints.is_empty())
        && matches!(config_with_tls(Some(path)), Ok(Some(_)))
    {
        credentials.insert(0, format!("--config {}", quoted(path)));
    }
    let (config, typed_at) = (path.map(quoted), TypedAt::CommandLine);
    cli.global.invocation = Invocation { endpoints, config, credentials, typed_at };
    Ok(cli)
}

/// Reads a line of the shell.
pub(crate) fn parse_line(words: &[String]) -> Result<ShellLine, clap::Error> {
    let parser = ShellLine::command();
    let mut built = parser.clone();
    built.build();
    let line = CommandLine::read(&built, words.iter().map(OsString::from));
    ShellLine::from_arg_matches(&matches_in_private(parser, &built, &line)?)
}

/// Which words are what their command works on, such as key and value. The program's name is not
/// among them.
pub(crate) fn operands(words: &[OsString]) -> Vec<usize> {
    let mut built = command().no_binary_name(true);
    built.build();
    CommandLine::read(&built, words.iter().cloned()).operands()
}

/// Like [`matches`], but an error shows no password. Errors quote the words of the line, so the
/// error is that of the same line without its passwords.
fn matches_in_private(
    parser: clap::Command,
    built: &clap::Command,
    line: &CommandLine<'_>,
) -> Result<ArgMatches, clap::Error> {
    let public = line.without_passwords();
    if public.iter().eq(line.words()) {
        return matches(parser, line);
    }
    matches(parser.clone(), line).map_err(|error| {
        matches(parser, &CommandLine::read(built, public)).err().unwrap_or_else(|| {
            if !error.use_stderr() {
                return error;
            }
            let text = "cannot read the password; write it as NAME:PASSWORD or \
                        --password=PASSWORD, in quotes if it contains spaces\n";
            clap::Error::raw(ErrorKind::InvalidValue, text)
        })
    })
}

fn matches(parser: clap::Command, line: &CommandLine<'_>) -> Result<ArgMatches, clap::Error> {
    // The help names all variables, whether they count or not.
    let parser = match line.asks_for_help() {
        true => parser,
        false => variables::settle(parser, line),
    };
    let parser = parser.mut_subcommands(|part| match part.get_name() {
        // Both bounds have been looked at: neither is an option.
        "get" | "history" | "revert" | "watch" if line.has_dashed_bound() => {
            part.mut_arg("range", |range| range.allow_hyphen_values(true))
        }
        "set" | "cas" if line.has_option("literal") => {
            part.mut_arg("value", |value| value.value_parser(values::literal()))
        }
        "set" | "cas" if line.has_option("file") => {
            part.mut_arg("value", |value| value.value_parser(values::file()))
        }
        "set" | "cas" if line.allows_at_sign() => {
            part.mut_arg("value", |value| value.value_parser(values::unless_at(is_ambiguous)))
        }
        _ => part,
    });
    let words = line.clone().into_words()?;
    parser.try_get_matches_from(words).map_err(|error| explained(error, line))
}

/// The complaint of the parser, with what it cannot know.
fn explained(error: clap::Error, line: &CommandLine<'_>) -> clap::Error {
    let mut error = variables::name_in(error, line);
    let word = |kind| match error.get(kind) {
        Some(ContextValue::String(word)) => word.clone(),
        _ => String::new(),
    };
    let tip = match error.kind() {
        ErrorKind::InvalidSubcommand => {
            let word = word(ContextKind::InvalidSubcommand).to_lowercase();
            // What looks alike may do the opposite.
            error.remove(ContextKind::SuggestedSubcommand);
            let path = |word| [word].into_iter().chain(line.path().iter().copied());
            let path = |word| path(word).collect::<Vec<_>>().join(" ");
            let hint = other_stores::command(&word).filter(|_| line.path().is_empty());
            Some(match hint {
                Some(hint) => hint.to_owned(),
                None if line.has_part(&word) => {
                    format!("command names are lowercase: {} {word}", path("kvctl"))
                }
                None => format!("to list the commands, run: {}", path("kvctl help")),
            })
        }
        ErrorKind::UnknownArgument => {
            let word = word(ContextKind::InvalidArg);
            let is_misspelt = error.get(ContextKind::SuggestedArg).is_some();
            match other_stores::option(line.path(), &word) {
                Some(hint) => Some(hint.to_owned()),
                None if is_misspelt => None,
                None if word.starts_with('-') => line.tip_on_unknown(),
                None => line.tip_on_surplus(),
            }
        }
        ErrorKind::ArgumentConflict if line.has_option("cursor") => Some(
            "a cursor already sets the range, order and revision: kvctl get --cursor C".to_owned(),
        ),
        ErrorKind::MissingRequiredArgument
        | ErrorKind::InvalidValue
        | ErrorKind::ValueValidation => line.tip(),
        _ => None,
    };
    if let Some(tip) = tip {
        error.remove(ContextKind::SuggestedArg);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    for kind in [ContextKind::InvalidArg, ContextKind::InvalidValue, ContextKind::InvalidSubcommand]
    {
        if let Some(ContextValue::String(word)) = error.get(kind)
            && word.contains(is_unprintable)
        {
            error.insert(kind, ContextValue::String(visible(word.as_bytes())));
        }
    }
    error
}

/// The commands that are no use at the prompt of a shell.
pub(crate) const COMMAND_LINE_ONLY: [&str; 12] = [
    "backup",
    "lock",
    "elect",
    "serve",
    "etcd",
    "cert",
    "wal",
    "recover",
    "demo",
    "shell",
    "completions",
    "man",
];

/// The parser of the command line, with the commands grouped in its help.
pub(crate) fn command() -> clap::Command {
    let command = Cli::command();
    let overview = overview(&command, &[]);
    command.help_template(format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n\
         {overview}Global options:\n{{options}}\n\n\
         Run `kvctl help COMMAND` for details, or `kvctl help topics` to list the help topics."
    ))
}

/// The commands by group, one line each, without some of them.
pub(crate) fn overview(command: &clap::Command, without: &[&str]) -> String {
    let mut text = String::new();
    for (heading, names) in GROUPS {
        let names = names.iter().filter(|name| !without.contains(*name));
        text.push_str(heading);
        text.push_str(":\n");
        for name in names {
            let about = command.find_subcommand(name).and_then(clap::Command::get_about);
            let about = about.map(ToString::to_string).unwrap_or_default();
            text.push_str(&output::described(&format!("  {name:<12} "), &about));
        }
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests;
