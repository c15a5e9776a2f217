//! A listener on a TCP port or on a Unix socket.

use std::fs;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileTypeExt;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};

use crate::server::error::ServeError;

/// The address that stands for the other side of a Unix socket.
pub(in crate::server) const UNIX_REMOTE: SocketAddr =
    SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// An established connection is only read, written and shut down. Those system calls are the same
/// for every stream socket, so one type serves both kinds.
pub(super) fn as_tcp_stream(socket: UnixStream) -> io::Result<TcpStream> {
    TcpStream::from_std(OwnedFd::from(socket.into_std()?).into())
}

/// Enables TCP keepalive.
pub(super) fn probe_when_idle(socket: &TcpStream) -> io::Result<()> {
    use rustix::net::sockopt;
    sockopt::set_socket_keepalive(socket, true)?;
    sockopt::set_tcp_keepidle(socket, KEEPALIVE_AFTER)?;
    sockopt::set_tcp_keepintvl(socket, KEEPALIVE_AFTER / 2)?;
    Ok(sockopt::set_tcp_keepcnt(socket, 3)?)
}

/// Silence after which the kernel asks.
const KEEPALIVE_AFTER: Duration = Duration::from_secs(10);

/// Accepts both kinds of connections as a [`TcpStream`].
#[derive(Debug)]
pub enum StreamListener {
    /// A TCP port.
    Tcp(TcpListener),
    /// Dropping it removes the file at the path.
    Unix(UnixListener, String),
}

impl StreamListener {
    /// Replaces a socket that a killed server has left, but no other file.
    ///
    /// # Errors
    /// The path is in use, or cannot be created.
    pub fn unix(path: &str) -> Result<StreamListener, ServeError> {
        let failed = |source| ServeError::Listen { address: path.to_owned(), source };
        let is_abandoned = fs::symlink_metadata(path).is_ok_and(|it| it.file_type().is_socket())
            && std::os::unix::net::UnixStream::connect(path)
                .is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused);
        if is_abandoned {
            fs::remove_file(path).map_err(failed)?;
        }
        Ok(StreamListener::Unix(UnixListener::bind(path).map_err(failed)?, path.to_owned()))
    }

    /// Whether it is bound to a loopback address, which a web page can reach.
    pub(super) fn is_loopback(&self) -> bool {
        let StreamListener::Tcp(listener) = self else { return false };
        listener.local_addr().map_or(true, |address| address.ip().is_loopback())
    }

    /// Returns a connection and its source, or `None` if the client has already closed it.
    ///
    /// # Errors
    /// The process lacks a resource, such as a file descriptor.
    pub async fn accept(&self) -> io::Result<Option<(TcpStream, SocketAddr)>> {
        match self {
            StreamListener::Tcp(listener) => {
                let (socket, remote) = listener.accept().await?;
                // A timeout for unacknowledged data would also disconnect a paused client.
                let set_up = socket.set_nodelay(true).and_then(|()| probe_when_idle(&socket));
                Ok(set_up.ok().map(|()| (socket, remote)))
            }
            StreamListener::Unix(listener, _) => {
                Ok(Some((as_tcp_stream(listener.accept().await?.0)?, UNIX_REMOTE)))
            }
        }
    }
}

impl Drop for StreamListener {
    fn drop(&mut self) {
        if let StreamListener::Unix(_, path) = self {
            // The next start replaces a file that cannot be removed now.
            let _ = fs::remove_file(path);
        }
    }
}
