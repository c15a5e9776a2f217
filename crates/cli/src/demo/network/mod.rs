//! The network between the servers of a demo. Every connection to a server's advertised address
//! passes through a proxy, which drops and delays the messages of other servers, and reports them.
//! Clients always reach every running server.
//!
//! Unlike a filter for Raft messages inside the server, a proxy also interrupts forwarded writes,
//! snapshot transfers and new connections. Clients pass through it too, so `bench` understates the
//! throughput in a demo.

mod faults;
mod held;
mod messages;
mod proxy;

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use raft::node::Envelope;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{broadcast, watch};

pub(super) use self::faults::{Faults, State};
pub(super) use self::proxy::Proxy;

/// The most reports of messages that wait for a page.
const BACKLOG_MAX: usize = 256;

/// The pause after `accept` has failed, as it does without free file descriptors.
const ACCEPT_RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// What the demo shares with the threads of its proxies and of its timeline.
#[derive(Clone)]
pub(super) struct Network {
    pub(super) faults: watch::Sender<Faults>,
    /// One JSON object for each Raft message.
    pub(super) messages: broadcast::Sender<Arc<str>>,
    /// The messages in flight while time is frozen, oldest first.
    held: Arc<Mutex<VecDeque<Envelope>>>,
}

impl Network {
    pub(super) fn new() -> Network {
        let messages = broadcast::Sender::new(BACKLOG_MAX);
        Network { faults: watch::Sender::default(), messages, held: Arc::default() }
    }
}

/// Waits for the next connection.
pub(super) async fn accept(listener: &TcpListener) -> TcpStream {
    loop {
        match listener.accept().await {
            Ok((stream, _)) if stream.set_nodelay(true).is_ok() => return stream,
            _ => tokio::time::sleep(ACCEPT_RETRY_INTERVAL).await,
        }
    }
}
