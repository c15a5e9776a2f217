//! `wal repair`: puts a log in order. What it would lose is said first, and given up only when that
//! was asked for: after a copy was made, and with a mark that keeps the server from voting as if it
//! remembered.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use raft::node::NodeId;
use raft::storage::{DataDirError, DataDirReport, SalvageLogError, salvage_log};
use serde_json::{Value, json};
use wal::{
    BackupError, Disk, Finding, Health, Inspector, LostRange, Mended, OpenError, Plan,
    ReadOnlyDisk, RealDisk,
};

use super::location::{LogLocation, floor, home_failure, log_failure};
use super::{format, verify};
use crate::args::{Global, RepairArgs};
use crate::context::{ask, can_ask};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{self, Answer};
use crate::runtime::block_on;

/// `kvctl wal repair`.
pub(super) fn run(global: &Global, args: &RepairArgs) -> Result<(), Failure> {
    let location = LogLocation::find(global, &args.location)?;
    let inspector = location.inspect_as_a_start_does()?;
    let health = verify::read(global, &location, &inspector)?;
    drop(inspector);
    let (path, id, typed) = (location.path.clone(), location.id(), location.typed());
    let unhelped = location.lost.first().map(ToString::to_string);
    let is_identity_damaged =
        location.server.as_ref().is_some_and(|server| server.is_identity_damaged);
    let mut done = match health {
        Health::Clean => Repaired::default(),
        Health::Torn(_) | Health::Damaged(_) => RepairSession::open(location)?.mend(&health)?,
        Health::Lost(_) => {
            // As much is told of a directory that cannot be written to.
            let plan = plan(&location)?;
            let account = Account::of(&plan);
            if !args.accept_data_loss {
                return Err(account.refuse(&typed));
            }
            if can_ask() && !global.yes {
                let question = account.lines().join("\n  ");
                let question = format!("{question}\nPermanently discard this data?");
                block_on(ask(&question, "nothing was changed"))?;
            }
            RepairSession::open(location)?.give_up(&account)?
        }
    };
    if is_identity_damaged {
        let step = "one of the two copies of the identity is corrupt; the next start repairs it";
        done.steps.push(step.to_owned());
    }
    let exit_result = done.exit_result(&path, id.as_ref(), unhelped);
    let ended = super::conclude(global, &done, exit_result);
    if let (Ok(()), Some(_), Some(id), false) = (&ended, &done.backup, &id, global.quiet) {
        let what = format!("the remaining log is readable, but {id} cannot start from it");
        let way = Failure::new(Exit::Ok, what).way_back(id.as_str());
        // If stderr is gone, the user cannot be told.
        let _ = writeln!(anstream::stderr(), "kvctl: {way}");
    }
    ended
}

/// What giving up would come to.
fn plan(location: &LogLocation) -> Result<Plan, Failure> {
    let plan = location.inspect_as_a_start_does()?.plan_salvage().map_err(|error| {
        location
            .failure(error)
            .detail("no part of this log can be salvaged; nothing was changed")
            .hint(format!("show the readable records: kvctl wal dump --data {}", location.typed()))
    })?;
    plan.ok_or_else(|| {
        Failure::new(Exit::Unexpected, "the log changed during the repair; nothing was repaired")
            .hint("run the command again")
    })
}

/// What was done.
#[derive(Debug, Default)]
struct Repaired {
    /// One line for each thing that was done.
    steps: Vec<String>,
    lost_payloads: usize,
    /// Where the copy is, if entries or promises were given up.
    backup: Option<PathBuf>,
    /// What was given up, if anything was.
    given_up: Option<Value>,
}

impl Repaired {
    /// How the command ends. `unhelped` is damage that no repair of a log helps against.
    fn exit_result(
        &self,
        path: &Path,
        id: Option<&NodeId>,
        unhelped: Option<String>,
    ) -> Result<(), Failure> {
        let who = id.map_or("this server".to_owned(), |id| id.to_string());
        if self.lost_payloads > 0 {
            let failure =
                Failure::new(Exit::Damaged, "the remaining corruption cannot be repaired locally");
            let failure = failure
                .detail(
                    "the index, term and checksum of each affected entry are known, so the entries \
                     keep their positions",
                )
                .detail(
                    "their payloads can be restored only from other servers or from a copy of this \
                     directory",
                );
            return Err(match (&self.backup, &unhelped) {
                (None, None) => failure.hint(format!(
                    "start {who} to fetch them from the other servers; see also: kvctl help \
                     recovery"
                )),
                // It does not start.
                _ => failure.hint("see: kvctl help recovery"),
            });
        }
        let Some(lost) = unhelped else { return Ok(()) };
        let failure = Failure::from_text(Exit::Damaged, &lost);
        let failure =
            failure.detail(format!("repairing {} cannot restore the lost history", path.display()));
        Err(match id {
            Some(id) => failure.way_back(id.as_str()),
            None => failure,
        })
    }
}

