//! Takes the addresses on which a server listens. A name may have several, such as `localhost` with
//! one for IPv4 and one for IPv6: clients and servers dial any of them, so the server listens on
//! all that its machine has.

use std::io;
use std::net::SocketAddr;

use tokio::net::{TcpListener, TcpSocket};

use super::stream_listener::StreamListener;
use crate::config::{ip_of, socket_path};
use crate::server::error::ServeError;
use crate::server::options::Exposure;
use crate::server::platform::{self, ReservedAddress};

/// Connections that wait to be accepted.
const BACKLOG: u32 = 1024;

tokio::task_local! {
    /// Whether the listeners of the server that runs in this task set `SO_REUSEPORT`.
    pub(crate) static SHARES_PORTS: bool;
}

/// The settings that a warning about an address refers to.
struct Names {
    address_key: &'static str,
    listen_key: &'static str,
    listen_option: &'static str,
}

const NATIVE_NAMES: Names =
    Names { address_key: "addr", listen_key: "listen", listen_option: "--listen" };
const HTTP_NAMES: Names =
    Names { address_key: "http", listen_key: "http_listen", listen_option: "--http-listen" };

/// The sockets of a server. The kernel refuses connections until they listen.
#[derive(Debug, Default)]
pub(crate) struct Bound {
    /// The `host:port` that was resolved.
    listen: String,
    sockets: Vec<(TcpSocket, Option<ReservedAddress>)>,
    addresses: Vec<SocketAddr>,
    /// Addresses of the same name that other programs use.
    taken: Vec<SocketAddr>,
}

impl Bound {
    /// Takes every address that `listen` has, so that no other program can.
    pub(crate) async fn take(listen: &str, exposure: Exposure) -> Result<Bound, ServeError> {
        let failed = |source| ServeError::Listen { address: listen.to_owned(), source };
        let mut resolved: Vec<SocketAddr> = Vec::new();
        for address in tokio::net::lookup_host(listen).await.map_err(failed)? {
            // A file of hosts may name one twice.
            if !resolved.contains(&address) {
                resolved.push(address);
            }
        }
        let is_exposed = resolved.iter().any(|it| !it.ip().is_loopback());
        if exposure == Exposure::LoopbackOnly && is_exposed {
            return Err(ServeError::Exposed { address: listen.to_owned() });
        }
        Ok(Bound { listen: listen.to_owned(), ..Bound::take_all(&resolved).map_err(failed)? })
    }

    /// Like [`take`](Self::take). A Unix socket is created only when it listens.
    pub(super) async fn take_for_peers(
        listen: &str,
        exposure: Exposure,
    ) -> Result<Bound, ServeError> {
        match socket_path(listen) {
            Some(_) => Ok(Bound { listen: listen.to_owned(), ..Bound::default() }),
            None => Bound::take(listen, exposure).await,
        }
    }

    /// Takes the addresses that can be taken. One is enough: a machine without IPv6 may still have
    /// an IPv6 address for `localhost`.
    fn take_all(addresses: &[SocketAddr]) -> io::Result<Bound> {
        let mut bound = Bound::default();
        let mut failure = io::Error::from(io::ErrorKind::AddrNotAvailable);
        for address in addresses {
            match bind(*address) {
                Ok((socket, reserved)) => {
                    bound.addresses.push(socket.local_addr()?);
                    bound.sockets.push((socket, reserved));
                }
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
                    bound.taken.push(*address);
                    failure = error;
                }
                // That a port is in use says more than that a machine has no IPv6.
                Err(error) if bound.taken.is_empty() => failure = error,
                Err(_) => {}
            }
        }
        if bound.sockets.is_empty() { Err(failure) } else { Ok(bound) }
    }

    /// Where the server is going to listen.
    pub(crate) fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// What may keep others from reaching a server that is dialed at `address`.
    pub(crate) fn warnings(&self, address: &str, exposure: Exposure) -> Vec<String> {
        self.warnings_naming(&NATIVE_NAMES, address, exposure)
    }

    /// The same for the HTTP address.
    pub(crate) fn http_warnings(&self, address: &str, exposure: Exposure) -> Vec<String> {
        self.warnings_naming(&HTTP_NAMES, address, exposure)
    }

    fn warnings_naming(&self, names: &Names, address: &str, exposure: Exposure) -> Vec<String> {
        let listen = &self.listen;
        let taken = self.taken.iter().map(|taken| {
            format!(
                "another program listens on {taken}, which {listen} also resolves to; connections \
                 to that name may reach that program instead of this server"
            )
        });
        let hidden = match exposure {
            Exposure::Insecure => hidden_name(names, &self.addresses, listen),
            Exposure::LoopbackOnly => None,
        };
        taken.chain(hidden).chain(unreachable_address(names, &self.addresses, address)).collect()
    }

    pub(super) fn listen_for_peers(self) -> Result<Vec<StreamListener>, ServeError> {
        match socket_path(&self.listen) {
            Some(path) => Ok(vec![StreamListener::unix(path)?]),
            None => Ok(self.listen()?.into_iter().map(StreamListener::Tcp).collect()),
        }
    }

    /// Lets connections come.
    pub(crate) fn listen(self) -> Result<Vec<TcpListener>, ServeError> {
        // From then on the kernel itself turns other servers away.
        let listeners = self.sockets.into_iter().map(|(socket, _reserved)| socket.listen(BACKLOG));
        let listeners: io::Result<_> = listeners.collect();
        listeners.map_err(|source| ServeError::Listen { address: self.listen, source })
    }
}

