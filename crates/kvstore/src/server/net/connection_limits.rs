//! Who may be connected. Clients have places of their own, and so have other servers: however many
//! clients there are, and however many connections say nothing at all, a server of the cluster gets
//! in. A connection without a handshake is closed when its place is needed: the oldest of the
//! address that has most of them. An idle HTTP connection is closed when a client needs its place.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::rc::Rc;

use tokio::sync::Notify;

use super::http_connections::HttpConnections;
use super::process_limits::{
    ClientLimit, MEMBER_CONNECTIONS_MAX, PENDING_HANDSHAKES_MAX, UNKNOWN_SERVER_CONNECTIONS_MAX,
};
use crate::frontend::{ConnectionSlot, Permit, Permits};

/// The places that there are, and who has them.
#[derive(Debug)]
pub(crate) struct ConnectionLimits {
    limit: ClientLimit,
    clients: Permits,
    members: Permits,
    unknown_servers: Permits,
    /// Connections that have not said what they are, the oldest first.
    pending: RefCell<VecDeque<Rc<PendingHandshake>>>,
    http: RefCell<HttpConnections>,
}

/// What a connection turned out to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConnectionKind {
    Client,
    /// A server of the cluster.
    Member,
    /// A server that no list names.
    UnknownServer,
}

/// A connection that has not said what it is.
#[derive(Debug)]
pub(super) struct PendingHandshake {
    address: IpAddr,
    /// It must go.
    pub(super) evicted: Notify,
}

impl ConnectionLimits {
    pub(crate) fn new(limit: ClientLimit) -> Self {
        Self {
            limit,
            clients: Permits::new(limit.clients_max),
            members: Permits::new(MEMBER_CONNECTIONS_MAX),
            unknown_servers: Permits::new(UNKNOWN_SERVER_CONNECTIONS_MAX),
            pending: RefCell::default(),
            http: RefCell::default(),
        }
    }

    /// A client or a server has connected and said nothing yet.
    pub(super) fn add_pending(&self, address: IpAddr) -> Rc<PendingHandshake> {
        let connection = Rc::new(PendingHandshake { address, evicted: Notify::new() });
        let mut pending = self.pending.borrow_mut();
        pending.push_back(Rc::clone(&connection));
        let clients = u64::from(self.clients.taken());
        let places = u64::from(self.limit.clients_max) + u64::from(PENDING_HANDSHAKES_MAX);
        if clients + pending.len() as u64 > places
            && let Some(at) = eviction_candidate(&pending)
            && let Some(gone) = pending.remove(at)
        {
            gone.evicted.notify_one();
        }
        connection
    }

    /// It has said what it is, or left, or was told to go.
    pub(super) fn handshake_done(&self, who: &Rc<PendingHandshake>) {
        self.pending.borrow_mut().retain(|other| !Rc::ptr_eq(other, who));
    }

    /// A permit for a connection of this kind, unless their limit is reached.
    pub(super) fn admit(&self, kind: ConnectionKind) -> Option<Permit> {
        match kind {
            ConnectionKind::Client => self.clients.try_acquire(),
            ConnectionKind::Member => self.members.try_acquire(),
            ConnectionKind::UnknownServer => self.unknown_servers.try_acquire(),
        }
    }

    /// A slot for a connection to the HTTP address, unless the limit of clients is reached.
    pub(super) fn admit_http(&self) -> Option<ConnectionSlot> {
        Some(self.http.borrow_mut().add(self.clients.try_acquire()?, self.clients.taken()))
    }

    /// At the limit of clients, closes the HTTP connection that has been idle longest.
    pub(super) async fn make_room_for_client(&self) {
        while self.clients.taken() >= self.limit.clients_max {
            let Some(idle) = self.http.borrow_mut().take_longest_idle() else { return };
            idle.evict().await;
        }
    }

    /// Counts the open client connections.
    pub(crate) fn clients(&self) -> Permits {
        self.clients.clone()
    }

    pub(crate) fn has_http_connections(&self) -> bool {
        self.http.borrow().is_any_open()
    }

    /// Why a connection is refused when all places of its kind are taken.
    pub(super) fn refusal(&self, kind: ConnectionKind) -> String {
        match kind {
            ConnectionKind::Client => self.limit.refusal(),
            ConnectionKind::Member | ConnectionKind::UnknownServer => {
                "this server has reached its limit of connections from other servers".to_owned()
            }
        }
    }
}

/// Where the oldest connection stands of the address that has most of them.
fn eviction_candidate(pending: &VecDeque<Rc<PendingHandshake>>) -> Option<usize> {
    let mut addresses: BTreeMap<IpAddr, (usize, usize)> = BTreeMap::new();
    for (at, it) in pending.iter().enumerate() {
        addresses.entry(it.address).or_insert((0, at)).0 += 1;
    }
    let most = addresses.into_values().max_by_key(|(count, _)| *count);
    most.map(|(_, oldest)| oldest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use tokio::time::timeout;

    async fn must_leave(who: &PendingHandshake) -> bool {
        timeout(Duration::from_millis(1), who.evicted.notified()).await.is_ok()
    }

    #[tokio::test]
    async fn the_oldest_silent_connection_of_the_busiest_address_makes_room() {
        let limits = ConnectionLimits::new(ClientLimit::new(0, u64::MAX));
        let address = |last| IpAddr::from([127, 0, 0, last]);
        let other = limits.add_pending(address(1));
        let crowd: Vec<_> =
            (1..PENDING_HANDSHAKES_MAX).map(|_| limits.add_pending(address(2))).collect();
        let mut crowd = crowd.iter();
        for _ in 0..3 {
            let connection = limits.add_pending(address(3));
            assert!(must_leave(crowd.next().unwrap()).await);
            assert!(!must_leave(&connection).await);
        }
        assert!(!must_leave(&other).await && !must_leave(crowd.next().unwrap()).await);
        // Where one of them settles there is room.
        limits.handshake_done(&other);
        limits.add_pending(address(3));
        assert!(!must_leave(crowd.next().unwrap()).await);
    }

    #[test]
    fn clients_take_no_place_of_a_member_and_a_place_is_given_back() {
        let limits = ConnectionLimits::new(ClientLimit::new(1, u64::MAX));
        let client = limits.admit(ConnectionKind::Client).unwrap();
        assert!(limits.admit(ConnectionKind::Client).is_none());
        assert!(limits.admit(ConnectionKind::Member).is_some());
        let unknown_servers: Vec<_> = (0..=UNKNOWN_SERVER_CONNECTIONS_MAX)
            .filter_map(|_| limits.admit(ConnectionKind::UnknownServer))
            .collect();
        assert_eq!(unknown_servers.len() as u64, u64::from(UNKNOWN_SERVER_CONNECTIONS_MAX));
        assert!(limits.admit(ConnectionKind::Member).is_some());
        drop(client);
        assert!(limits.admit(ConnectionKind::Client).is_some());
    }
}
