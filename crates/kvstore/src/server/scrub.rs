//! Reads the log on the disk again, slowly and for ever, so that what rots is found while the other
//! servers still have it. What is found is repaired by the replica; this only sets the pace.

use std::time::Duration;

use raft::replica::Replica;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::state::SharedServer;

/// Between two segments. With segments of 64 MiB, a little more than 2 MB a second.
const PAUSE: Duration = Duration::from_secs(30);

/// Reads one full segment after the other, with pauses, on a thread of its own.
pub(super) async fn run(server: SharedServer) {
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
