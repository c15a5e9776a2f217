//! Adjusts how long the kernel keeps a connection whose data is not acknowledged.
//!
//! A short timeout replaces a connection soon after a partition, or after a NAT has forgotten it.
//! But a congested link or a proxy with full buffers can stall a working connection for longer, and
//! a new one would have to send everything again. The timeout is therefore long while a connection
//! carries much data, and messages of the peer arrive. The same check enlarges full send buffers.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::send_buffer;
use crate::server::platform::set_unacknowledged_max;
use crate::server::settings::Settings;
use crate::server::state::SharedServer;

/// How long data may stay unacknowledged in addition to an election timeout. On a long link, a
/// packet that is lost twice takes this long.
const RETRANSMISSION_TIME: Duration = Duration::from_secs(1);

/// The long timeout, as a multiple of the short one.
const LONG_TIMEOUT_FACTOR: u32 = 5;

/// A connection that is given this much between two checks may fill the buffers on its path.
const BULK_BYTES: u64 = 64 << 10;

/// The timeout of a new connection.
pub(super) fn short(settings: &Settings) -> Duration {
    settings.election_timeout_max() + RETRANSMISSION_TIME
}

pub(crate) async fn run(server: SharedServer) {
    let silence_max = server.borrow().settings.election_timeout_min();
    let short = short(&server.borrow().settings);
    let long = short * LONG_TIMEOUT_FACTOR;
    loop {
        sleep(silence_max / 2).await;
        let peers = &server.borrow().peers;
        for connection in peers.connections.iter() {
            let contact = peers.last_contact(connection.to.id);
            let is_heard = contact.is_some_and(|at| at.elapsed() < silence_max);
            let sockets = [&connection.open, &connection.snapshots.open].map(|it| it.borrow());
            for open in sockets.iter().flat_map(|open| open.as_ref()) {
                if open.new_bytes.take() + open.socket.queued_bytes() as u64 >= BULK_BYTES {
                    open.last_bulk.set(Some(Instant::now()));
                }
                if open.socket.queued_bytes() > 0 {
                    // The connection also works with the smaller buffer.
                    let _ = send_buffer::enlarge(open.socket.stream());
                }
                let is_busy = open.last_bulk.get().is_some_and(|at| at.elapsed() < long);
                let timeout = if is_heard && is_busy { long } else { short };
                if open.ack_timeout.replace(timeout) != timeout {
                    // A Unix socket has no such option, and needs none.
                    let _ = set_unacknowledged_max(open.socket.stream(), timeout);
                }
            }
        }
    }
}
