//! The byte stream of a connection to the HTTP address, in plaintext or over TLS.

use std::fmt;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::tls::is_tls_record;
use crate::transport::tls_session::TlsSession;

/// How the bytes of a connection are carried.
pub(crate) enum Layer {
    /// The function is called if the first bytes begin a TLS handshake.
    Plaintext(Option<Box<dyn FnOnce() + Send>>),
    /// The buffer has the plaintext that was decrypted and not yet read.
    Tls(Box<TlsSession>, BytesMut),
}

impl fmt::Debug for Layer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Layer::Plaintext(_) => "Plaintext",
            Layer::Tls(..) => "Tls",
        })
    }
}

/// A stream on its way to a worker.
#[derive(Debug)]
pub struct DetachedHttpStream {
    pub(crate) socket: std::net::TcpStream,
    pub(crate) layer: Layer,
}

impl DetachedHttpStream {
    /// Whether the connection uses TLS.
    #[must_use]
    pub fn is_tls(&self) -> bool {
        matches!(self.layer, Layer::Tls(..))
    }

    /// Registers the socket with the runtime of this thread.
    ///
    /// # Errors
    /// The runtime cannot take another socket.
    pub fn attach(self) -> io::Result<HttpStream> {
        Ok(HttpStream { socket: TcpStream::from_std(self.socket)?, layer: self.layer })
    }
}

/// A connection to the HTTP address. Reads and writes fail once the client's certificate is no
/// longer accepted.
#[derive(Debug)]
pub struct HttpStream {
    socket: TcpStream,
    layer: Layer,
}

impl AsyncRead for HttpStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let HttpStream { socket, layer } = self.get_mut();
        let (session, unread) = match layer {
            Layer::Tls(session, unread) => (session, unread),
            Layer::Plaintext(on_tls) => {
                ready!(Pin::new(socket).poll_read(context, buffer))?;
                if let Some(on_tls) = on_tls.take().filter(|_| is_tls_record(buffer.filled())) {
                    on_tls();
                }
                return Poll::Ready(Ok(()));
            }
        };
        session.poll_accepted(context)?;
        while unread.is_empty() && !session.has_ended() {
            ready!(socket.poll_read_ready(context))?;
            if session.read(socket, unread)? == Some(0) {
                break;
            }
        }
        let bytes = unread.len().min(buffer.remaining());
        buffer.put_slice(unread.get(..bytes).unwrap_or_default());
        unread.advance(bytes);
        if unread.is_empty() {
            // Most connections are idle, and should not keep a buffer.
            *unread = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for HttpStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.as_mut().poll_flush(context))?;
        let HttpStream { socket, layer } = self.get_mut();
        match layer {
            Layer::Plaintext(_) => Pin::new(socket).poll_write(context, data),
            Layer::Tls(session, _) => Poll::Ready(session.encrypt(data)),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let HttpStream { socket, layer: Layer::Tls(session, _) } = self.get_mut() else {
            return Poll::Ready(Ok(()));
        };
        session.poll_accepted(context)?;
        loop {
            match session.write_records(socket) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    ready!(socket.poll_write_ready(context))?;
                }
                result => return Poll::Ready(result),
            }
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let HttpStream { socket, layer: Layer::Tls(session, _) } = &mut *self {
            session.end_writing(socket);
        }
        ready!(self.as_mut().poll_flush(context))?;
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}
