//! Sends a ping to every member once a second. Followers exchange no other messages, so they would
//! not notice a peer that is frozen, or hidden behind a proxy that keeps the connection open.
//!
//! The response also has the peer's time. Raft and leases do not depend on the clocks, but
//! certificates, JWTs and the times in backups do.

use std::time::Duration;

use raft::node::{Member, NodeId};
use tokio::time::sleep;

use super::Peers;
use super::authorize::Permission;
use super::open_connection::OpenConnection;
use crate::clock;
use crate::server::state::{Server, SharedServer};
use crate::server::text::RoundedTime;
use crate::server::warnings::PeerWarning;
use crate::wire::ping::{PING_VERSION_MIN, Ping};

const INTERVAL: Duration = Duration::from_secs(1);

/// A peer is inactive after this many pings without a byte from it. Pings are counted instead of
/// time, so that a server that was paused does not blame its peers.
const UNANSWERED_MAX: u32 = 5;

/// The largest difference between two clocks that causes no warning, as in etcd.
const SKEW_MAX_MS: u64 = 1000;

pub(crate) async fn run(server: SharedServer) {
    loop {
        sleep(INTERVAL).await;
        let Server { peers, local, .. } = &*server.borrow();
        for connection in peers.connections.iter() {
            let Some(open) = connection.open.borrow().clone() else { continue };
            if open.session.version >= PING_VERSION_MIN && local.is_member(open.session.member) {
                let (pings, bytes) = (&open.pings, connection.received_bytes.get());
                let is_silent = pings.received_bytes.replace(bytes) == bytes;
                pings.unanswered.update(|count| if is_silent { count + 1 } else { 0 });
                let request = Ping::Request { sent_ms: now_ms() };
                peers.connections.send_ping(open.session.member, request);
            }
        }
    }
}

fn now_ms() -> u64 {
    u64::try_from(clock::unix_time().as_millis()).unwrap_or(u64::MAX)
}

/// How far a peer's clock is ahead at least. The peer has read it between the two local times, so
/// a delay on the way never looks like a skew.
fn skew_ms((sent_ms, returned_ms): (u64, u64), peer_ms: u64) -> Option<i64> {
    let nearest = peer_ms.clamp(sent_ms.min(returned_ms), sent_ms.max(returned_ms));
    peer_ms.checked_signed_diff(nearest).filter(|skew| skew.unsigned_abs() > SKEW_MAX_MS)
}

impl Server {
    /// Ignores the ping of a server that is not a verified member.
    pub(super) fn on_ping(&mut self, connection: &OpenConnection, ping: Ping) {
        let Server { peers, local, warnings, authorizer, settings, .. } = self;
        let from = connection.session.member;
        if authorizer.permission(local, connection) != Permission::Member
            || !peers.is_verified(local, &connection.session)
        {
            return;
        }
        let (sent_ms, received_ms) = match ping {
            Ping::Response { sent_ms, received_ms } => (sent_ms, received_ms),
            Ping::Request { sent_ms } => {
                let response = Ping::Response { sent_ms, received_ms: now_ms() };
                return peers.connections.send_ping(from, response);
            }
        };
        let skew = skew_ms((sent_ms, now_ms()), received_ms);
        let open = peers.connections.to_member(from).and_then(|it| it.open.borrow().clone());
        if open.is_some_and(|open| open.pings.skew_ms.replace(skew).is_none()) && skew.is_some() {
            settings.login_policy.ages.on_skewed_member();
        }
        let Some(skew) = skew else {
            return warnings.clear_peer_warning(from, PeerWarning::ClockSkew);
        };
        let text = format!(
            "the clock of {} is {} {} that of {}; synchronize the clocks, because certificates, \
             JWTs and the times in backups depend on them",
            from.id,
            RoundedTime(Duration::from_millis(skew.unsigned_abs())),
            if skew > 0 { "ahead of" } else { "behind" },
            local.me.id
        );
        warnings.warn_about_peer(local, peers, from, PeerWarning::ClockSkew, text);
    }
}

impl Peers {
    /// Whether this server has made a connection to exactly this member, and the member responds.
    pub(in crate::server) fn is_active(&self, member: Member) -> bool {
        let open = self.connections.to_member(member).and_then(|it| it.open.borrow().clone());
        self.is_connected_to(member)
            && open.is_some_and(|open| open.pings.unanswered.get() < UNANSWERED_MAX)
    }

    /// The members whose clocks differ from that of this server.
    pub(in crate::server) fn skewed_clocks(&self) -> impl Iterator<Item = NodeId> {
        self.connections.iter().filter_map(|connection| {
            connection.open.borrow().as_ref()?.pings.skew_ms.get().map(|_| connection.to.id)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::skew_ms;

    #[test]
    fn only_a_time_outside_the_round_trip_is_a_skew() {
        assert_eq!(skew_ms((10_000, 10_002), 370_002), Some(360_000));
        assert_eq!(skew_ms((10_000, 10_002), 8_000), Some(-2_000));
        assert_eq!(skew_ms((10_000, 10_002), 11_002), None);
        assert_eq!(skew_ms((10_000, 70_000), 69_000), None, "the peer was paused");
        assert_eq!(skew_ms((70_000, 10_000), 10_000), None, "this clock was corrected");
    }
}
