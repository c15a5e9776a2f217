//! A socket that collects writes, so that one system call carries many responses.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

use crate::body::SLOW_CLIENT_TIMEOUT;
use crate::rpc::Reservation;

/// The most bytes that are collected for one write.
const OUTPUT_BYTES_MAX: usize = 128 << 10;

thread_local! {
    /// An empty buffer for the next socket that has output. Idle connections keep none.
    static SPARE_OUTPUT: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// The HTTP libraries flush after every large frame. This socket ignores their flushes, and writes
/// when its buffer is full or [`drive`](Self::drive) finds that they have nothing more to do.
pub(super) struct Socket<T>(Rc<RefCell<State<T>>>);

struct State<T> {
    stream: T,
    /// Bytes that were read to detect the protocol.
    unread: Bytes,
    last_read: Instant,
    output: Vec<u8>,
    /// How much of `output` has been written.
    written: usize,
    /// Runs while the client does not read.
    stall: Option<Pin<Box<Sleep>>>,
    /// Counts the output of a paused client. Without it, such a client is disconnected.
    paused: Option<Reservation>,
    /// Whether the connection continues after the HTTP library has shut it down.
    ignores_shutdown: bool,
}

impl<T: AsyncWrite + Unpin> Socket<T> {
    pub(super) fn new(stream: T, unread: &[u8]) -> Socket<T> {
        let unread = Bytes::copy_from_slice(unread);
        let state = State {
            stream,
            unread,
            last_read: Instant::now(),
            output: Vec::new(),
            written: 0,
            stall: None,
            paused: None,
            ignores_shutdown: false,
        };
        Socket(Rc::new(RefCell::new(state)))
    }

    /// Returns another reference to this socket, for the HTTP library.
    pub(super) fn share(&self) -> Socket<T> {
        Socket(Rc::clone(&self.0))
    }

    /// Keeps waiting for a client that does not read, while the budget of `memory` is mostly free.
    pub(super) fn allow_pauses(&self, memory: Reservation) {
        self.0.borrow_mut().paused = Some(memory);
    }

    /// Disconnects a client that does not read, which is the default.
    pub(super) fn forbid_pauses(&self) {
        self.0.borrow_mut().paused = None;
    }

    /// Keeps the connection open when hyper is done, for an upgrade or to amend its last response.
    pub(super) fn ignore_shutdown(&self) {
        self.0.borrow_mut().ignores_shutdown = true;
    }

    /// Ends a connection that ignores shutdowns, once its output has been written.
    pub(super) async fn close(&self) {
        self.0.borrow_mut().ignores_shutdown = false;
        let _ = self.share().shutdown().await;
    }

    /// Returns when the client last sent anything.
    pub(super) fn last_read(&self) -> Instant {
        self.0.borrow().last_read
    }

    /// Adds a few bytes to the output, even if it is full.
    pub(super) fn append(&self, bytes: &[u8]) {
        self.0.borrow_mut().append(bytes);
    }

    /// Removes the output from the last occurrence of `start` on, unless that has been written.
    pub(super) fn retract_from(&self, start: &[u8]) -> Option<Vec<u8>> {
        let State { output, written, .. } = &mut *self.0.borrow_mut();
        let at = output.get(*written..)?.windows(start.len()).rposition(|it| it == start)?;
        Some(output.split_off(*written + at))
    }

    /// Runs the protocol of the connection, and writes its output whenever it waits and at its end.
    pub(super) async fn drive(&self, protocol: impl Future) {
        let mut protocol = pin!(protocol);
        let mut has_ended = false;
        poll_fn(|context| {
            has_ended = has_ended || protocol.as_mut().poll(context).is_ready();
            match self.0.borrow_mut().poll_output(context) {
                Poll::Ready(result) if has_ended || result.is_err() => Poll::Ready(()),
                _ => Poll::Pending,
            }
        })
        .await;
    }
}

impl<T: AsyncWrite + Unpin> State<T> {
    fn append(&mut self, bytes: &[u8]) {
        if self.output.capacity() == 0 {
            self.output = SPARE_OUTPUT.take();
        }
        self.output.extend_from_slice(bytes);
    }

    /// Writes all collected output.
    fn poll_output(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while let Some(rest) = self.output.get(self.written..).filter(|rest| !rest.is_empty()) {
            match Pin::new(&mut self.stream).poll_write(context, rest)? {
                Poll::Ready(0) => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                Poll::Ready(written) => (self.written, self.stall) = (self.written + written, None),
                Poll::Pending => {
                    let stall =
                        self.stall.get_or_insert_with(|| Box::pin(sleep(SLOW_CLIENT_TIMEOUT)));
                    ready!(stall.as_mut().poll(context));
                    let memory = self.paused.as_mut().filter(|it| it.budget().is_mostly_free());
                    if memory.is_none_or(|it| it.resize(self.output.capacity()).is_err()) {
                        return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
                    }
                    self.stall = None;
                }
            }
        }
        if std::mem::take(&mut self.written) > 0 {
            if let Some(memory) = &mut self.paused {
                let _ = memory.resize(0);
            }
            self.output.clear();
            SPARE_OUTPUT.set(std::mem::take(&mut self.output));
        }
        Pin::new(&mut self.stream).poll_flush(context)
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Socket<T> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let state = &mut *self.0.borrow_mut();
        if state.unread.has_remaining() {
            buffer.put_slice(&state.unread.split_to(state.unread.len().min(buffer.remaining())));
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut state.stream)
            .poll_read(context, buffer)
            .map_ok(|()| state.last_read = Instant::now())
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Socket<T> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        let state = &mut *self.0.borrow_mut();
        if state.output.len() >= OUTPUT_BYTES_MAX {
            ready!(state.poll_output(context))?;
        }
        let accepted = data.get(..OUTPUT_BYTES_MAX - state.output.len()).unwrap_or(data);
        state.append(accepted);
        Poll::Ready(Ok(accepted.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let state = &mut *self.0.borrow_mut();
        if state.ignores_shutdown {
            return Poll::Ready(Ok(()));
        }
        ready!(state.poll_output(context))?;
        Pin::new(&mut state.stream).poll_shutdown(context)
    }
}
