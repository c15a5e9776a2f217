//! `auth reset-root`: hands a new root password to a server through its data directory.

use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, thread};

use kvstore::server::layout::Layout;
use kvstore::server::root_reset::{REQUEST_FILE, REQUEST_LIFETIME, ResetRequest, ResetState};
use serde_json::json;

use super::answers::Done;
use crate::args::{Global, LogLocationArgs, Password};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{self, Format, whole_seconds};
use crate::quote::quoted;
use crate::staged_file::StagedFile;
use crate::stdin::Stdin;
use crate::{password, runtime, wal};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// `kvctl auth reset-root`.
pub(crate) fn reset_root(global: &Global, args: &LogLocationArgs) -> Result<(), Failure> {
    let data = Layout::Flat.locate(&wal::data_directory(global, args)?)?;
    // The server has created this file, so the server can read a file that has the same owner.
    let identity = fs::metadata(data.join("identity")).map_err(|error| {
        Failure::usage(format!("cannot read {}/identity: {error}", data.display()))
            .detail("--data must be the directory of one server, such as data/s1")
            .hint("run this command on the machine of a member, as the user of its server")
    })?;
    let Password(password) = runtime::block_on(password::read_new("root", Stdin::Free))?;
    if password.is_empty() {
        return Err(Failure::usage("the password must not be empty"));
    }
    let request = ResetRequest::new(password).map_err(Failure::usage)?;
    let path = data.join(REQUEST_FILE);
    let written = StagedFile::new(&path, request.encode().as_bytes(), 0o600)
        .and_then(|file| file.own_like(&identity).and_then(|()| file.replace()));
    written.map_err(|error| {
        Failure::file("write", &path, &error).hint("run this command as the user of the server")
    })?;
    wait(&request, &data, global.timeout)?;
    if global.quiet && global.output == Format::Text {
        return Ok(());
    }
    let done = Done("the root password was reset".to_owned(), json!({ "user": "root" }));
    output::print_stdout(&done, global.output)
}

fn wait(request: &ResetRequest, data: &Path, timeout: Duration) -> Result<(), Failure> {
    let started = Instant::now();
    loop {
        match request.state(data) {
            Some(ResetState::Applied) => return Ok(()),
            Some(ResetState::Failed(why)) => {
                let what = format!("the root password was not reset: {why}");
                return Err(Failure::new(Exit::Refused, what));
            }
            _ if started.elapsed() < timeout => thread::sleep(POLL_INTERVAL),
            None if data.join(REQUEST_FILE).exists() => {
                let lifetime = whole_seconds(REQUEST_LIFETIME);
                return Err(Failure::new(
                    Exit::Unknown,
                    "the server has not taken the request yet",
                )
                .detail(format!("it does so if it runs and has a leader within {lifetime}"))
                .hint(format!("to cancel, run: rm {}", quoted(data.join(REQUEST_FILE)))));
            }
            _ => {
                let what = "outcome unknown: the server has not confirmed the reset";
                return Err(Failure::new(Exit::Unknown, what)
                    .hint("check the server's log and try the new password, or run this again"));
            }
        }
    }
}
