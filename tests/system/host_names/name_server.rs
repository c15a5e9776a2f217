//! A name server on a loopback address of its own. Port 53 needs root.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, UdpSocket};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use verify::cluster::{Listener, free_addresses};

const A: u8 = 1;
const SRV: u8 = 33;

/// What a name server says about a name.
pub(super) enum Response {
    /// Without any address, the response is empty.
    Addresses(Vec<Ipv4Addr>),
    Service(&'static str, u16),
    NoSuchName,
    Failure,
    /// An empty response of a server that is not authoritative, and does not recurse.
    Referral,
    /// An empty response with the flag that tells the client to use TCP.
    Truncated,
    Silence,
}

/// It runs until it is dropped.
pub(super) struct NameServer {
    pub(super) ip: Ipv4Addr,
    _running: Arc<()>,
}

impl NameServer {
    /// An address whose port is closed.
    pub(super) fn down() -> NameServer {
        NameServer { ip: *free_addresses(1)[0].ip(), _running: Arc::new(()) }
    }

    /// Also serves TCP, with other responses.
    pub(super) fn serve_tcp(
        &self,
        respond: impl Fn(&str) -> Response + Send + Sync + 'static,
    ) -> Listener {
        Listener::serve((self.ip, 53), move |mut stream| {
            let mut request = [0; 514];
            let _ = stream.read(&mut request);
            let response = encode(&request[2..], &respond).unwrap();
            let _ =
                stream.write_all(&[&(response.len() as u16).to_be_bytes()[..], &response].concat());
        })
        .unwrap()
    }

    /// Each response is sent after `delay`.
    pub(super) fn start(
        delay: Duration,
        respond: impl Fn(&str) -> Response + Send + 'static,
    ) -> NameServer {
        let (ip, running) = (*free_addresses(1)[0].ip(), Arc::new(()));
        let (socket, owner) =
            (Arc::new(UdpSocket::bind((ip, 53)).unwrap()), Arc::downgrade(&running));
        socket.set_read_timeout(Some(Duration::from_millis(200))).unwrap();
        thread::spawn(move || {
            let mut request = [0; 512];
            while owner.strong_count() > 0 {
                let Ok((_, from)) = socket.recv_from(&mut request) else { continue };
                let Some(response) = encode(&request, &respond) else { continue };
                let socket = Arc::clone(&socket);
                thread::spawn(move || {
                    thread::sleep(delay);
                    socket.send_to(&response, from)
                });
            }
        });
        NameServer { ip, _running: running }
    }
}

fn encode(request: &[u8], respond: impl Fn(&str) -> Response) -> Option<Vec<u8>> {
    let (mut labels, mut at) = (Vec::new(), 12);
    while request[at] > 0 {
        let end = at + 1 + usize::from(request[at]);
        labels.push(String::from_utf8_lossy(&request[at + 1..end]).to_lowercase());
        at = end;
    }
    let kind = request[at + 2];
    let response = respond(&labels.join("."));
    let flags = match response {
        Response::Referral => [0x81, 0],
        Response::Truncated => [0x87, 0x80],
        _ => [0x85, 0x80],
    };
    let (code, records) = match response {
        Response::Addresses(all) if kind == A => {
            (0, Vec::from_iter(all.iter().map(|ip| ip.octets().to_vec())))
        }
        Response::Service(host, port) if kind == SRV => {
            let label = |it: &str| [&[it.len() as u8], it.as_bytes()].concat();
            let host = Vec::from_iter(host.split('.').chain([""]).flat_map(label));
            (0, vec![[&[0; 4][..], &port.to_be_bytes(), &host].concat()])
        }
        Response::Addresses(_)
        | Response::Service(..)
        | Response::Referral
        | Response::Truncated => (0, Vec::new()),
        Response::Failure => (2, Vec::new()),
        Response::NoSuchName => (3, Vec::new()),
        Response::Silence => return None,
    };
    let header = [flags[0], flags[1] | code, 0, 1, 0, records.len() as u8, 0, 0, 0, 0];
    let mut response = [&request[..2], &header, &request[12..at + 5]].concat();
    for data in records {
        response.extend([0xc0, 12, 0, kind, 0, 1, 0, 0, 0, 5, 0, data.len() as u8]);
        response.extend(data);
    }
    Some(response)
}
