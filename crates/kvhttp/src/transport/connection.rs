//! What the requests of one connection share.

use std::cell::Cell;
use std::rc::Rc;

use http::Request;
use kvstore::frontend::ConnectionSlot;
use kvstore::service::Caller;

use crate::browser::Channel;
use crate::router::Router;

pub(super) struct Connection {
    pub(super) router: Router,
    pub(super) channel: Channel,
    /// The holder of the client certificate; anonymous without one.
    caller: Caller,
    slot: ConnectionSlot,
    in_flight: Cell<usize>,
}

/// A request in flight. A connection without any may be closed to make room for another client.
pub(super) struct InFlight(pub(super) Rc<Connection>);

impl Connection {
    pub(super) fn new(
        router: Router,
        channel: Channel,
        caller: Caller,
        slot: ConnectionSlot,
    ) -> Connection {
        Connection { router, channel, caller, slot, in_flight: Cell::new(0) }
    }

    /// Passes the holder of the client certificate with a request, as an extension.
    pub(super) fn identify<Body>(&self, request: &mut Request<Body>) {
        if self.caller != Caller::Anonymous {
            request.extensions_mut().insert(self.caller.clone());
        }
    }

    pub(super) fn begin_request(self: &Rc<Self>) -> InFlight {
        if self.in_flight.replace(self.in_flight.get() + 1) == 0 {
            match self.channel {
                // Clients that do not read their responses must not keep a probe out.
                Channel::MetricsOnly => self.slot.set_idle(),
                _ => self.slot.set_busy(),
            }
        }
        InFlight(Rc::clone(self))
    }

    /// Completes when the connection must close at once.
    pub(super) async fn evicted(&self) {
        if !self.router.needs_auth {
            return self.slot.evicted().await;
        }
        // Streams that began with a login must not outlive auth.
        let auth_ended = Box::pin(self.router.worker.handle.auth_ended());
        tokio::select! {
            () = self.slot.evicted() => {}
            () = auth_ended => {}
        }
    }

    /// Completes when the connection must close after its requests in flight.
    pub(super) async fn stopping(&self) {
        let (handle, has_clients) =
            (&self.router.worker.handle, self.channel != Channel::MetricsOnly);
        handle.wait_until(|state| state.is_stopping || state.is_removed && has_clients).await;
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
