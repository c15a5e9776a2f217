//! A socket, and the bytes that wait to be written to it. The event loop and the tasks append
//! frames; at the end of a turn everything leaves in one system call, without waking a task. Only
//! what the socket does not take at once is left to the connection's own task. With TLS the queue
//! holds plaintext, which is encrypted as the socket takes it.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::task::{Context, Poll, Waker};

use bytes::{Buf, BytesMut};
use tokio::net::TcpStream;
use tokio::sync::Notify;

use super::tls_session::{TlsSession, note_emptied};
use crate::wire::frame::{self, Frame, FrameError, HANDSHAKE_FRAME_BYTES_MAX};

/// A buffer that grew beyond this is given back once it is empty.
const KEPT_BYTES_MAX: usize = 1 << 20;

/// A socket and what waits to be written to it.
#[derive(Debug)]
pub(crate) struct BufferedSocket {
    socket: TcpStream,
    tls: Option<RefCell<Box<TlsSession>>>,
    queued: RefCell<BytesMut>,
    /// Rings for the connection's task: something was left over, or the connection is to end.
    changed: WakeSignal,
    /// The socket did not take all that was queued, and the connection's task waits for that.
    partial_write: Cell<bool>,
    /// Wakes those who wait for the queue to shrink.
    shrunk: Notify,
    closed: Cell<bool>,
}

impl BufferedSocket {
    pub(crate) fn new(socket: TcpStream) -> Self {
        Self::with_tls(socket, None)
    }

    /// A socket whose TLS handshake, if it had one, is complete.
    pub(crate) fn with_tls(socket: TcpStream, tls: Option<Box<TlsSession>>) -> Self {
        let queued = RefCell::new(BytesMut::new());
        Self {
            socket,
            tls: tls.map(RefCell::new),
            queued,
            changed: WakeSignal::default(),
            partial_write: Cell::new(false),
            shrunk: Notify::new(),
            closed: Cell::new(false),
        }
    }

    /// Lets `fill` append frames.
    pub(crate) fn append<T>(&self, fill: impl FnOnce(&mut BytesMut) -> T) -> T {
        fill(&mut self.queued.borrow_mut())
    }

    pub(crate) fn queued_bytes(&self) -> usize {
        self.queued.borrow().len()
    }

    /// Writes what the socket takes now.
    pub(crate) fn flush(&self) {
        let mut queued = self.queued.borrow_mut();
        if queued.is_empty() {
            return;
        }
        while !queued.is_empty() && !self.closed.get() {
            let written = match &self.tls {
                None => self.socket.try_write(&queued),
                Some(tls) => tls.borrow_mut().write_queue(&self.socket, &queued),
            };
            match written {
                Ok(written) => {
                    queued.advance(written);
                    self.shrunk.notify_waiters();
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.partial_write.set(true);
                    self.changed.notify();
                    return;
                }
                Err(_) => self.close(),
            }
        }
        if self.partial_write.take() {
            // Whichever task wrote the rest, the connection's own may read again.
            self.changed.notify();
        }
        queued.clear();
        if queued.capacity() > KEPT_BYTES_MAX {
            *queued = BytesMut::new();
        }
    }

    /// Ends the connection: its task notices and stops.
    pub(crate) fn close(&self) {
        if !self.closed.replace(true) {
            self.end_tls();
        }
        self.changed.notify();
        self.shrunk.notify_waiters();
    }

    /// Tells the other side that nothing more comes. It can still answer.
    pub(crate) fn end_writing(&self) -> io::Result<()> {
        self.end_tls();
        Ok(rustix::net::shutdown(&self.socket, rustix::net::Shutdown::Write)?)
    }

    #[cfg(feature = "server")]
    pub(crate) fn remote_address(&self) -> io::Result<std::net::SocketAddr> {
        self.socket.peer_addr()
    }

    /// The socket itself, to set its options.
    #[cfg(feature = "server")]
    pub(crate) fn stream(&self) -> &TcpStream {
        &self.socket
    }

    fn end_tls(&self) {
        if let Some(tls) = &self.tls {
            tls.borrow_mut().end_writing(&self.socket);
        }
    }

    /// Returns the socket, after a last attempt to write what is queued.
    pub(crate) fn into_socket(self) -> TcpStream {
        self.flush();
        self.end_tls();
        self.socket
    }

