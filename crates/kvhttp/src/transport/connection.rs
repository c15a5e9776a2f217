//! What the requests of one connection share.

use std::cell::Cell;
use std::rc::Rc;

use kvstore::frontend::ConnectionSlot;

use crate::router::Router;

pub(super) struct Connection {
    pub(super) router: Rc<Router>,
    /// Whether the listener is bound to a loopback address.
    pub(super) is_loopback: bool,
    slot: ConnectionSlot,
    in_flight: Cell<usize>,
}

/// A request in flight. A connection without any may be closed to make room for another client.
pub(super) struct InFlight(pub(super) Rc<Connection>);

impl Connection {
    pub(super) fn new(router: Rc<Router>, is_loopback: bool, slot: ConnectionSlot) -> Connection {
        Connection { router, is_loopback, slot, in_flight: Cell::new(0) }
    }

    pub(super) fn begin_request(self: &Rc<Self>) -> InFlight {
        if self.in_flight.replace(self.in_flight.get() + 1) == 0 {
            self.slot.set_busy();
        }
        InFlight(Rc::clone(self))
    }

    /// Completes when the connection must close at once.
    pub(super) async fn evicted(&self) {
        self.slot.evicted().await;
    }

    /// Completes when the connection must close after its requests in flight.
    pub(super) async fn stopping(&self) {
        self.router.worker.handle.wait_until(|state| state.is_stopping).await;
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        let Connection { in_flight, slot, .. } = &*self.0;
        if in_flight.replace(in_flight.get() - 1) == 1 {
            slot.set_idle();
        }
    }
}
