//! Resets a lost root password for an operator who can write to the data directory.
//!
//! `kvctl auth reset-root` creates [`REQUEST_FILE`] with `ID HASH`, where the ID is the time of
//! its creation. The server records its progress in `reset-root.result`, as `ID STATE`.
//!
//! A request is applied at most once, so that it cannot undo a later change of the password: the
//! server records the ID and deletes the request before it proposes anything, and it discards
//! requests that are older than [`REQUEST_LIFETIME`].

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;

use rustix::fs::OFlags;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::state::SharedServer;
use crate::clock;
use crate::frontend::{Handle, hash_password};
use crate::service::Effect;
use crate::store::auth::{AuthChange, Caller, PasswordHash};
use crate::wire::auth::Secret;

/// The name of the request in the data directory.
pub const REQUEST_FILE: &str = "reset-root";
/// How long a request stays valid.
pub const REQUEST_LIFETIME: Duration = Duration::from_mins(10);

const RESULT_FILE: &str = "reset-root.result";
const FILE_BYTES_MAX: u64 = 1024;
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const APPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// A new root password, as it is handed to a server.
#[derive(Debug)]
pub struct ResetRequest {
    /// Nanoseconds since the Unix epoch.
    id: u128,
    hash: PasswordHash,
}

/// What a server has done with a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ResetState {
    /// The change may have been applied, or may still be.
    Started,
    /// The password has changed.
    Applied,
    /// The password has not changed, for this reason.
    Failed(String),
}

impl ResetRequest {
    /// Hashes the password.
    ///
    /// # Errors
    /// The password is too long.
    pub fn new(password: String) -> Result<ResetRequest, String> {
        let hash = hash_password(&Secret(password)).map_err(|error| error.to_string())?;
        Ok(ResetRequest { id: now(), hash })
    }

    /// The content of [`REQUEST_FILE`].
    #[must_use]
    pub fn encode(&self) -> String {
        format!("{} {}\n", self.id, self.hash.0)
    }

    /// The state of this request; `None` if the server has not taken it.
    #[must_use]
    pub fn state(&self, data: &Path) -> Option<ResetState> {
        let (_, state) = read(&data.join(RESULT_FILE)).ok().filter(|(id, _)| *id == self.id)?;
        Some(match state.strip_prefix("failed ") {
            Some(why) => ResetState::Failed(why.to_owned()),
            None if state == "applied" => ResetState::Applied,
            None => ResetState::Started,
        })
    }

    fn record(&self, data: &Path, state: &ResetState) -> io::Result<()> {
        let line = match state {
            ResetState::Started => format!("{} started\n", self.id),
            ResetState::Applied => format!("{} applied\n", self.id),
            ResetState::Failed(why) => format!("{} failed {why}\n", self.id),
        };
        let temporary = data.join(format!("{RESULT_FILE}.new"));
        let mut file = File::create(&temporary)?;
        file.write_all(line.as_bytes())?;
        file.sync_all()?;
        fs::rename(temporary, data.join(RESULT_FILE))?;
        File::open(data)?.sync_all()
    }
}

/// Applies the requests that appear in the data directory.
pub(super) async fn run(server: SharedServer, handle: Handle) {
    let data = server.borrow().settings.state.clone();
    let data = std::path::absolute(&data).unwrap_or(data);
    // Warning `root-reset`: The server found a request to reset the root password.
    let warn = |text: String| server.borrow().events.warn("root-reset", text);
    let mut last_problem = None;
    loop {
        sleep(POLL_INTERVAL).await;
        // Without a leader the attempt would fail, so the request waits in its file.
        if !handle.state().has_leader {
            continue;
        }
        let directory = data.clone();
        let Ok(taken) = spawn_blocking(move || take(&directory)).await else { continue };
        let problem = taken.as_ref().err().map(ToString::to_string);
        if let Some(problem) = problem.as_ref().filter(|_| problem != last_problem) {
            warn(format!("ignored {}: {problem}", data.join(REQUEST_FILE).display()));
        }
        last_problem = problem;
        let Ok(Some(request)) = taken else { continue };
        let change = AuthChange::ResetRoot(request.hash.clone());
        let (state, outcome) = match handle.change_auth(Caller::Server, change, APPLY_TIMEOUT).await
        {
            Ok(_) => (ResetState::Applied, "was reset".to_owned()),
            Err(error) if error.effect == Effect::NotApplied => {
                (ResetState::Failed(error.to_string()), format!("was not reset ({error})"))
            }
            Err(error) => (ResetState::Started, format!("may have been reset ({error})")),
        };
        warn(format!("the root password {outcome} by a request in {}", data.display()));
        let directory = data.clone();
        // If the result cannot be written, the command reports an unknown outcome.
        let _ = spawn_blocking(move || request.record(&directory, &state)).await;
    }
}

/// Deletes the request, if there is one, and returns it if it is to be applied.
fn take(data: &Path) -> io::Result<Option<ResetRequest>> {
    let path = data.join(REQUEST_FILE);
    let found = match read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        found => found,
    };
    fs::remove_file(&path)?;
    let request = found.map(|(id, hash)| ResetRequest { id, hash: PasswordHash(hash) })?;
    if request.state(data).is_some() {
        return Err(io::Error::other("the request was handled before"));
    }
    if now().abs_diff(request.id) > REQUEST_LIFETIME.as_nanos() {
        return Err(io::Error::other("the request has expired; run `kvctl auth reset-root` again"));
    }
    request.record(data, &ResetState::Started)?;
    Ok(Some(request))
}

/// Reads the ID in a file, and the text after it. It neither follows a link nor waits for a pipe.
fn read(path: &Path) -> io::Result<(u128, String)> {
    let flags = (OFlags::NOFOLLOW | OFlags::NONBLOCK).bits().cast_signed();
    let file = OpenOptions::new().read(true).custom_flags(flags).open(path)?;
    let mut text = String::new();
    file.take(FILE_BYTES_MAX).read_to_string(&mut text)?;
    let parts = text.trim_end().split_once(' ');
    let parsed = parts.and_then(|(id, rest)| Some((id.parse().ok()?, rest.to_owned())));
    parsed.ok_or_else(|| io::Error::other("the file was not written by `kvctl auth reset-root`"))
}

fn now() -> u128 {
    clock::unix_time().as_nanos()
}
