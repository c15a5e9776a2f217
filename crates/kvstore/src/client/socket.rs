//! The byte stream to a server: TCP or a Unix socket, with or without TLS.

use super::security::Security;
use crate::config::socket_path;
use crate::tcp;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// A connected stream. Written bytes may stay in a buffer until the stream is flushed.
#[derive(Debug)]
pub(super) enum Socket {
    Plain(TcpStream),
    #[cfg(feature = "tls")]
    Tls(Box<tokio_rustls::client::TlsStream<TcpStream>>),
}

// The released streams that own a socket have these traits, as `TcpStream` does. The TLS session
// lacks them only because of its trait objects.
impl std::panic::UnwindSafe for Socket {}
impl std::panic::RefUnwindSafe for Socket {}

impl Socket {
    /// Connects, and completes the TLS handshake if `security` has certificates. `limit` applies to
    /// each of these steps, but not to the lookup.
    #[cfg_attr(not(feature = "tls"), expect(unused_variables))]
    pub(super) async fn open(
        address: &str,
        security: &Security,
        limit: Duration,
    ) -> io::Result<Socket> {
        let stream = connect(address, limit).await?;
        #[cfg(feature = "tls")]
        if let Some(connector) = &security.tls {
            let name = crate::tls::server_name(address)
                .ok_or_else(|| io::Error::other("the host is not a valid name for TLS"))?;
            let connector = tokio_rustls::TlsConnector::from(connector.current());
            // The state of a handshake is large, and would enlarge the future of every call.
            let handshake = Box::pin(tokio::time::timeout(limit, connector.connect(name, stream)));
            return Ok(Socket::Tls(Box::new(handshake.await??)));
        }
        Ok(Socket::Plain(stream))
    }

    pub(super) fn is_tls(&self) -> bool {
        !matches!(self, Socket::Plain(_))
    }

    /// Whether the bytes are encrypted, or stay on this machine.
    pub(super) fn is_private(&self, address: &str) -> bool {
        let is_local = |stream: &TcpStream| {
            let (local, remote) = (stream.local_addr().ok()?, stream.peer_addr().ok()?);
            Some(remote.ip().to_canonical().is_loopback() || remote.ip() == local.ip())
        };
        match self {
            Socket::Plain(stream) => {
                socket_path(address).is_some() || is_local(stream) == Some(true)
            }
            #[cfg(feature = "tls")]
            Socket::Tls(_) => true,
        }
    }
}

async fn connect(address: &str, limit: Duration) -> io::Result<TcpStream> {
    // A connection is only read, written and shut down, so one type serves both kinds of sockets.
    #[cfg(unix)]
    if let Some(path) = socket_path(address) {
        let socket = tokio::net::UnixStream::connect(path).await?.into_std()?;
        return TcpStream::from_std(std::os::fd::OwnedFd::from(socket).into());
    }
    Box::pin(tcp::connect(None, address, limit)).await
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Socket::Plain(stream) => Pin::new(stream).poll_read(context, buffer),
            #[cfg(feature = "tls")]
            Socket::Tls(stream) => match Pin::new(stream).poll_read(context, buffer) {
                // Frames have a length, so a truncation is noticed without TLS's closing alert.
                Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {
                    Poll::Ready(Ok(()))
                }
                other => other,
            },
        }
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Socket::Plain(stream) => Pin::new(stream).poll_write(context, bytes),
            #[cfg(feature = "tls")]
            Socket::Tls(stream) => Pin::new(stream).poll_write(context, bytes),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Socket::Plain(stream) => Pin::new(stream).poll_flush(context),
            #[cfg(feature = "tls")]
            Socket::Tls(stream) => Pin::new(stream).poll_flush(context),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Socket::Plain(stream) => Pin::new(stream).poll_shutdown(context),
            #[cfg(feature = "tls")]
            Socket::Tls(stream) => Pin::new(stream).poll_shutdown(context),
        }
    }
}
