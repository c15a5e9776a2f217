//! The interface to the front end of the HTTP address, which is in another crate. The server
//! accepts and counts the connections, and the front end serves them on the workers.

use std::fmt::Debug;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use tokio::sync::{Notify, oneshot};

use super::handle::Handle;
use super::http_stream::DetachedHttpStream;
use super::limits::Permit;
use crate::service::Caller;

/// The value of [`Activity::idle_since`] while a request is in flight.
const BUSY: u64 = u64::MAX;

/// Why a client that [needs auth](HttpConnection::needs_auth) is refused.
pub const LOCAL_CLIENTS_ONLY: &str = "this server serves only clients on its own machine until \
    auth is enabled; run `kvctl auth enable` there, set client_ca in [tls], or start it with \
    --insecure";

/// The front end of the HTTP address.
pub trait HttpFrontEnd: Debug + Send + Sync {
    /// Called once on the thread of each worker. Returns the function that starts to serve a
    /// connection on that worker.
    fn start_worker(&self, handle: Handle) -> Box<dyn Fn(HttpConnection)>;
}

/// An accepted connection.
#[derive(Debug)]
#[non_exhaustive]
pub struct HttpConnection {
    /// The bytes of the connection, after any TLS handshake.
    pub stream: DetachedHttpStream,
    /// The holder of the client certificate; anonymous without one.
    pub caller: Caller,
    /// Whether the client may reach data only while auth is enabled.
    pub needs_auth: bool,
    /// The client's address. A Unix socket has none.
    pub address: Option<SocketAddr>,
    /// Whether the listener is bound to a loopback address.
    pub is_loopback: bool,
    /// Whether the listener serves only health checks and metrics. It must not reach any data.
    pub is_metrics_only: bool,
    /// Set if the connection has arrived at `addr`, to the bytes that were read from it. It must
    /// reach only the member list and the version.
    pub peer_port_input: Option<Bytes>,
    /// The front end keeps this until it has closed the socket.
    pub slot: ConnectionSlot,
}

/// One of the server's client connections. When all are in use, the server takes back the slot of
/// the HTTP connection that has been idle longest.
#[derive(Debug)]
pub struct ConnectionSlot {
    activity: Arc<Activity>,
    /// Counts the accepted connections. It orders idle connections without reading a clock.
    clock: Arc<AtomicU64>,
    refusal: Option<Arc<str>>,
    // Fields are dropped in order, so the permit is free when the listener learns of the close.
    _permit: Permit,
    _closed: oneshot::Sender<()>,
}

/// The listener's end of a [`ConnectionSlot`].
#[derive(Debug)]
pub(crate) struct SlotMonitor {
    activity: Arc<Activity>,
    closed: oneshot::Receiver<()>,
}

#[derive(Debug)]
struct Activity {
    idle_since: AtomicU64,
    evicted: Notify,
}

impl ConnectionSlot {
    pub(crate) fn new(permit: Permit, clock: &Arc<AtomicU64>) -> (ConnectionSlot, SlotMonitor) {
        let idle_since = AtomicU64::new(clock.fetch_add(1, Relaxed));
        let activity = Arc::new(Activity { idle_since, evicted: Notify::new() });
        let (sender, closed) = oneshot::channel();
        let monitor = SlotMonitor { activity: Arc::clone(&activity), closed };
        let clock = Arc::clone(clock);
        (
            ConnectionSlot { activity, clock, refusal: None, _permit: permit, _closed: sender },
            monitor,
        )
    }

    /// A slot that is never taken back.
    pub(crate) fn permanent(permit: Permit) -> ConnectionSlot {
        ConnectionSlot::new(permit, &Arc::default()).0
    }

    /// A slot beyond the limit on clients.
    pub(crate) fn in_reserve(
        permit: Permit,
        refusal: Option<Arc<str>>,
    ) -> (ConnectionSlot, SlotMonitor) {
        let (slot, monitor) = ConnectionSlot::new(permit, &Arc::default());
        (ConnectionSlot { refusal, ..slot }, monitor)
    }

    /// Set if the connection is beyond the limit on clients. It may then make only health checks
    /// and administrative requests. Any other request gets this error, and ends the connection.
    #[must_use]
    pub fn refusal(&self) -> Option<&Arc<str>> {
        self.refusal.as_ref()
    }

    /// Whether the server may take the slot back.
    pub(crate) fn is_evictable(&self) -> bool {
        Arc::strong_count(&self.activity) > 1
    }

    /// Records that the connection has a request in flight.
    pub fn set_busy(&self) {
        self.activity.idle_since.store(BUSY, Relaxed);
    }

    /// Records that the last request in flight has ended.
    pub fn set_idle(&self) {
        self.activity.idle_since.store(self.clock.load(Relaxed), Relaxed);
    }

    /// Completes when the server needs the slot. The connection must then close without waiting.
    pub async fn evicted(&self) {
        self.activity.evicted.notified().await;
    }
}

impl SlotMonitor {
    pub(crate) fn is_open(&self) -> bool {
        Arc::strong_count(&self.activity) > 1
    }

    /// A number that is lower for a connection that has been idle longer. `None` if it is busy.
    pub(crate) fn idle_since(&self) -> Option<u64> {
        Some(self.activity.idle_since.load(Relaxed)).filter(|since| *since != BUSY)
    }

    /// Closes the connection, and waits until its slot is free.
    pub(crate) async fn evict(self) {
        self.activity.evicted.notify_one();
        let _ = self.closed.await;
    }
}
