//! Who may be connected. Clients have places of their own, and so have other servers: however many
//! clients there are, and however many connections say nothing at all, a server of the cluster gets
//! in. A connection without a handshake is closed when its place is needed: the oldest of the
//! address that has most of them. An idle HTTP connection is closed when a client needs its place.
//! If there is none, the client gets a place in a [reserve](super::reserve).

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;

use raft::node::NodeId;
use tokio::sync::Notify;

use super::http_connections::HttpConnections;
use super::process_limits::{
    ClientLimit, MEMBER_CONNECTIONS_MAX, PENDING_HANDSHAKES_MAX, RELAYED_CONNECTIONS_MAX,
    RESERVE_CONNECTIONS_MAX, UNKNOWN_SERVER_CONNECTIONS_MAX,
};
use super::reserve::Reserve;
use crate::frontend::{ConnectionSlot, Permit, Permits};
use crate::server::events::{Logger, Record};

/// The places that there are, and who has them.
pub(crate) struct ConnectionLimits {
    clients: Permits,
    /// For health checks and administration.
    reserve: Reserve,
    /// For the clients of other members, whose writes only the leader can serve.
    relayed: Reserve,
    /// The error for a client beyond the limit.
    refusal: Arc<str>,
    /// Where to log that the limit on clients is reached.
    logger: Option<Logger>,
    members: Permits,
    unknown_servers: Permits,
    /// Connections that have not said what they are, the oldest first.
    pending: RefCell<VecDeque<Rc<PendingHandshake>>>,
    http: RefCell<HttpConnections>,
}

/// What a connection from another server turned out to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ServerKind {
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
    evicted: Notify,
}

impl PendingHandshake {
    /// Runs a step of the handshake, or fails when the connection must give up its place.
    pub(super) async fn unless_evicted<T>(&self, step: impl Future<Output = T>) -> io::Result<T> {
        tokio::select! {
            biased;
            result = step => Ok(result),
            () = self.evicted.notified() => Err(io::ErrorKind::ConnectionAborted.into()),
        }
    }
}

impl ConnectionLimits {
    pub(super) fn new(limit: ClientLimit, server: Option<(NodeId, Logger)>) -> Self {
        let (id, logger) = server.unzip();
        // A client may have been redirected to this server, so the error names it.
        let name = id.map(|id| format!("{id} has ")).unwrap_or_default();
        Self {
            clients: Permits::new(limit.clients_max),
            reserve: Reserve::new(RESERVE_CONNECTIONS_MAX),
            relayed: Reserve::new(RELAYED_CONNECTIONS_MAX),
            refusal: (name + &limit.refusal()).into(),
            logger,
            members: Permits::new(MEMBER_CONNECTIONS_MAX),
            unknown_servers: Permits::new(UNKNOWN_SERVER_CONNECTIONS_MAX),
            pending: RefCell::default(),
            http: RefCell::default(),
        }
    }

    /// A client or a server has connected and said nothing yet.
    pub(super) fn add_pending(&self, address: IpAddr) -> Rc<PendingHandshake> {
        let connection = Rc::new(PendingHandshake { address, evicted: Notify::new() });
        self.pending.borrow_mut().push_back(Rc::clone(&connection));
        self.evict_excess_pending();
        connection
    }

    /// Connections without a handshake may use the places that clients leave free.
    fn evict_excess_pending(&self) {
        let mut pending = self.pending.borrow_mut();
        let clients = u64::from(self.clients.taken());
        let places = u64::from(self.clients.count_max()) + u64::from(PENDING_HANDSHAKES_MAX);
        if clients + pending.len() as u64 > places
            && let Some(at) = eviction_candidate(&pending)
            && let Some(gone) = pending.remove(at)
        {
            gone.evicted.notify_one();
        }
    }

    /// It has said what it is, or left, or was told to go.
    pub(super) fn handshake_done(&self, who: &Rc<PendingHandshake>) {
        self.pending.borrow_mut().retain(|other| !Rc::ptr_eq(other, who));
    }

