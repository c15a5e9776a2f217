//! A listening socket whose address is free as soon as it is dropped.
//!
//! Closing a socket is not enough in a test program. A child process that another test is starting
//! has a copy of every file descriptor until its `exec`, and the socket listens until the last copy
//! is closed. `shutdown` acts on the socket itself, and so on all copies.

use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use rustix::net::{Shutdown, shutdown};

/// Use this instead of a [`TcpListener`] wherever a test relies on the port being closed later.
#[derive(Debug)]
pub struct Listener {
    socket: Arc<TcpListener>,
    accepting: Option<JoinHandle<()>>,
}

impl Listener {
    /// Listens at an address, and accepts no connection.
    ///
    /// # Errors
    /// The address is in use, or does not belong to this machine.
    pub fn bind(address: impl ToSocketAddrs) -> io::Result<Listener> {
        Ok(Listener { socket: Arc::new(TcpListener::bind(address)?), accepting: None })
    }

    /// Listens at an address, and passes one connection after another to `serve`, on a thread of
    /// its own. Dropping the listener waits for `serve` to return.
    ///
    /// # Errors
    /// The address is in use, or does not belong to this machine.
    pub fn serve(
        address: impl ToSocketAddrs,
        serve: impl FnMut(TcpStream) + Send + 'static,
    ) -> io::Result<Listener> {
        let mut listener = Listener::bind(address)?;
        let socket = Arc::clone(&listener.socket);
        let accept = move || socket.incoming().map_while(Result::ok).for_each(serve);
        listener.accepting = Some(thread::spawn(accept));
        Ok(listener)
    }

    /// The address at which it listens.
    pub fn address(&self) -> SocketAddr {
        self.socket.local_addr().expect("a listener has an address")
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        // This also makes a blocked `accept` fail, which ends the thread.
        if shutdown(&self.socket, Shutdown::Both).is_ok() {
            let _ = self.accepting.take().map(JoinHandle::join);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::free_addresses;

    #[test]
    fn the_address_is_free_although_a_copy_of_the_socket_is_open() {
        let address = free_addresses(1)[0];
        let mut inherited = Vec::new();
        for listen in [Listener::bind, |address| Listener::serve(address, drop)].repeat(2) {
            let listener = listen(address).unwrap();
            TcpStream::connect(address).unwrap();
            inherited.push(listener.socket.try_clone().unwrap());
            drop(listener);
            let refused = TcpStream::connect(address).unwrap_err();
            assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
        }
    }
}
