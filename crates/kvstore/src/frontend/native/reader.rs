//! The task of one client connection. It stops reading from a client that does not read its
//! responses or has too many requests in flight.

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use tokio::task::{spawn_local, yield_now};
use tokio::time::{Instant, timeout_at};

use super::connection::ClientConnection;
use super::sender::Sender;
use super::state::Native;
use crate::frontend::http::ConnectionSlot;
use crate::service::{Caller, ErrorKind, ServiceError};
use crate::store::FeatureLevel;
use crate::transport::buffered_socket::{BufferedSocket, Reading};
use crate::wire::details::PROBE_KEY;
use crate::wire::frame::{self, FRAME_BYTES_MAX, Frame, Kind, Message};
use crate::wire::request::Get;

/// How long one client's requests may occupy the thread before other tasks run.
const SLICE_MAX: Duration = Duration::from_millis(2);

/// How often the deferred responses of a connection are checked for their deadline.
const EXPIRY_INTERVAL: Duration = Duration::from_millis(100);

/// The clock is read again after this many bytes of requests.
const BYTES_PER_CLOCK_READ: usize = 4096;

/// A client that has finished its handshake.
#[derive(Debug)]
pub(crate) struct NewClient<Socket> {
    pub(crate) socket: Socket,
    /// What was read after the handshake.
    pub(crate) input: BytesMut,
    /// The feature level whose requests and responses its protocol version has.
    pub(crate) level: FeatureLevel,
    /// The holder of its verified certificate, if it has presented one.
    pub(crate) caller: Caller,
    /// Whether it may be served only while auth is enabled.
    pub(crate) needs_auth: bool,
    pub(crate) address: SocketAddr,
    pub(crate) slot: ConnectionSlot,
}

impl<Socket> NewClient<Socket> {
    pub(in crate::frontend) fn try_map<Other>(
        self,
        convert: impl FnOnce(Socket) -> io::Result<Other>,
    ) -> io::Result<NewClient<Other>> {
        let NewClient { socket, input, level, caller, needs_auth, address, slot } = self;
        Ok(NewClient { socket: convert(socket)?, input, level, caller, needs_auth, address, slot })
    }
}

impl Native {
    /// Serves a client until it disconnects or violates the protocol.
    pub(in crate::frontend) fn serve(self: &Rc<Self>, client: NewClient<BufferedSocket>) {
        let NewClient { socket, input, level, caller, needs_auth, address, slot } = client;
        let sender = Sender { handle: self.handle.for_client(Some(address)), caller };
        let native = Rc::clone(self);
        let client = ClientConnection::new(socket, level, sender, needs_auth);
        let key = self.clients.add(&client);
        spawn_local(async move {
            tokio::select! {
                // Whatever the error, the client is gone and cannot be told.
                _ = native.read_requests(&client, input, slot.refusal().map(|it| &**it)) => {}
                () = slot.evicted(), if slot.is_evictable() => {}
                () = native.handle.auth_ended(), if needs_auth => {}
            }
            client.socket.close();
            native.clients.remove(key);
            drop(slot);
        });
    }

    /// `refusal` is set if the client is beyond the limit on connections.
    async fn read_requests(
        &self,
        client: &Rc<ClientConnection>,
        mut input: BytesMut,
        refusal: Option<&str>,
    ) -> io::Result<()> {
        let (socket, mut next_expiry) = (&client.socket, Instant::now());
        while !socket.is_closed() && (input.is_empty() || client.is_admitted()) {
            if client.has_deferred() {
                self.serve_deferred(client, &mut next_expiry).await?;
                continue;
            }
            let has_more = self.take_frames(client, &mut input, refusal);
            self.submit();
            if has_more? {
                // Other tasks are waiting, and heartbeats may be among them.
                yield_now().await;
            } else if socket.ready(client.reading()).await? {
                frame::make_room(&mut input);
                if socket.try_read(&mut input)? == Some(0) {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Sends some deferred responses, or waits until the client may have room for them.
    async fn serve_deferred(
        &self,
        client: &Rc<ClientConnection>,
        next_expiry: &mut Instant,
    ) -> io::Result<()> {
        if Instant::now() >= *next_expiry {
            *next_expiry = Instant::now() + EXPIRY_INTERVAL;
            self.expire_deferred(client);
        } else if client.has_room() {
            self.send_deferred(client).await;
        } else if let Ok(ready) =
            timeout_at(*next_expiry, client.socket.ready(Reading::Paused)).await
        {
            ready?;
        }
        Ok(())
    }

    /// Takes the complete frames in `input`. Returns true if it stopped before the end of them,
    /// and can continue without waiting.
    fn take_frames(
        &self,
        client: &Rc<ClientConnection>,
        input: &mut BytesMut,
        refusal: Option<&str>,
    ) -> io::Result<bool> {
        if input.is_empty() {
            return Ok(false);
        }
        let begun = self.handle.now();
        let (mut now, mut unread_at_clock) = (begun, input.len());
        while client.reading() == Reading::Wanted {
            let frame = frame::decode(input, FRAME_BYTES_MAX).map_err(io::Error::other)?;
            let Some(frame) = frame else { return Ok(false) };
            if let Some(refusal) = refusal.filter(|_| !is_administrative(&frame)) {
                client.on_request();
                let error = ServiceError::not_applied(ErrorKind::Overloaded, refusal);
                self.clients.fail(client, frame.request_id, &error);
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            self.on_frame(client, &frame, now);
            if unread_at_clock - input.len() >= BYTES_PER_CLOCK_READ {
                (now, unread_at_clock) = (self.handle.now(), input.len());
                if now > begun + SLICE_MAX {
                    return Ok(true);
                }
            }
        }
        // Writing the errors of rejected requests may make room without any event on the socket.
        self.clients.flush();
        Ok(client.reading() == Reading::Wanted)
    }
}

/// Whether a request is served beyond the limit on connections. Long downloads are not, because the
/// reserve may evict their connection.
#[cold]
fn is_administrative(frame: &Frame) -> bool {
    match frame.kind {
        Kind::STATUS | Kind::DETAILS | Kind::FEATURES | Kind::CERTIFICATES | Kind::LOG => true,
        Kind::LOGIN | Kind::AUTH | Kind::ACTIVITY | Kind::USAGE | Kind::QUOTA => true,
        Kind::CHANGE | Kind::TRANSFER | Kind::DIAGNOSTICS => true,
        Kind::GET => Get::decode_body(&frame.body).is_ok_and(|get| get.key == PROBE_KEY),
        _ => false,
    }
}