fn bind(address: SocketAddr) -> io::Result<(TcpSocket, Option<ReservedAddress>)> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    // What the last process left in the kernel does not keep this server from starting.
    socket.set_reuseaddr(true)?;
    let is_shared = SHARES_PORTS.try_with(|shares| *shares).unwrap_or(false);
    if is_shared {
        socket.set_reuseport(true)?;
    }
    socket.bind(address)?;
    let reserved = if is_shared { None } else { Some(platform::reserve(socket.local_addr()?)?) };
    Ok((socket, reserved))
}

/// Many machines have their own name at a loopback address in `/etc/hosts`. No other machine
/// reaches a server that listens there.
fn hidden_name(names: &Names, listens_on: &[SocketAddr], listen: &str) -> Option<String> {
    let first = listens_on.iter().find(|_| listens_on.iter().all(|it| it.ip().is_loopback()))?;
    let is_meant = listen.starts_with("localhost:") || ip_of(listen).is_some();
    (!is_meant).then(|| {
        format!(
            "{listen} resolves to {first}, which other machines cannot reach; listen on \
             0.0.0.0:{} with {} or \"{}\" in the configuration",
            first.port(),
            names.listen_option,
            names.listen_key
        )
    })
}

/// A server that listens for other machines must not send them to an address that means the machine
/// on which it is dialed.
fn unreachable_address(names: &Names, listens_on: &[SocketAddr], address: &str) -> Option<String> {
    let means_itself = ip_of(address).is_some_and(|ip| ip.is_loopback() || ip.is_unspecified());
    let is_exposed = listens_on.iter().any(|it| !it.ip().is_loopback());
    (means_itself && is_exposed).then(|| {
        format!(
            "this server advertises {address}, which clients and servers on other machines \
             resolve to their own machine; set \"{}\" to this server's host name and \"{}\" to \
             the address to listen on",
            names.address_key, names.listen_key
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses(texts: &[&str]) -> Vec<SocketAddr> {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    }

    #[tokio::test]
    async fn every_address_that_this_machine_has_is_taken() {
        // 192.0.2.1 is for documentation, so no machine has it.
        let bound = Bound::take_all(&addresses(&["192.0.2.1:0", "127.0.0.1:0", "127.0.0.2:0"]));
        let bound = bound.unwrap();
        let hosts: Vec<String> = bound.addresses().iter().map(|it| it.ip().to_string()).collect();
        assert_eq!(hosts, ["127.0.0.1", "127.0.0.2"]);
        assert_eq!(bound.warnings("h:1", Exposure::LoopbackOnly), [""; 0]);
        let addresses = bound.addresses().to_vec();
        let listeners = bound.listen().unwrap();
        for (address, listener) in addresses.iter().zip(listeners) {
            assert_eq!(listener.local_addr().unwrap(), *address);
        }
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_server_that_does_not_listen_yet_has_its_address_for_itself() {
        let first = Bound::take_all(&addresses(&["127.0.0.1:0"])).unwrap();
        let address = first.addresses().to_vec();
        let second = Bound::take_all(&address);
        assert_eq!(second.unwrap_err().kind(), io::ErrorKind::AddrInUse);
        drop(first);
        assert!(Bound::take_all(&address).is_ok());
    }

    #[tokio::test]
    async fn one_that_another_program_uses_is_named() {
        let other = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let taken = other.local_addr().unwrap();
        let free = "127.0.0.2:0".parse().unwrap();
        let bound = Bound::take_all(&[taken, free]).unwrap();
        let warnings = bound.warnings("h:1", Exposure::LoopbackOnly);
        assert!(matches!(&warnings[..], [it] if it.contains(&taken.to_string())), "{warnings:?}");
        let nowhere = "192.0.2.1:0".parse().unwrap();
        for all in [[taken, nowhere], [nowhere, taken]] {
            assert_eq!(Bound::take_all(&all).unwrap_err().kind(), io::ErrorKind::AddrInUse);
        }
    }

    #[test]
    fn a_name_that_only_its_own_machine_reaches_is_found() {
        let hidden = hidden_name(&NATIVE_NAMES, &addresses(&["127.0.1.1:1"]), "kv1:1").unwrap();
        assert!(
            hidden.contains("kv1:1 resolves to 127.0.1.1:1") && hidden.contains("0.0.0.0:1"),
            "{hidden}"
        );
        assert_eq!(
            hidden_name(&NATIVE_NAMES, &addresses(&["127.0.1.1:1", "10.0.0.1:1"]), "kv1:1"),
            None
        );
        for meant in ["127.0.0.1:1", "localhost:1"] {
            assert_eq!(hidden_name(&NATIVE_NAMES, &addresses(&["127.0.0.1:1"]), meant), None);
        }
    }

    #[test]
    fn others_are_not_to_be_sent_to_their_own_machine() {
        let (all, own) = (addresses(&["0.0.0.0:1"]), addresses(&["127.0.0.1:1"]));
        for address in ["127.0.0.1:1", "0.0.0.0:1", "[::]:1"] {
            assert!(unreachable_address(&NATIVE_NAMES, &all, address).is_some(), "{address}");
            assert_eq!(unreachable_address(&NATIVE_NAMES, &own, address), None);
        }
        assert_eq!(unreachable_address(&NATIVE_NAMES, &all, "kv1:1"), None);
        assert_eq!(unreachable_address(&NATIVE_NAMES, &all, "10.0.0.1:1"), None);
    }
}
