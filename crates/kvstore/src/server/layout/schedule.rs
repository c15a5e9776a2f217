//! Decides when a flat data directory moves below `member/`: it is marked once no earlier release
//! can open it, and moves when the server has closed it.

use std::io;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use super::{Layout, is_member_state, upgrade};
use crate::server::events::{Level, Record};
use crate::server::local::Phase;
use crate::server::settings::Settings;
use crate::server::state::SharedServer;
use crate::store::FeatureLevel;

/// The highest level of the releases that have only the flat layout.
const LAST_FLAT_LEVEL: FeatureLevel = FeatureLevel::ETCD;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How long a stopped server waits for its helper threads to release the directory.
const LOCK_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs until the server has closed its directory. It returns at once if there is nothing to move.
pub(crate) async fn run(server: SharedServer) {
    let settings = Rc::clone(&server.borrow().settings);
    let Settings { layout, data, state, .. } = &*settings;
    if *layout != Layout::Member || state != data || is_member_state(data) {
        return;
    }
    let is_stopped = || matches!(server.borrow().local.phase, Phase::Stopped);
    while server.borrow().local.level() <= LAST_FLAT_LEVEL {
        if is_stopped() {
            return;
        }
        sleep(POLL_INTERVAL).await;
    }
    let directory = data.clone();
    let begun = spawn_blocking(move || upgrade::begin(&directory)).await;
    let warn = |text| server.borrow().events.warn("data-directory", text);
    if let Err(error) = begun.map_err(io::Error::other).and_then(|begun| begun) {
        return warn(format!("cannot create `member` in {}: {error}", data.display()));
    }
    let text = format!(
        "earlier releases can no longer open {}; its files move to member/kvctl when this server \
         stops, or at its next start",
        data.display()
    );
    server.borrow().events.log(Record::new(Level::Info, "data-move-due", &text));
    while !is_stopped() {
        sleep(POLL_INTERVAL).await;
    }
    match finish(data).await {
        Ok(warning) => warning.into_iter().for_each(warn),
        Err(error) => warn(format!("the files move to `member` at the next start: {error}")),
    }
}

async fn finish(data: &Path) -> io::Result<Option<String>> {
    let deadline = Instant::now() + LOCK_TIMEOUT;
    loop {
        match upgrade::finish(data) {
            Err(error)
                if error.kind() == io::ErrorKind::WouldBlock && Instant::now() < deadline =>
            {
                sleep(POLL_INTERVAL).await;
            }
            result => return result,
        }
    }
}
