//! Sends one query to one name server.
//!
//! The UDP socket is connected, unlike Hickory's. Only then does the kernel report a closed port,
//! so that a name server that is down costs no timeout.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::time::Duration;

use hickory_resolver::proto::op::{Edns, Message, MessageType, Query};
use resolv_conf::ScopedIp;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::timeout;

const PORT: u16 = 53;

/// The largest response that is requested over UDP, as in Go.
const UDP_BYTES_MAX: u16 = 1232;

/// Uses TCP if that is requested, or if the response over UDP is truncated. Each has `limit`.
pub(super) async fn send(
    server: &ScopedIp,
    query: &Query,
    only_tcp: bool,
    limit: Duration,
) -> io::Result<Message> {
    // The C library parses the zone of an address such as `fe80::1%eth0`.
    let address = (server.to_string(), PORT).to_socket_addrs()?.next();
    let address = address.ok_or(io::ErrorKind::InvalidInput)?;
    let (mut request, mut edns) = (Message::query(), Edns::new());
    edns.set_max_payload(UDP_BYTES_MAX);
    request.metadata.recursion_desired = true;
    request.add_query(query.clone()).set_edns(edns);
    if !only_tcp {
        let response = timeout(limit, over_udp(address, &request)).await??;
        if !response.metadata.truncation {
            return Ok(response);
        }
    }
    timeout(limit, over_tcp(address, &request)).await?
}

async fn over_udp(server: SocketAddr, request: &Message) -> io::Result<Message> {
    let socket = match server {
        SocketAddr::V4(_) => UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).await?,
        SocketAddr::V6(_) => UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)).await?,
    };
    socket.connect(server).await?;
    socket.send(&request.to_vec().map_err(io::Error::other)?).await?;
    let mut bytes = Vec::with_capacity(u16::MAX.into());
    loop {
        bytes.clear();
        socket.recv_buf(&mut bytes).await?;
        // Any other packet may be forged, and must not end the wait.
        if let Some(response) = response_to(request, &bytes) {
            return Ok(response);
        }
    }
}

async fn over_tcp(server: SocketAddr, request: &Message) -> io::Result<Message> {
    let mut stream = TcpStream::connect(server).await?;
    let body = request.to_vec().map_err(io::Error::other)?;
    let length = u16::try_from(body.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes()[..], &body].concat()).await?;
    let mut bytes = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut bytes).await?;
    response_to(request, &bytes).ok_or_else(|| io::Error::other("the response is invalid"))
}

fn response_to(request: &Message, bytes: &[u8]) -> Option<Message> {
    Message::from_vec(bytes).ok().filter(|response| {
        (response.metadata.id, response.metadata.message_type)
            == (request.metadata.id, MessageType::Response)
            && response.queries == request.queries
    })
}
