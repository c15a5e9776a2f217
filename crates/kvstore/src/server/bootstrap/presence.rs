//! Finds out which listed servers are absent, so that a majority can bootstrap without them.

use std::collections::BTreeMap;
use std::time::Duration;

use raft::bootstrap::Presence;
use tokio::time::sleep;

use crate::server::local::Phase;
use crate::server::state::SharedServer;

const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Runs until this server belongs to a cluster.
pub(in crate::server) async fn run(server: SharedServer) {
    let Some(silence_max) = server.borrow().settings.config.node.bootstrap_majority_after else {
        return;
    };
    // Counting intervals, instead of reading a clock, leaves out a pause of this process.
    let mut silences = BTreeMap::new();
    loop {
        sleep(CHECK_INTERVAL).await;
        let server = &mut *server.borrow_mut();
        let Phase::Bootstrapping(runner) = &mut server.local.phase else { return };
        if runner.discovery_is_over() && server.bootstrap.take_postponement() {
            silences.clear();
        }
        for listed in &server.settings.initial_servers {
            let silence: &mut Duration = silences.entry(listed.id).or_default();
            let response = server.peers.connections.response_of(listed);
            *silence = if response.is_some() { Duration::ZERO } else { *silence + CHECK_INTERVAL };
            // A slow lookup or handshake may yet lead to a server that has data.
            let is_awaited = *silence < silence_max || server.peers.connections.is_untried(listed);
            let silent = if is_awaited { Presence::Awaited } else { Presence::Absent };
            runner.set_presence(listed.id, response.unwrap_or(silent));
        }
        if let Err(error) = server.advance_bootstrap() {
            return server.failures.report(error);
        }
    }
}
