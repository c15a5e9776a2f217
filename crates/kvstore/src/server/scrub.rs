//! Sets the pace of the checks of the log on the disk. The replica acts on what they find.

use std::time::Duration;

use raft::replica::Replica;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::state::SharedServer;
use super::warnings::disk_space::removed_log;

/// Between two segments. With segments of 64 MiB, a little more than 2 MB a second.
const PAUSE: Duration = Duration::from_secs(30);

/// The recorded floor is at most this much older than the last write, on a disk that keeps up.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(super) async fn run(server: SharedServer) {
    tokio::join!(scrub(&server), check_log(&server));
}

/// Records the floor on a helper thread, until the log's files are found to be removed.
async fn check_log(server: &SharedServer) {
    loop {
        sleep(CHECK_INTERVAL).await;
        let checked = server.borrow_mut().local.replica_mut().map(Replica::check_log);
        match checked.transpose() {
            Ok(Some(Some(write))) => drop(spawn_blocking(|| write.run())),
            Ok(_) => {}
            Err(error) => return server.borrow().failures.report(error.into()),
        }
        let server = server.borrow();
        if let Some(text) = removed_log(&server.local) {
            server.inbox.wake();
            // Warning `log-removed`: Files of the only voter were removed. It serves reads and
            // refuses writes.
            return server.events.warn("log-removed", text);
        }
    }
}

/// Reads one full segment after the other, slowly and on a helper thread, so that corruption is
/// found while the other servers still have intact copies.
async fn scrub(server: &SharedServer) {
    loop {
        sleep(PAUSE).await;
        let scrub = server.borrow_mut().local.replica_mut().and_then(Replica::scrub);
        let Some(scrub) = scrub else { continue };
        // Should the thread not be there, the next segment is read at its time.
        let Ok(scrubbed) = spawn_blocking(|| scrub.run()).await else { continue };
        let mut server = server.borrow_mut();
        match server.local.replica_mut().map(|replica| replica.on_scrubbed(scrubbed)) {
            Some(Ok(())) => server.inbox.wake(),
            Some(Err(error)) => return server.failures.report(error.into()),
            None => {}
        }
    }
}
