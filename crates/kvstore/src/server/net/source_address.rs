//! Connects to a peer from a chosen IP address, for hosts with several.

use std::io;
use std::net::{IpAddr, SocketAddr};

use tokio::net::{TcpSocket, TcpStream, lookup_host};

use crate::config::{NodeOptions, ip_of};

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
    let Some(source) = source else { return TcpStream::connect(address).await };
    let mut result = Err(io::ErrorKind::HostUnreachable.into());
    for target in lookup_host(address).await? {
        let socket = if target.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        let is_routable = target.ip().is_loopback() || !source.is_loopback();
        if source.is_ipv4() == target.is_ipv4() && is_routable {
            socket.bind(SocketAddr::new(source, 0))?;
        }
        result = socket.connect(target).await;
        if result.is_ok() {
            break;
        }
    }
    result
}
