//! The client connections of one worker, and which of them have responses to write.

use std::cell::RefCell;
use std::rc::Rc;

use bytes::BytesMut;
use slab::Slab;

use super::connection::ClientConnection;
use super::errors::encode_error;
use crate::service::ServiceError;
use crate::wire::frame::{self, FRAME_BYTES_MAX, FrameError, Message};

#[derive(Debug, Default)]
pub(in crate::frontend) struct Clients {
    open: RefCell<Slab<Rc<ClientConnection>>>,
    to_flush: RefCell<Vec<Rc<ClientConnection>>>,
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
        self.respond_with(client, |out| frame::encode(out, id, message, FRAME_BYTES_MAX));
    }

    #[cold]
    pub(super) fn fail(&self, client: &Rc<ClientConnection>, id: u64, error: &ServiceError) {
        self.respond_with(client, |out| encode_error(out, (id, client.level), error));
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
