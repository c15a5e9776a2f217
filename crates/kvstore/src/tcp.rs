//! Opens TCP connections to host names, for clients and servers alike. A lookup may take many
//! seconds, and some addresses of a name may drop packets.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// How long a caller waits for a lookup. The resolver usually gives up earlier.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);

/// How long an attempt may take before the next address is tried in parallel (RFC 8305).
const NEXT_ADDRESS_AFTER: Duration = Duration::from_millis(250);

/// A host name could not be resolved. It is the inner error of an [`io::Error`].
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct LookupError(String);

type Lookup = watch::Receiver<Option<Result<Vec<SocketAddr>, LookupError>>>;

/// The lookups that are in flight or have just ended. Callers share them.
fn lookups() -> MutexGuard<'static, BTreeMap<String, Lookup>> {
    static LOOKUPS: Mutex<BTreeMap<String, Lookup>> = Mutex::new(BTreeMap::new());
    LOOKUPS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Connects to `HOST:PORT`, from `source` if that can reach it. `limit` applies to each IP address,
/// and does not include the lookup.
///
/// # Errors
/// A [`LookupError`], or the error of one address. It is a refusal only if no address timed out.
pub async fn connect(
    source: Option<IpAddr>,
    address: &str,
    limit: Duration,
) -> io::Result<TcpStream> {
    let (mut untried, mut attempts) = (resolve(address).await?.into_iter(), JoinSet::new());
    let mut failure = io::Error::from(ErrorKind::HostUnreachable);
    let weight = |error: &io::Error| match error.kind() {
        ErrorKind::TimedOut => 2,
        ErrorKind::ConnectionRefused => 1,
        _ => 0,
    };
    loop {
        if let Some(target) = untried.next() {
            attempts.spawn(async move { timeout(limit, connect_to(source, target)).await? });
        }
        let ended = tokio::select! {
            ended = attempts.join_next() => ended,
            () = sleep(NEXT_ADDRESS_AFTER), if untried.len() > 0 => continue,
        };
        match ended.transpose()? {
            Some(Ok(socket)) => return Ok(socket),
            Some(Err(error)) => failure = std::cmp::max_by_key(failure, error, weight),
            None => return Err(failure),
        }
    }
}

async fn connect_to(source: Option<IpAddr>, target: SocketAddr) -> io::Result<TcpStream> {
    let socket = if target.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    if let Some(source) = source.filter(|it| it.is_ipv4() == target.is_ipv4())
        && (target.ip().is_loopback() || !source.is_loopback())
    {
        match socket.bind(SocketAddr::new(source, 0)) {
            // A member that has moved must reach its peers to learn its new address.
            Err(error) if error.kind() == ErrorKind::AddrNotAvailable => {}
            bound => bound?,
        }
    }
    let socket = socket.connect(target).await?;
    socket.set_nodelay(true)?;
    Ok(socket)
}

async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    if let Ok(literal) = address.parse() {
        return Ok(vec![literal]);
    }
    let mut lookup = start_lookup(address)?;
    let ended = timeout(LOOKUP_TIMEOUT, lookup.wait_for(Option::is_some)).await;
    let result = ended.ok().and_then(|it| it.ok()?.clone());
    let timed_out = || Err(LookupError("failed to lookup address information: timed out".into()));
    result.unwrap_or_else(timed_out).map_err(io::Error::other)
}

/// A lookup cannot be cancelled. On a thread of its own, it delays neither another lookup nor the
/// shutdown of a runtime.
fn start_lookup(address: &str) -> io::Result<Lookup> {
    let mut current = lookups();
    if let Some(lookup) = current.get(address) {
        return Ok(lookup.clone());
    }
    let ((sender, lookup), name) = (watch::channel(None), address.to_owned());
    thread::Builder::new().name("kvctl-lookup".to_owned()).spawn(move || {
        let started = Instant::now();
        let result = name.to_socket_addrs().map(alternate_families);
        // A caller that gave up on a slow lookup finds the addresses when it retries.
        let retention = if result.is_ok() { started.elapsed() } else { Duration::ZERO };
        sender.send_replace(Some(result.map_err(|error| LookupError(error.to_string()))));
        thread::sleep(retention);
        lookups().remove(&name);
    })?;
    current.insert(address.to_owned(), lookup.clone());
    Ok(lookup)
}

/// If one of IPv4 and IPv6 is broken, only one of its addresses delays the other family.
fn alternate_families(addresses: impl Iterator<Item = SocketAddr>) -> Vec<SocketAddr> {
    let (mut addresses, mut counts) = (Vec::from_iter(addresses), BTreeMap::new());
    addresses.sort_by_cached_key(|address| {
        *counts.entry(address.is_ipv4()).and_modify(|count| *count += 1).or_insert(0_usize)
    });
    addresses
}
