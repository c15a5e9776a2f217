//! The records of an established TLS connection, over a non-blocking socket. It drives rustls
//! directly, so that a read or a write is one system call, as it is in plaintext.

use std::cell::RefCell;
use std::io::{self, BufRead, IoSlice, Read, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Waker};

use bytes::BytesMut;
use rustls::Connection;
use tokio::io::Interest;
use tokio::net::TcpStream;

/// The most plaintext that is encrypted ahead of the socket.
const WRITE_BYTES_MAX: usize = 256 << 10;
/// The most bytes of one read.
const READ_BYTES_MAX: usize = 64 << 10;

thread_local! {
    /// rustls reads 4 KiB at a time, so the socket is read into this buffer instead.
    static RECORDS: RefCell<Vec<u8>> = RefCell::new(vec![0; READ_BYTES_MAX]);
}

/// A socket as the reader and writer that rustls expects. It never blocks.
pub(crate) struct NonBlocking<'a>(pub(crate) &'a TcpStream);

impl Read for NonBlocking<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.try_read(buffer)
    }
}

impl Write for NonBlocking<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        match slices {
            [only] => self.0.try_write(only),
            _ => self.0.try_write_vectored(slices),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Lets another thread end a connection whose certificate is no longer accepted.
#[derive(Debug, Default)]
pub(crate) struct Revocation {
    is_revoked: AtomicBool,
    task: Mutex<Option<Waker>>,
}

impl Revocation {
    pub(crate) fn revoke(&self) {
        self.is_revoked.store(true, Ordering::SeqCst);
        if let Some(task) = self.task.lock().unwrap_or_else(PoisonError::into_inner).take() {
            task.wake();
        }
    }
}

/// A TLS connection after its handshake. Every read passes on all the plaintext that it can, so the
/// socket's readiness tells whether there is more.
#[derive(Debug)]
pub(crate) struct TlsSession {
    connection: Connection,
    /// The length of the prefix of the caller's queue that is encrypted and not yet written.
    encrypted_bytes: usize,
    /// The other side has sent `close_notify`.
    has_ended: bool,
    revocation: Arc<Revocation>,
    /// A copy of the waker in `revocation`, which saves taking its lock.
    task: Option<Waker>,
}

impl TlsSession {
    /// Appends the plaintext that arrived with the end of the handshake to `input`.
    pub(crate) fn new(
        mut connection: Connection,
        revocation: Arc<Revocation>,
        input: &mut BytesMut,
    ) -> Box<TlsSession> {
        connection.set_buffer_limit(None);
        let (encrypted_bytes, has_ended, task) = (0, false, None);
        let mut session = TlsSession { connection, encrypted_bytes, has_ended, revocation, task };
        session.take_plaintext(input);
        Box::new(session)
    }

    /// The certificates that the other side has presented.
    #[cfg(feature = "server")]
    pub(crate) fn chain(&self) -> &[rustls::pki_types::CertificateDer<'static>] {
        self.connection.peer_certificates().unwrap_or_default()
    }

    /// Whether the next read reports the end, whatever the state of the socket.
    pub(crate) fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Fails if the certificate of the other side is no longer accepted, and wakes the task when
    /// that happens.
    pub(crate) fn poll_accepted(&mut self, context: &Context<'_>) -> io::Result<()> {
        if !self.task.as_ref().is_some_and(|task| task.will_wake(context.waker())) {
            self.task = Some(context.waker().clone());
            let mut shared = self.revocation.task.lock().unwrap_or_else(PoisonError::into_inner);
            shared.clone_from(&self.task);
        }
        self.check_accepted()
    }

    fn check_accepted(&self) -> io::Result<()> {
        match self.revocation.is_revoked.load(Ordering::SeqCst) {
            true => Err(io::ErrorKind::PermissionDenied.into()),
            false => Ok(()),
        }
    }

    /// Reads the socket once, and appends the plaintext to `input`. Returns its length: `None` if
    /// there is none now, and `Some(0)` at the end. An end without `close_notify` is not an error,
    /// because the protocols delimit their own messages.
    pub(crate) fn read(
        &mut self,
        socket: &TcpStream,
        input: &mut BytesMut,
    ) -> io::Result<Option<usize>> {
        if self.has_ended {
            return Ok(Some(0));
        }
        RECORDS.with_borrow_mut(|buffer| {
            let read = match socket.try_read(buffer) {
                Ok(0) => return Ok(Some(0)),
                Ok(read) => read,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(None),
                Err(error) => return Err(error),
            };
            if read < buffer.len() {
                note_emptied(socket);
            }
            let (mut records, before) = (buffer.get(..read).unwrap_or_default(), input.len());
            while !records.is_empty() && !self.has_ended {
                self.connection.read_tls(&mut records)?;
                self.connection.process_new_packets().map_err(tls_error)?;
                self.take_plaintext(input);
            }
            Ok(Some(input.len() - before).filter(|bytes| *bytes > 0 || self.has_ended))
        })
    }

    fn take_plaintext(&mut self, input: &mut BytesMut) {
        let mut reader = self.connection.reader();
        while let Ok(plaintext) = reader.fill_buf() {
            let bytes = plaintext.len();
            if bytes == 0 {
                self.has_ended = true;
                return;
            }
            input.extend_from_slice(plaintext);
            reader.consume(bytes);
        }
    }

    /// Writes the socket once, and returns how many bytes the caller may remove from the front of
    /// `queue`. The caller must pass the rest again. The last byte stays in the queue until its
    /// record is written, so an empty queue means that nothing is left to write.
    pub(crate) fn write_queue(&mut self, socket: &TcpStream, queue: &[u8]) -> io::Result<usize> {
        if self.encrypted_bytes == 0 {
            self.encrypted_bytes = self.encrypt(queue)?;
        }
        let written = self.connection.write_tls(&mut NonBlocking(socket))?;
        let done = match self.connection.wants_write() {
            true => written.min(self.encrypted_bytes.saturating_sub(1)),
            false => self.encrypted_bytes,
        };
        self.encrypted_bytes -= done;
        Ok(done)
    }

    /// Encrypts a prefix of `plaintext`, and returns its length.
    pub(crate) fn encrypt(&mut self, plaintext: &[u8]) -> io::Result<usize> {
        self.check_accepted()?;
        self.connection.writer().write(plaintext.get(..WRITE_BYTES_MAX).unwrap_or(plaintext))
    }

    /// Writes all records that are encrypted, or fails with `WouldBlock`.
    pub(crate) fn write_records(&mut self, socket: &TcpStream) -> io::Result<()> {
        while self.connection.wants_write() {
            self.connection.write_tls(&mut NonBlocking(socket))?;
        }
        Ok(())
    }

    /// Sends `close_notify`, if the socket has room for it.
    pub(crate) fn end_writing(&mut self, socket: &TcpStream) {
        self.connection.send_close_notify();
        // The other side also notices that the socket closes.
        let _ = self.write_records(socket);
    }
}

/// Wraps an error of rustls so that [`explain`](crate::tls::explain) finds it.
pub(crate) fn tls_error(error: rustls::Error) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

/// Records that a read did not fill its buffer, so the socket is empty. That saves the system call
/// that would find out; data that arrives later is reported again.
pub(super) fn note_emptied(socket: &TcpStream) {
    let nothing = || io::Result::<()>::Err(io::ErrorKind::WouldBlock.into());
    // It returns what it was given.
    let _ = socket.try_io(Interest::READABLE, nothing);
}