impl Answer for Repaired {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        if self.steps.is_empty() {
            return writeln!(out, "nothing to repair");
        }
        self.steps.iter().try_for_each(|step| writeln!(out, "{step}"))
    }

    fn json(&self) -> Value {
        json!({
            "steps": self.steps,
            "lost_payloads": self.lost_payloads,
            "backup": self.backup.as_ref().map(|path| path.display().to_string()),
            "given_up": self.given_up,
        })
    }
}

/// A directory that is held alone and may be written to.
struct RepairSession {
    path: PathBuf,
    log_path: PathBuf,
    id: Option<String>,
    /// Where the mark of lost history goes.
    data_dir: Arc<dyn Disk>,
    inspector: Inspector,
    _server: Option<DataDirReport>,
}

impl RepairSession {
    /// Gives the directory that was looked at back, and takes it again to write.
    fn open(location: LogLocation) -> Result<RepairSession, Failure> {
        let LogLocation { path, server, log, disk, .. } = location;
        let is_server = server.is_some();
        let id = server.and_then(|server| server.identity).map(|it| it.member.id.to_string());
        drop((log, disk));
        let data_dir = RealDisk::open(&path).map_err(|error| unwritable(&path, &error))?;
        if !is_server {
            let inspector = Inspector::open(Arc::clone(&data_dir));
            let inspector = inspector.map_err(|error| match error {
                OpenError::Io(failure) if is_unwritable(&failure.source) => {
                    unwritable(&path, &failure.source)
                }
                error => log_failure(error, &path),
            })?;
            let log_path = path.clone();
            return Ok(RepairSession { path, log_path, id, data_dir, inspector, _server: None });
        }
        let server = DataDirReport::read(&*data_dir).map_err(|error| match error {
            DataDirError::Io { source, .. } if is_unwritable(&source) => unwritable(&path, &source),
            error => home_failure(error, &path),
        })?;
        let base = server.as_ref().and_then(|server| server.active_dir.clone());
        let data_dir = base.unwrap_or(data_dir);
        let log = server.as_ref().and_then(|server| server.log.clone());
        let gone =
            || Failure::new(Exit::Unexpected, format!("{}: the log is missing", path.display()));
        let log = log.ok_or_else(gone)?;
        let log_path = PathBuf::from(log.path(""));
        let inspector = Inspector::open(log).map_err(|error| log_failure(error, &path))?;
        let inspector = inspector.with_floor(floor(server.as_ref(), &path)?);
        Ok(RepairSession { path, log_path, id, data_dir, inspector, _server: server })
    }

    fn failure(&self, error: OpenError) -> Failure {
        log_failure(error, &self.path)
    }

    /// Does what the next start would do.
    fn mend(&self, health: &Health) -> Result<Repaired, Failure> {
        let Mended { torn, places, removed } =
            self.inspector.mend().map_err(|error| self.failure(error))?;
        let mut steps: Vec<String> = Vec::new();
        if let Some(torn) = torn {
            let size = output::size(torn.bytes);
            steps.push(format!(
                "removed an incomplete last write: segment {}, offset {}, {size}",
                torn.segment, torn.offset
            ));
        }
        steps.extend(places.iter().map(|(segment, offset)| {
            format!("rebuilt corrupt bytes: segment {segment}, offset {offset}")
        }));
        steps.extend(
            removed
                .iter()
                .map(|segment| format!("removed segment {segment}: it is no longer needed")),
        );
        let lost = lost_payloads(health);
        let lost_payloads = lost.len();
        steps.extend(lost);
        Ok(Repaired { steps, lost_payloads, ..Repaired::default() })
    }

