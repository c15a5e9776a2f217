//! Requests SRV records from the system's name servers. The C library resolves only addresses.

use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, UdpSocket};
use std::time::Duration;

use simple_dns::rdata::RData;
use simple_dns::{CLASS, Name, Packet, PacketFlag, Question, RCODE, TYPE, header_buffer};

const TIMEOUT: Duration = Duration::from_secs(5);
const ATTEMPTS_PER_SERVER: usize = 2;

/// Returns the `HOST:PORT` of each record; there is at least one.
pub(super) fn look_up_srv(name: &str) -> io::Result<Vec<String>> {
    let text = std::fs::read("/etc/resolv.conf").unwrap_or_default();
    let (config, _skipped_lines) = resolv_conf::Config::parse_with_errors(&text);
    let servers = config.get_nameservers_or_local().into_iter();
    let servers: Vec<SocketAddr> = servers.map(|ip| SocketAddr::new(ip.into(), 53)).collect();
    let domains = config.get_last_search_or_domain().filter(|_| !name.ends_with('.'));
    let mut names: Vec<String> = domains.map(|domain| format!("{name}.{domain}")).collect();
    let is_qualified = name.matches('.').count() >= config.ndots as usize;
    names.insert(if is_qualified { 0 } else { names.len() }, name.to_owned());
    let mut failure = io::Error::other("there is no SRV record");
    for name in names {
        for server in servers.repeat(ATTEMPTS_PER_SERVER) {
            match query(server, &name) {
                Ok(targets) if targets.is_empty() => break,
                Ok(targets) => return Ok(targets),
                Err(error) => failure = io::Error::other(format!("name server {server}: {error}")),
            }
        }
    }
    Err(failure)
}

fn query(server: SocketAddr, name: &str) -> io::Result<Vec<String>> {
    let random = ring::rand::generate(&ring::rand::SystemRandom::new());
    let id =
        u16::from_le_bytes(random.map_err(|_| io::Error::other("no random numbers"))?.expose());
    let mut request = Packet::new_query(id);
    request.set_flags(PacketFlag::RECURSION_DESIRED);
    let name = Name::new(name).map_err(io::Error::other)?;
    request.questions.push(Question::new(name, TYPE::SRV.into(), CLASS::IN.into(), false));
    let request = request.build_bytes_vec().map_err(io::Error::other)?;
    let mut response = over_udp(server, &request)?;
    // A part of the records would be a different member list.
    if header_buffer::has_flags(&response, PacketFlag::TRUNCATION).map_err(io::Error::other)? {
        response = over_tcp(server, &request)?;
    }
    let response = Packet::parse(&response).map_err(io::Error::other)?;
    if response.id() != id || !matches!(response.rcode(), RCODE::NoError | RCODE::NameError) {
        return Err(io::Error::other(format!("unusable response ({:?})", response.rcode())));
    }
    let targets = response.answers.iter().filter_map(|record| match &record.rdata {
        RData::SRV(service) => Some(format!("{}:{}", service.target, service.port)),
        _ => None,
    });
    Ok(targets.collect())
}

fn over_udp(server: SocketAddr, request: &[u8]) -> io::Result<Vec<u8>> {
    let any: IpAddr =
        if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(server)?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    socket.send(request)?;
    let mut response = vec![0; u16::MAX.into()];
    let length = socket.recv(&mut response).map_err(|error| match error.kind() {
        io::ErrorKind::WouldBlock => io::ErrorKind::TimedOut.into(),
        _ => error,
    })?;
    response.truncate(length);
    Ok(response)
}

fn over_tcp(server: SocketAddr, request: &[u8]) -> io::Result<Vec<u8>> {
    let mut socket = TcpStream::connect_timeout(&server, TIMEOUT)?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    let mut length = u16::try_from(request.len()).map_err(io::Error::other)?.to_be_bytes();
    socket.write_all(&[&length, request].concat())?;
    socket.read_exact(&mut length)?;
    let mut response = vec![0; u16::from_be_bytes(length).into()];
    socket.read_exact(&mut response)?;
    Ok(response)
}
