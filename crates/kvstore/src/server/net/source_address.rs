//! Connects to a peer through a Unix socket, or through TCP from a chosen IP address.

use std::io;
use std::net::{IpAddr, SocketAddr};

use tokio::net::{TcpSocket, TcpStream, UnixStream, lookup_host};

use super::stream_listener::as_tcp_stream;
use crate::config::{NodeOptions, ip_of, socket_path};

/// The IP address from which the server at `own_address` connects to its peers. With `None`, the
/// route decides.
pub(in crate::server) fn source_address(
    options: &NodeOptions,
    own_address: &str,
) -> Option<IpAddr> {
    ip_of(own_address).filter(|ip| options.dial_from_addr && !ip.is_unspecified())
}

/// Connects to `address`, from `source` if that can reach it.
///
/// # Errors
/// The error of the last IP address of `address`.
pub async fn connect_from(source: Option<IpAddr>, address: &str) -> io::Result<TcpStream> {
    if let Some(path) = socket_path(address) {
        // A server that stops removes its socket.
        return as_tcp_stream(UnixStream::connect(path).await.map_err(
            |error| match error.kind() {
                io::ErrorKind::NotFound => io::ErrorKind::ConnectionRefused.into(),
                _ => error,
            },
        )?);
    }
    let socket = connect_tcp(source, address).await?;
    socket.set_nodelay(true)?;
    Ok(socket)
}

async fn connect_tcp(source: Option<IpAddr>, address: &str) -> io::Result<TcpStream> {
    let Some(source) = source else { return TcpStream::connect(address).await };
    let mut result = Err(io::ErrorKind::HostUnreachable.into());
    for target in lookup_host(address).await? {
        let socket = if target.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        let is_routable = target.ip().is_loopback() || !source.is_loopback();
        if source.is_ipv4() == target.is_ipv4() && is_routable {
            match socket.bind(SocketAddr::new(source, 0)) {
                // A member that has moved must reach its peers to learn its new address.
                Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => {}
                bound => bound?,
            }
        }
        result = socket.connect(target).await;
        if result.is_ok() {
            break;
        }
    }
    result
}
