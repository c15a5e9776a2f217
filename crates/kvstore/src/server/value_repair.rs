//! Finds damage in the value files, and replaces damaged values with the copies of other members.
//! The next checkpoint then replaces their file.

use std::time::Duration;

use raft::node::Member;
use raft::storage::Attachment;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use wal::disk::is_exhaustion;

use super::local::LocalMember;
use super::peer::repair::fetch;
use super::state::SharedServer;
use super::warnings::disk_space::removed_log;
use crate::store::{Record, Store};

/// The least time between two files.
const SCRUB_PAUSE_MIN: Duration = Duration::from_secs(5);

/// A file that was removed is noticed within this time.
const LIST_INTERVAL: Duration = Duration::from_secs(1);

/// A command that needs a damaged value waits for about this long.
const REPAIR_INTERVAL: Duration = Duration::from_millis(500);

/// The pause doubles up to this length while no value can be repaired.
const REPAIR_INTERVAL_MAX: Duration = Duration::from_secs(4);

/// A warning in the log names this many keys.
const LOGGED_KEYS_MAX: usize = 10;

/// Looks for damage that no request has found, while other members are intact.
pub(super) async fn scrub(server: SharedServer) {
    let rate = server.borrow().settings.values.scrub_bytes_per_second;
    if rate > 0 {
        tokio::join!(verify_files(&server, rate), find_removed_files(&server));
    }
}

/// Verifying all files can take hours, but listing them is fast.
async fn find_removed_files(server: &SharedServer) {
    loop {
        sleep(LIST_INTERVAL).await;
        let files = server.borrow().local.store().and_then(Store::value_files).cloned();
        if let Some(files) = files.filter(|files| files.file_bytes() > 0)
            && let Ok(count @ 1..) = spawn_blocking(move || files.mark_missing()).await
        {
            let text = format!(
                "value files that were removed, and will be replaced: {count}; do not stop this \
                 server before its next snapshot, because it may have the only copy in memory"
            );
            // Warning `value-damaged`: A value file is damaged or missing, or its values were
            // repaired.
            server.borrow().events.warn("value-damaged", text);
        }
    }
}

/// Reads one file after the other, at `rate` bytes per second.
async fn verify_files(server: &SharedServer, rate: u64) {
    let mut previous = None;
    loop {
        let files = server.borrow().local.store().and_then(Store::value_files).cloned();
        let next = files.and_then(|files| files.file_after(previous));
        previous = next.as_ref().map(Attachment::id);
        let seconds = next.as_ref().map_or(0, Attachment::bytes) / rate;
        if let Some(file) = next.filter(|file| !file.is_damaged())
            && let path = file.path()
            && let Ok(Err(error)) = spawn_blocking(move || file.verify()).await
            && !is_exhaustion(&error)
        {
            let what = error.to_string().replace(&format!("{path}: "), "");
            let text = format!("{path} is damaged, and its readable values will be moved: {what}");
            server.borrow().events.warn("value-damaged", text);
        }
        sleep(SCRUB_PAUSE_MIN.max(Duration::from_secs(seconds))).await;
    }
}

/// Repairs the values that a read, a command or the garbage collection could not load.
pub(super) async fn repair(server: SharedServer) {
    let (mut pause, mut reported_count) = (REPAIR_INTERVAL, 0);
    loop {
        sleep(pause).await;
        let damaged = server.borrow().local.store().map(Store::damaged_versions);
        let (damaged, mut failed) = (damaged.unwrap_or_default(), Vec::new());
        let mut members = other_members(&server.borrow().local);
        // Another member may be restarting, so requests retry until several rounds have failed.
        let is_last_try = members.is_empty() || pause == REPAIR_INTERVAL_MAX;
        for version in &damaged {
            if !repair_one(&server, version, &mut members).await {
                is_last_try.then(|| version.on_repair_failed());
                failed.push(version);
            }
        }
        let failed_count = failed.len();
        let warn = |text| server.borrow().events.warn("value-damaged", text);
        if failed_count < damaged.len() {
            warn(format!("damaged values that were repaired: {}", damaged.len() - failed_count));
        }
        if failed_count > 0 && failed_count != reported_count {
            let names = names_for_log(&mut server.borrow_mut().local, &failed);
            let advice = advice(&server.borrow().local);
            warn(format!(
                "damaged values of which no reachable member has a copy: {failed_count} ({names}); \
                 {advice}"
            ));
        }
        reported_count = failed_count;
        pause = if failed_count > 0 { REPAIR_INTERVAL_MAX.min(2 * pause) } else { REPAIR_INTERVAL };
    }
}

fn names_for_log(local: &mut LocalMember, versions: &[&Record]) -> String {
    if !local.may_log_keys() {
        return "`kvctl status` shows their keys to users who may read them".to_owned();
    }
    let labels = versions.iter().take(LOGGED_KEYS_MAX).map(|version| version.label());
    let more = (versions.len() > LOGGED_KEYS_MAX).then(|| "and others".to_owned());
    Vec::from_iter(labels.chain(more)).join(", ")
}

fn advice(local: &LocalMember) -> String {
    // Stopping such a server would lose the values that it still has in memory.
    if let Some(text) = removed_log(local) {
        return text;
    }
    let overwrite = "overwrite or delete the keys and compact the history";
    match other_members(local).is_empty() {
        true => {
            format!("{overwrite}, or stop the server and run: {}", local.settings.recover_command())
        }
        false => format!("start the other members, or {overwrite}"),
    }
}

/// The warning for `kvctl status`, while values cannot be read.
pub(super) fn warning(local: &LocalMember) -> Option<String> {
    let count = Some(local.store()?.damaged_versions().len()).filter(|count| *count > 0)?;
    Some(format!("stored values that are damaged on disk: {count}; {}", advice(local)))
}

fn other_members(local: &LocalMember) -> Vec<Member> {
    let members = local.node().into_iter().flat_map(|node| node.configuration().members());
    members.filter(|member| *member != local.me).collect()
}

/// The member that has the value moves to the front, so a silent one delays only the first repair.
async fn repair_one(server: &SharedServer, version: &Record, members: &mut [Member]) -> bool {
    // The error may have been temporary.
    let own = version.clone();
    if spawn_blocking(move || own.load().is_ok()).await.unwrap_or(false) {
        return true;
    }
    let name = version.value_name();
    for _ in 0..members.len() {
        let Some(member) = members.first().copied() else { break };
        if fetch(server, member, &name).await.is_some_and(|value| version.repair(&value)) {
            return true;
        }
        members.rotate_left(1);
    }
    false
}