    /// Copies, marks, and then gives up what cannot be accounted for, in this order: whenever it is
    /// interrupted, nothing is lost that was not copied, no server goes on as if it were whole, and
    /// doing it again comes to the same end.
    fn give_up(&self, account: &Account<'_>) -> Result<Repaired, Failure> {
        let (backup, copied) = self.back_up()?;
        let mut steps = vec![copied];
        let note = account.note(&backup);
        let salvage = salvage_log(&*self.data_dir, &self.inspector, account.plan, &note);
        let salvage = salvage.map_err(|error| self.not_given_up(error, &backup))?;
        steps.extend(account.lines());
        let health = self.inspector.verify().map_err(|error| self.failure(error))?;
        steps.extend(salvage.aside.iter().map(|path| format!("moved aside: {path}")));
        steps.push(match &self.id {
            Some(id) => {
                format!("{id} is marked as having lost history and cannot start from this log")
            }
            None => {
                "the log is marked as having lost history: no server can start from it".to_owned()
            }
        });
        let lost = lost_payloads(&health);
        let lost_payloads = lost.len();
        steps.extend(lost);
        let given_up = Some(account.json());
        Ok(Repaired { steps, lost_payloads, backup: Some(backup), given_up })
    }

    fn not_given_up(&self, error: SalvageLogError, backup: &Path) -> Failure {
        let failure = match error {
            SalvageLogError::Log(error) => self.failure(error),
            error @ SalvageLogError::Note { .. } => {
                Failure::from_text(Exit::Unexpected, &error.to_string())
            }
        };
        failure
            .detail(format!("backup of the original log: {}", backup.display()))
            .hint("run the same command again; it resumes safely")
    }

    /// Copies the log beside itself, under the first name that is free, unless there is such a copy
    /// already. Returns where it is, and what was done.
    fn back_up(&self) -> Result<(PathBuf, String), Failure> {
        let failed = |error: io::Error| {
            Failure::file("copy", &self.log_path, &error).detail("nothing was changed")
        };
        let log = fs::canonicalize(&self.log_path).map_err(failed)?;
        let (Some(parent), Some(name)) = (log.parent(), log.file_name()) else {
            let what = format!("cannot back up {}: it has no parent directory", log.display());
            return Err(Failure::new(Exit::Unexpected, what));
        };
        let synced = || fs::File::open(parent).and_then(|parent| parent.sync_all());
        let name = name.to_string_lossy();
        let mut number: u64 = 1;
        let finished = loop {
            let finished = parent.join(format!("{name}.backup-{number}"));
            if !fs::exists(&finished).map_err(failed)? {
                break finished;
            }
            if self.is_copy(&finished) {
                synced().map_err(failed)?;
                let step = format!("the original log is already backed up: {}", finished.display());
                return Ok((finished, step));
            }
            number = number.saturating_add(1);
        };
        let unfinished = parent.join(format!("{name}.backup-{number}.part"));
        // The repair that made it was interrupted, for the log is held here. It is no copy of
        // anything.
        if fs::exists(&unfinished).map_err(failed)? {
            fs::remove_dir_all(&unfinished).map_err(failed)?;
        }
        let copied = RealDisk::open(&unfinished).map_err(failed).and_then(|target| {
            self.inspector.back_up(&*target).map_err(|error| not_backed_up(&error, parent))
        });
        let copied = copied.inspect_err(|_| {
            let _ = fs::remove_dir_all(&unfinished);
        })?;
        fs::rename(&unfinished, &finished).map_err(failed)?;
        synced().map_err(failed)?;
        let gaps = match copied.unreadable_bytes {
            0 => String::new(),
            bytes => {
                format!("; {} could not be read and is zeros in the backup", output::size(bytes))
            }
        };
        let step = format!("backed up the original log to {}{gaps}", finished.display());
        Ok((finished, step))
    }

    /// Whether a directory is a copy of the log as it is; one that cannot be read is none.
    fn is_copy(&self, directory: &Path) -> bool {
        ReadOnlyDisk::open(directory)
            .is_ok_and(|copy| self.inspector.is_backed_up(&*copy).unwrap_or(false))
    }
}

fn is_unwritable(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::ReadOnlyFilesystem | io::ErrorKind::PermissionDenied)
}

fn unwritable(path: &Path, error: &io::Error) -> Failure {
    Failure::file("write to", path, error)
        .detail("nothing was changed")
        .hint("make it writable, or repair a copy of it")
}

