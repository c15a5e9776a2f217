//! Finds out whether the machine of a silent leader can still be reached.
//!
//! The kernel accepts a TCP connection even if the server is busy or waits for its disk. If it does
//! not, the machine or the network has failed, and the election timeout need not be awaited.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::rc::Rc;

use raft::node::{Member, Node, Term};
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::server::net::source_address::{connect_from, source_address};
use crate::server::state::{Server, SharedServer};

/// The leader must be silent for this fraction of the shortest election timeout. The attempt to
/// connect then gets the same time.
const TIMEOUT_DIVISOR: u32 = 4;

/// Connects to the leader whenever it is silent, and reports it as gone if that fails.
pub(crate) async fn probe_silent_leader(server: SharedServer) {
    let leader_is_silent = Rc::clone(&server.borrow().peers.leader_is_silent);
    loop {
        leader_is_silent.notified().await;
        let Some((suspect, remote)) = server.borrow().silent_leader_and_address() else { continue };
        let (source, patience) = {
            let Server { settings, local, .. } = &*server.borrow();
            let source = source_address(&settings.config.node, &local.address);
            (source, settings.election_timeout_min() / TIMEOUT_DIVISOR)
        };
        let started = Instant::now();
        let result =
            timeout_at(started + patience, connect_from(source, &remote.to_string())).await;
        let is_unreachable = result.map_or(true, |result| {
            let kind = result.err().map(|error| error.kind());
            matches!(kind, Some(ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable))
        });
        // Frequent attempts would fill the listen queue of a leader that is merely slow.
        sleep_until(started + patience).await;
        let server = &mut *server.borrow_mut();
        if is_unreachable && server.silent_leader() == Some(suspect) {
            server.on_leader_gone(suspect, started.checked_sub(patience).unwrap_or(started));
        }
    }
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
        let silence = self.settings.tick * silent_ticks;
        let is_silent = silence >= self.settings.election_timeout_min() / TIMEOUT_DIVISOR;
        let leader = Some(node).filter(|node| is_silent && node.leader().is_some());
        Some((leader.and_then(Node::last_leading_member)?, node.term()))
    }

    /// The address is that of the open connection, so a slow name server causes no election.
    fn silent_leader_and_address(&self) -> Option<((Member, Term), SocketAddr)> {
        let suspect = self.silent_leader()?;
        let open = self.peers.connections.to_member(suspect.0)?.open.borrow().clone()?;
        Some((suspect, open.socket.remote_address().ok()?))
    }
}
