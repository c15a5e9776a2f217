//! The client connections of one worker, and which of them have responses to write.

use std::cell::RefCell;
use std::rc::{Rc, Weak};

use bytes::BytesMut;
use slab::Slab;

use super::connection::ClientConnection;
use super::errors::encode_error;
use crate::service::ServiceError;
use crate::wire::frame::{self, FRAME_BYTES_MAX, FrameError, Message, RESPONSE_FRAME_BYTES_MAX};

/// The most unsent bytes on the connections that have received a large value.
const LARGE_BYTES_MAX: usize = 128 << 20;

#[derive(Debug, Default)]
pub(in crate::frontend) struct Clients {
    open: RefCell<Slab<Rc<ClientConnection>>>,
    to_flush: RefCell<Vec<Rc<ClientConnection>>>,
    with_large_responses: RefCell<Vec<Weak<ClientConnection>>>,
}

impl Clients {
    /// Returns the key with which the client is removed.
    pub(super) fn add(&self, client: &Rc<ClientConnection>) -> usize {
        self.open.borrow_mut().insert(Rc::clone(client))
    }

    pub(super) fn remove(&self, key: usize) {
        self.open.borrow_mut().try_remove(key);
    }

    /// Queues the response that `fill` appends. The next [`flush`](Self::flush) writes it.
    #[inline]
    pub(super) fn respond_with(
        &self,
        client: &Rc<ClientConnection>,
        fill: impl FnOnce(&mut BytesMut) -> Result<(), FrameError>,
    ) {
        if client.socket.append(fill).is_err() {
            // Every response is made to fit a frame. If one does not, its client must not wait.
            client.socket.close();
        }
        client.on_answered();
        if client.mark_to_flush() {
            self.to_flush.borrow_mut().push(Rc::clone(client));
        }
    }

    #[inline]
    pub(super) fn respond(&self, client: &Rc<ClientConnection>, id: u64, message: &impl Message) {
        self.respond_with(client, |out| frame::encode(out, id, message, RESPONSE_FRAME_BYTES_MAX));
    }

    /// Whether a read may get a response of this size now. If not, it has failed as overloaded.
    /// Each connection has its own copy, so one large value could otherwise exhaust the memory.
    #[inline]
    pub(super) fn admit(&self, client: &Rc<ClientConnection>, id: u64, bytes: usize) -> bool {
        bytes <= FRAME_BYTES_MAX as usize || self.admit_large(client, id)
    }

    #[cold]
    fn admit_large(&self, client: &Rc<ClientConnection>, id: u64) -> bool {
        let unsent = |it: &Weak<ClientConnection>| {
            let open = it.upgrade().filter(|it| !it.socket.is_closed());
            open.map_or(0, |it| it.socket.queued_bytes())
        };
        let mut others = self.with_large_responses.borrow_mut();
        others.retain(|it| unsent(it) > FRAME_BYTES_MAX as usize);
        let bytes: usize = others.iter().map(unsent).sum();
        if bytes >= LARGE_BYTES_MAX {
            self.fail(client, id, &ServiceError::overloaded(bytes as u64, LARGE_BYTES_MAX as u64));
            return false;
        }
        others.push(Rc::downgrade(client));
        true
    }

    #[cold]
    pub(super) fn fail(&self, client: &Rc<ClientConnection>, id: u64, error: &ServiceError) {
        self.respond_with(client, |out| encode_error(out, id, error));
    }

    /// Writes all queued responses.
    pub(in crate::frontend) fn flush(&self) {
        self.to_flush.borrow_mut().drain(..).for_each(|client| client.flush());
    }

    /// Whether every client has every response that it waits for.
    pub(in crate::frontend) fn is_idle(&self) -> bool {
        self.open.borrow().iter().all(|(_, client)| client.is_served())
    }
}
