//! Finds out whether the machine of a silent leader can still be reached.
//!
//! The kernel accepts a TCP connection even if the server is busy or waits for its disk. If it does
//! not, the machine or the network has failed, and the election timeout need not be awaited.
//!
//! A shorter election timeout would detect such failures too, but would also replace a leader that
//! is only busy. The cost of the probe is that a short network outage can cause an election. A
//! frozen process, or a leader behind a proxy that accepts connections, is replaced only after the
//! whole election timeout.

use std::io::ErrorKind;
use std::rc::Rc;
use std::time::Duration;

use raft::node::{Member, Term};
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::server::net::source_address::{connect_from, source_address};
use crate::server::state::{Server, SharedServer};

/// Connects to the leader whenever it is silent, and reports it as gone if that fails.
pub(crate) async fn probe_silent_leader(server: SharedServer) {
    let leader_is_silent = Rc::clone(&server.borrow().peers.leader_is_silent);
    loop {
        leader_is_silent.notified().await;
        let (suspect, started) = (server.borrow().silent_leader(), Instant::now());
        if let Some(suspect) = suspect
            && is_unreachable(&server, suspect.0).await
        {
            let server = &mut *server.borrow_mut();
            let last_heard = started.checked_sub(server.silence_max()).unwrap_or(started);
            server.on_leader_gone(suspect, last_heard);
        }
    }
}

async fn is_unreachable(server: &SharedServer, leader: Member) -> bool {
    let connection = server.borrow().peers.connections.to_member(leader).cloned();
    let Some(connection) = connection.filter(|it| !it.is_one_way()) else { return false };
    // The address is that of the open connection, so a slow name server causes no election.
    let remote = connection.open.borrow().as_ref().and_then(|it| it.socket.remote_address().ok());
    let Some(remote) = remote.map(|address| address.to_string()) else { return false };
    let source =
        source_address(&server.borrow().settings.config.node, &server.borrow().local.address);
    let deadline = Instant::now() + server.borrow().silence_max().max(connection.dial_time.get());
    let received_bytes = connection.received_bytes.get();
    let has_failed = match timeout_at(deadline, connect_from(source, &remote)).await {
        Ok(Ok(_)) => false,
        Ok(Err(error)) => {
            matches!(error.kind(), ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable)
        }
        Err(_) => true,
    };
    // Frequent attempts would fill the listen queue of a leader that is merely slow.
    sleep_until(deadline).await;
    // On a congested link, the attempt waits behind a large message that is still arriving.
    has_failed && connection.received_bytes.get() == received_bytes
}

impl Server {
    /// Starts a probe if this server follows a leader that is silent.
    #[inline]
    pub(in crate::server) fn check_leader_silence(&self) {
        if self.silent_leader().is_some() {
            self.peers.leader_is_silent.notify_one();
        }
    }

    fn silent_leader(&self) -> Option<(Member, Term)> {
        let node = self.local.node()?;
        let (silent_ticks, _) = node.election_timer()?;
        // The timer of a follower can be a heartbeat ahead, so it reaches two without any fault.
        let is_silent = silent_ticks > 2 * node.heartbeat_ticks()
            && self.settings.tick * silent_ticks >= self.silence_max()
            && node.leader().is_some();
        is_silent.then(|| node.last_leading_member()).flatten().map(|leader| (leader, node.term()))
    }

    /// How long the leader may be silent before a probe. The probe gets at least the same time.
    fn silence_max(&self) -> Duration {
        self.settings.election_timeout_min() / 4
    }
}