    /// A slot for a connection from another server, unless the limit of its kind is reached.
    pub(super) fn admit_server(&self, kind: ServerKind) -> Option<ConnectionSlot> {
        let permits = match kind {
            ServerKind::Member => &self.members,
            ServerKind::UnknownServer => &self.unknown_servers,
        };
        permits.try_acquire().map(ConnectionSlot::permanent)
    }

    /// A slot for a client of the binary protocol.
    pub(super) async fn admit_client(&self) -> ConnectionSlot {
        match self.client_permit().await {
            Some(permit) => ConnectionSlot::permanent(permit),
            None => self.reserve.admit(Some(&self.refusal)).await,
        }
    }

    /// A slot for a client that another member relays. All its requests are served.
    pub(super) async fn admit_relayed(&self) -> ConnectionSlot {
        match self.client_permit().await {
            Some(permit) => ConnectionSlot::permanent(permit),
            None => self.relayed.admit(None).await,
        }
    }

    /// A slot for an HTTP connection.
    pub(super) async fn admit_http(&self) -> ConnectionSlot {
        let Some(permit) = self.client_permit().await else {
            return self.reserve.admit(Some(&self.refusal)).await;
        };
        self.evict_excess_pending();
        self.http.borrow_mut().add(permit, self.clients.taken())
    }

    /// At the limit, closes the HTTP connection that has been idle longest, if there is one.
    async fn client_permit(&self) -> Option<Permit> {
        loop {
            if let Some(permit) = self.clients.try_acquire() {
                return Some(permit);
            }
            if let Some(logger) = &self.logger {
                // Warning `connection-limit`: A client connected while the server was at its
                // connection limit.
                logger.log(Record::warning("connection-limit", &self.refusal));
            }
            let idle = self.http.borrow_mut().take_longest_idle()?;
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
        let limits = ConnectionLimits::new(ClientLimit::fixed(0), None);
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

    #[tokio::test]
    async fn clients_take_no_place_of_a_member_and_a_place_is_given_back() {
        let limits = ConnectionLimits::new(ClientLimit::fixed(1), None);
        let client = limits.admit_client().await;
        assert!(client.refusal().is_none() && limits.admit_client().await.refusal().is_some());
        assert!(limits.admit_server(ServerKind::Member).is_some());
        let unknown_servers: Vec<_> = (0..=UNKNOWN_SERVER_CONNECTIONS_MAX)
            .filter_map(|_| limits.admit_server(ServerKind::UnknownServer))
            .collect();
        assert_eq!(unknown_servers.len() as u64, u64::from(UNKNOWN_SERVER_CONNECTIONS_MAX));
        assert!(limits.admit_server(ServerKind::Member).is_some());
        drop(client);
        assert!(limits.admit_client().await.refusal().is_none());
    }

    #[tokio::test]
    async fn a_full_reserve_evicts_its_oldest_connection() {
        let limits = ConnectionLimits::new(ClientLimit::fixed(0), None);
        let (oldest, mut others) = (limits.admit_http().await, Vec::new());
        for _ in 1..RESERVE_CONNECTIONS_MAX {
            others.push(limits.admit_client().await);
        }
        oldest.set_busy();
        let (slot, ()) = tokio::join!(limits.admit_http(), async move { oldest.evicted().await });
        assert!(slot.refusal().is_some());
        assert!(timeout(Duration::from_millis(1), others[0].evicted()).await.is_err());
    }

    #[tokio::test]
    async fn an_http_client_takes_its_place_from_a_silent_connection() {
        let limits = ConnectionLimits::new(ClientLimit::fixed(1), None);
        let address = IpAddr::from([127, 0, 0, 1]);
        let silent: Vec<_> =
            (0..=PENDING_HANDSHAKES_MAX).map(|_| limits.add_pending(address)).collect();
        assert!(!must_leave(&silent[0]).await);
        let _client = limits.admit_http().await;
        assert!(must_leave(&silent[0]).await);
    }
}
