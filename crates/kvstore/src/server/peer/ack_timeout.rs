//! Adjusts how long the kernel keeps a dialed connection whose data is not acknowledged.
//!
//! A short timeout replaces a connection soon after a partition. But a congested link or a proxy
//! with full buffers can stall a working connection for longer, and a new one would have to send
//! everything again. The timeout is therefore long for as long as messages of the peer arrive.

use tokio::time::sleep;

use crate::server::platform::set_unacknowledged_max;
use crate::server::state::SharedServer;

/// The long timeout, as a multiple of the short one.
const LONG_TIMEOUT_FACTOR: u32 = 15;

pub(crate) async fn run(server: SharedServer) {
    let silence_max = server.borrow().settings.election_timeout_min();
    let short = server.borrow().settings.election_timeout_max();
    loop {
        sleep(silence_max / 2).await;
        let peers = &server.borrow().peers;
        for connection in peers.connections.iter() {
            let contact = peers.last_contact(connection.to.id);
            let is_heard = contact.is_some_and(|at| at.elapsed() < silence_max);
            let timeout = if is_heard { short * LONG_TIMEOUT_FACTOR } else { short };
            let sockets = [&connection.open, &connection.snapshots.open].map(|it| it.borrow());
            for open in sockets.iter().flat_map(|open| open.as_ref()) {
                if open.has_long_timeout.replace(is_heard) != is_heard {
                    // A Unix socket has no such option, and needs none.
                    let _ = set_unacknowledged_max(open.socket.stream(), timeout);
                }
            }
        }
    }
}
