//! Changes the data directory once no earlier release can open it. A flat directory is marked, and
//! moves below `member/` when the server has closed it. `member/` gets the directory fence.

use std::io;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use super::{Layout, MEMBER, fence, is_member_state, upgrade};
use crate::server::events::{Level, Record};
use crate::server::local::Phase;
use crate::server::settings::Settings;
use crate::server::state::SharedServer;
use crate::store::FeatureLevel;

/// The highest level of the releases that have only the flat layout.
const LAST_FLAT_LEVEL: FeatureLevel = FeatureLevel::ETCD;

/// The highest level of the releases that refuse the directory fence.
const LAST_FILE_FENCE_LEVEL: FeatureLevel = FeatureLevel::LARGE;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How long a stopped server waits for its helper threads to release the directory.
const LOCK_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns when nothing is left to do, at the latest once the server has closed its directory.
pub(crate) async fn run(server: SharedServer) {
    let settings = Rc::clone(&server.borrow().settings);
    let Settings { layout, data, state, .. } = &*settings;
    if is_member_state(state) {
        return install_fence(&server, &state.with_file_name(".")).await;
    }
    if *layout != Layout::Member || state != data || !passes(&server, LAST_FLAT_LEVEL).await {
        return;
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
    // Event `data-move-due`: The server's files will move to `member/kvctl` when it stops.
    server.borrow().events.log(Record::new(Level::Info, "data-move-due", &text));
    install_fence(&server, &data.join(MEMBER)).await;
    while !is_stopped(&server) {
        sleep(POLL_INTERVAL).await;
    }
    match finish(data).await {
        Ok(warning) => warning.into_iter().for_each(warn),
        Err(error) => warn(format!("the files move to `member` at the next start: {error}")),
    }
}

fn is_stopped(server: &SharedServer) -> bool {
    matches!(server.borrow().local.phase, Phase::Stopped)
}

/// Waits until the feature level is above `level`. Returns false if the server stops first.
async fn passes(server: &SharedServer, level: FeatureLevel) -> bool {
    while server.borrow().local.level() <= level {
        if is_stopped(server) {
            return false;
        }
        sleep(POLL_INTERVAL).await;
    }
    true
}

async fn install_fence(server: &SharedServer, member: &Path) {
    if !passes(server, LAST_FILE_FENCE_LEVEL).await {
        return;
    }
    let (directory, wal_dir) = (member.to_owned(), server.borrow().settings.wal_dir());
    let installed = spawn_blocking(move || fence::install(&directory, wal_dir.as_deref())).await;
    let events = &server.borrow().events;
    match installed.map_err(io::Error::other).and_then(|installed| installed) {
        Ok(false) => {}
        Ok(true) => {
            let text = "member/snap/db and member/wal now exist for launchers that look for them; \
                        they have no data, and keep etcd from starting";
            // Event `fence-exchanged`: The guard file was replaced with the files that launchers of
            // etcd look for.
            events.log(Record::new(Level::Info, "fence-exchanged", text));
        }
        Err(error) => events.warn(
            "data-directory",
            format!(
                "cannot create member/snap/db and member/wal, which some launchers need; the next \
                 start tries again: {error}"
            ),
        ),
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