    /// The certificates of the other side, or `None` for a plaintext connection.
    #[cfg(feature = "server")]
    pub(crate) fn tls_chain(&self) -> Option<Vec<rustls::pki_types::CertificateDer<'static>>> {
        Some(self.tls.as_ref()?.borrow().chain().to_vec())
    }

    /// Gives up a connection to which nothing was written, so that another protocol can use it.
    #[cfg(feature = "server")]
    pub(crate) fn into_parts(self) -> (TcpStream, Option<Box<TlsSession>>) {
        (self.socket, self.tls.map(RefCell::into_inner))
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.closed.get()
    }

    /// Waits until there is something to read (if `wanted`) or the socket takes what is queued;
    /// writes meanwhile. Returns whether there may be something to read. Only one task may wait.
    pub(crate) async fn ready(&self, wanted: Reading) -> io::Result<bool> {
        poll_fn(|context| self.poll_ready(wanted, context)).await
    }

    fn poll_ready(&self, wanted: Reading, context: &mut Context<'_>) -> Poll<io::Result<bool>> {
        let mut has_ended = false;
        if let Some(tls) = &self.tls {
            let mut tls = tls.borrow_mut();
            tls.poll_accepted(context)?;
            has_ended = tls.has_ended();
        }
        if self.changed.poll(context).is_ready() {
            return Poll::Ready(Ok(false));
        }
        if self.queued_bytes() > 0
            && let Poll::Ready(ready) = self.socket.poll_write_ready(context)
        {
            self.flush();
            return Poll::Ready(ready.map(|()| false));
        }
        match wanted {
            Reading::Wanted if has_ended => Poll::Ready(Ok(true)),
            Reading::Wanted => self.socket.poll_read_ready(context).map_ok(|()| true),
            Reading::Paused => Poll::Pending,
        }
    }

    /// Reads what is there. `None` when there is nothing now; `Some(0)` at the end.
    pub(crate) fn try_read(&self, input: &mut BytesMut) -> io::Result<Option<usize>> {
        if let Some(tls) = &self.tls {
            return tls.borrow_mut().read(&self.socket, input);
        }
        let room = input.capacity() - input.len();
        match self.socket.try_read_buf(input) {
            Ok(read) => {
                if read < room {
                    note_emptied(&self.socket);
                }
                Ok(Some(read))
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Reads up to the end of the first frame; what came behind it stays in `input`. Bytes that are
    /// no frame are told apart from a connection that ended.
    pub(crate) async fn first_frame(
        &self,
        input: &mut BytesMut,
    ) -> io::Result<Result<Frame, FrameError>> {
        self.next_frame(input, HANDSHAKE_FRAME_BYTES_MAX).await
    }

    /// The same for a frame with another limit.
    pub(crate) async fn next_frame(
        &self,
        input: &mut BytesMut,
        bytes_max: u32,
    ) -> io::Result<Result<Frame, FrameError>> {
        loop {
            match frame::decode(input, bytes_max) {
                Err(error) => return Ok(Err(error)),
                Ok(Some(frame)) => return Ok(Ok(frame)),
                Ok(None) => input.reserve(bytes_max as usize),
            }
            if self.ready(Reading::Wanted).await? && self.try_read(input)? == Some(0) {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }

    /// Waits until some of the queue was written, or the connection ends.
    pub(crate) async fn wait_for_write(&self) {
        self.shrunk.notified().await;
    }

    /// Wakes the connection's task to look at its state again.
    pub(crate) fn wake_reader(&self) {
        self.changed.notify();
    }
}

/// A socket on its way to another thread.
#[derive(Debug)]
pub(crate) struct DetachedSocket {
    socket: std::net::TcpStream,
    tls: Option<Box<TlsSession>>,
    queued: BytesMut,
}

impl BufferedSocket {
    /// Removes the socket from the runtime of this thread.
    pub(crate) fn detach(self) -> io::Result<DetachedSocket> {
        let (tls, queued) = (self.tls.map(RefCell::into_inner), self.queued.into_inner());
        Ok(DetachedSocket { socket: self.socket.into_std()?, tls, queued })
    }
}

impl DetachedSocket {
    /// Registers the socket with the runtime of this thread.
    pub(crate) fn attach(self) -> io::Result<BufferedSocket> {
        let socket = BufferedSocket::with_tls(TcpStream::from_std(self.socket)?, self.tls);
        socket.queued.replace(self.queued);
        Ok(socket)
    }
}

/// Whether more input is wanted from a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reading {
    Wanted,
    /// Its answers pile up: it must first take some.
    Paused,
}

/// Wakes a task of the same thread, or keeps it from falling asleep. One that rings often before it
/// is heard rings once.
#[derive(Debug, Default)]
struct WakeSignal {
    is_notified: Cell<bool>,
    waker: RefCell<Option<Waker>>,
}

impl WakeSignal {
    fn notify(&self) {
        self.is_notified.set(true);
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    fn poll(&self, context: &Context<'_>) -> Poll<()> {
        if self.is_notified.take() {
            return Poll::Ready(());
        }
        let mut waker = self.waker.borrow_mut();
        if !waker.as_ref().is_some_and(|waker| waker.will_wake(context.waker())) {
            *waker = Some(context.waker().clone());
        }
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::AsyncReadExt;
    use tokio::net::TcpListener;
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn a_paused_connection_hears_that_somebody_else_has_written_what_was_left() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (client, server) = tokio::join!(TcpStream::connect(address), listener.accept());
        let (mut client, socket) = (client.unwrap(), BufferedSocket::new(server.unwrap().0));
        let mut appended = 0;
        while socket.queued_bytes() == 0 {
            assert!(appended < 256 << 20, "the socket never queues any bytes");
            socket.append(|out| out.extend_from_slice(&[7; 1024]));
            appended += 1024;
            socket.flush();
        }
        let has_news =
            async || timeout(Duration::ZERO, socket.ready(Reading::Paused)).await.is_ok();
        assert!(has_news().await, "something is left over");
        assert!(!has_news().await, "the socket is full");

        let mut taken = vec![0; appended - socket.queued_bytes()];
        client.read_exact(&mut taken).await.unwrap();
        socket.socket.writable().await.unwrap();
        socket.flush();
        assert_eq!(socket.queued_bytes(), 0);
        assert!(has_news().await, "nobody else will wake it");
    }
}
