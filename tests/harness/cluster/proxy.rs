//! A relay in front of a server. It can cut the connections that others make to it for snapshots,
//! and those alone, and counts what they carry; it can keep some servers away, while clients come
//! through; and it can make the link from the other servers slow.

use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddrV4, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use kvstore::wire::frame::{self, HANDSHAKE_FRAME_BYTES_MAX, Message};
use kvstore::wire::{Hello, Role};

use super::listener::Listener;

/// A relay from one address to another, for as long as it is kept.
#[derive(Debug)]
pub struct Proxy {
    address: SocketAddrV4,
    shared: Arc<Shared>,
    _listener: Listener,
}

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    snapshot_bytes: AtomicU64,
    peer_bytes: AtomicU64,
}

#[derive(Debug, Default)]
struct State {
    open: Vec<Relayed>,
    /// Servers that do not come through.
    kept_away: BTreeSet<String>,
    refuses_clients: bool,
    /// The bytes per second that the other servers share, and until when they have used them.
    bandwidth: Option<(u32, Instant)>,
    /// The shortest time for which the bytes of other servers are held.
    delay: Duration,
}

/// A connection that is open, or was.
#[derive(Debug)]
struct Relayed {
    from: Caller,
    ends: [TcpStream; 2],
}

/// Who has connected.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Caller {
    Client,
    Server(String),
    /// A server, to speak of snapshots.
    Snapshots(String),
}

impl Caller {
    fn server(&self) -> Option<&String> {
        match self {
            Caller::Client => None,
            Caller::Server(id) | Caller::Snapshots(id) => Some(id),
        }
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts bytes of another server, and waits until the link has carried them.
    fn carry(&self, bytes: u32) {
        self.peer_bytes.fetch_add(bytes.into(), Ordering::Relaxed);
        let until = self.state().bandwidth.as_mut().map(|(rate, until)| {
            *until = Instant::now().max(*until) + Duration::from_secs(bytes.into()) / *rate;
            *until
        });
        until.into_iter().for_each(|at| thread::sleep(at.duration_since(Instant::now())));
        let delay = self.state().delay;
        thread::sleep(delay);
    }
}

impl State {
    fn cut(&mut self, which: impl Fn(&Caller) -> bool) {
        for relayed in self.open.extract_if(.., |relayed| which(&relayed.from)) {
            for end in relayed.ends {
                let _ = end.shutdown(Shutdown::Both);
            }
        }
    }
}

impl Proxy {
    /// Relays from `address` to `server`.
    ///
    /// # Panics
    /// If the address is taken.
    pub(super) fn start(address: SocketAddrV4, server: SocketAddrV4) -> Proxy {
        let shared = Arc::new(Shared::default());
        let accepting = Arc::clone(&shared);
        let listener = Listener::serve(address, move |client| {
            let relayed = Arc::clone(&accepting);
            // However a connection ends, both sides see its end.
            thread::spawn(move || relay(client, server, &relayed));
        });
        Proxy { address, shared, _listener: listener.expect("an address of the cluster's own") }
    }

    /// Where others reach the server.
    pub fn address(&self) -> SocketAddrV4 {
        self.address
    }

    /// Cuts every connection for snapshots.
    pub fn cut_snapshots(&self) {
        self.shared.state().cut(|from| matches!(from, Caller::Snapshots(_)));
    }

    /// How much went to the server on such connections, from the beginning on.
    pub fn snapshot_bytes(&self) -> u64 {
        self.shared.snapshot_bytes.load(Ordering::Relaxed)
    }

    /// Limits the bytes per second that reach the server from all other servers together.
    pub fn limit_bandwidth(&self, bytes_per_second: u32) {
        self.shared.state().bandwidth = Some((bytes_per_second, Instant::now()));
    }

    /// Delays what the other servers send to the server by this time, or by up to twice as much.
    pub fn delay_peers(&self, delay: Duration) {
        self.shared.state().delay = delay;
    }

    /// How much the other servers have sent to the server, on all connections.
    pub fn peer_bytes(&self) -> u64 {
        self.shared.peer_bytes.load(Ordering::Relaxed)
    }

    /// From here on these servers, and no others, do not come through.
    pub(super) fn keep_away(&self, servers: BTreeSet<String>) {
        let mut state = self.shared.state();
        state.cut(|from| from.server().is_some_and(|id| servers.contains(id)));
        state.kept_away = servers;
    }

    /// Closes the connections of clients, and accepts none until
    /// [`admit_clients`](Self::admit_clients).
    pub fn refuse_clients(&self) {
        let mut state = self.shared.state();
        state.cut(|from| *from == Caller::Client);
        state.refuses_clients = true;
    }

    /// Accepts clients again.
    pub fn admit_clients(&self) {
        self.shared.state().refuses_clients = false;
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.shared.state().cut(|_| true);
    }
}

/// Carries one connection both ways.
fn relay(mut client: TcpStream, server: SocketAddrV4, shared: &Arc<Shared>) -> io::Result<()> {
    let (first, from) = introduction(&mut client)?;
    let mut upstream = TcpStream::connect(server)?;
    client.set_nodelay(true)?;
    upstream.set_nodelay(true)?;
    let ends = [client.try_clone()?, upstream.try_clone()?];
    let (to_client, from_server) = (client.try_clone()?, upstream.try_clone()?);
    let (counts, is_peer) = (matches!(from, Caller::Snapshots(_)), from.server().is_some());
    {
        let mut state = shared.state();
        if from.server().map_or(state.refuses_clients, |id| state.kept_away.contains(id)) {
            return Ok(());
        }
        state.open.push(Relayed { from, ends });
    }
    upstream.write_all(&first)?;
    let down = thread::spawn(move || copy(from_server, to_client, |_| ()));
    copy(client, upstream, |bytes| {
        if counts {
            shared.snapshot_bytes.fetch_add(bytes.into(), Ordering::Relaxed);
        }
        if is_peer {
            shared.carry(bytes);
        }
    });
    let _ = down.join();
    Ok(())
}

/// The first frame of a connection, and whose it is.
fn introduction(client: &mut TcpStream) -> io::Result<(Vec<u8>, Caller)> {
    let mut first = vec![0; size_of::<u32>()];
    client.read_exact(&mut first)?;
    let length = u32::from_le_bytes([first[0], first[1], first[2], first[3]]);
    first.resize(first.len() + length.min(HANDSHAKE_FRAME_BYTES_MAX) as usize, 0);
    client.read_exact(&mut first[size_of::<u32>()..])?;
    let decoded = frame::decode(&mut BytesMut::from(&first[..]), HANDSHAKE_FRAME_BYTES_MAX);
    let frame = decoded.map_err(io::Error::other)?.ok_or(io::ErrorKind::InvalidData)?;
    let hello = Hello::decode_body(&frame.body).map_err(io::Error::other)?;
    let from = match hello.role {
        Role::Client(_) => Caller::Client,
        Role::Peer(peer) => Caller::Server(peer.node),
        Role::Snapshots(peer) => Caller::Snapshots(peer.node),
    };
    Ok((first, from))
}

fn copy(mut from: TcpStream, mut to: TcpStream, count: impl Fn(u32)) {
    let mut buffer = vec![0; 32 << 10];
    while let Ok(read @ 1..) = from.read(&mut buffer) {
        count(u32::try_from(read).expect("the buffer is small"));
        if to.write_all(&buffer[..read]).is_err() {
            break;
        }
    }
    let _ = (from.shutdown(Shutdown::Both), to.shutdown(Shutdown::Both));
}