/// One line for each entry whose payload is lost.
fn lost_payloads(health: &Health) -> Vec<String> {
    let findings = if let Health::Damaged(findings) = health { &findings[..] } else { &[] };
    let lost = findings.iter().filter_map(|finding| match finding {
        Finding::LostPayload { segment, offset, position } => Some(format!(
            "not repaired: segment {segment}, offset {offset}: the payload of entry {}, term {}, \
             is lost",
            position.index, position.term
        )),
        Finding::Mendable { .. } => None,
    });
    lost.collect()
}

fn not_backed_up(error: &BackupError, parent: &Path) -> Failure {
    let failure = Failure::new(
        Exit::Unexpected,
        format!("cannot back up the log before the repair: {error}"),
    )
    .detail("nothing was changed");
    match error {
        BackupError::NoSpace { .. } => failure
            .hint(format!("free up space in {}, then run the command again", parent.display())),
        _ => failure,
    }
}

/// What a repair with loss would give up, and what would be left.
struct Account<'a> {
    plan: &'a Plan,
}

impl<'a> Account<'a> {
    fn of(plan: &'a Plan) -> Account<'a> {
        Account { plan }
    }

    /// What is lost, with the entries before it that are there and whose payloads are damaged.
    fn all_lost(&self, lost: &LostRange) -> LostRange {
        let Plan { last, given_up, .. } = self.plan;
        let can_be_read = given_up.first().is_some_and(|(first, _)| *first <= lost.after);
        let has_entries = lost.through.is_none_or(|through| through > lost.after.index);
        match *last < lost.after && has_entries && !can_be_read {
            true => LostRange { after: *last, ..*lost },
            false => *lost,
        }
    }

    /// What is given up and what is left, then why.
    fn lines(&self) -> Vec<String> {
        let Plan { damage, start, last, given_up, is_begun } = self.plan;
        let rows: Vec<String> =
            given_up.iter().map(|(first, last)| format::row(*first, *last)).collect();
        let with_it = match rows.is_empty() {
            true => "no readable entries".to_owned(),
            false => format!("{} (still readable)", rows.join(", ")),
        };
        let left = format::entries(*start, *last);
        let OpenError::Corrupt { segment, offset, damage, lost, .. } = damage else {
            return vec![damage.to_string()];
        };
        let mut lines = vec![
            format!("already lost: {}", format::lost(&self.all_lost(lost))),
            format!("also discarded: {with_it}"),
            format!("remaining: entries {left}"),
            format!("cause: {segment} is corrupt at offset {offset}: {damage}"),
        ];
        if *is_begun {
            lines.push("an earlier repair was interrupted and must be completed".into());
        }
        lines
    }

    /// The note that keeps the server from starting.
    fn note(&self, backup: &Path) -> String {
        let lines = self.lines();
        // The same words when it is run again.
        let (what, why) = lines.split_at_checked(3).unwrap_or((&lines, &[]));
        let why = why.get(..1).unwrap_or(why);
        let copy = format!("backup of the original log: {}", backup.display());
        format!("{}\n{}\n{copy}", what.join("; "), why.join("; "))
    }

    fn json(&self) -> Value {
        let Plan { damage, start, last, given_up, .. } = self.plan;
        let lost = match damage {
            OpenError::Corrupt { lost, .. } => format::lost_json(&self.all_lost(lost)),
            _ => Value::Null,
        };
        let rows = given_up.iter().map(|(first, last)| {
            json!({
                "first": format::position_json(*first),
                "last": format::position_json(*last),
            })
        });
        json!({
            "damage": damage.to_string(),
            "lost": lost,
            "readable": rows.collect::<Vec<_>>(),
            "start": format::position_json(*start),
            "last": format::position_json(*last),
        })
    }

    fn refuse(&self, typed: &str) -> Failure {
        let what = "a repair would lose history, so nothing was changed";
        let failure =
            self.lines().into_iter().fold(Failure::new(Exit::Damaged, what), Failure::detail);
        failure
            .hint(format!(
                "to back up the log and discard these entries, run: kvctl wal repair --data \
                 {typed} --accept-data-loss"
            ))
            .detail(
                "in either case, the server can rejoin only as a new member; see: kvctl help \
                 recovery",
            )
    }
}
