//! Connects to a peer through a Unix socket, or through TCP from a chosen IP address.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use tokio::net::{TcpStream, UnixStream};

use super::stream_listener::as_tcp_stream;
use crate::config::{NodeOptions, ip_of, socket_path};
use crate::tcp;

/// The IP address from which the server at `own_address` connects to its peers. With `None`, the
/// route decides.
pub(in crate::server) fn source_address(
    options: &NodeOptions,
    own_address: &str,
) -> Option<IpAddr> {
    ip_of(own_address).filter(|ip| options.dial_from_addr && !ip.is_unspecified())
}

/// Connects to `address`, from `source` if that can reach it. The caller limits the time.
///
/// # Errors
/// See [`tcp::connect`].
pub async fn connect_from(source: Option<IpAddr>, address: &str) -> io::Result<TcpStream> {
    connect_within(source, address, Duration::MAX).await
}

/// Like [`connect_from`], with a limit for each IP address.
pub(in crate::server) async fn connect_within(
    source: Option<IpAddr>,
    address: &str,
    limit: Duration,
) -> io::Result<TcpStream> {
    let Some(path) = socket_path(address) else {
        return tcp::connect(source, address, limit).await;
    };
    // A server that stops removes its socket.
    as_tcp_stream(UnixStream::connect(path).await.map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => io::ErrorKind::ConnectionRefused.into(),
        _ => error,
    })?)
}
