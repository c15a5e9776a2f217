//! Who has sent a request of the binary protocol, and when.

use std::rc::Rc;

use crate::activity::{InFlight, Subject};
use crate::frontend::handle::Handle;
use crate::service::Caller;

/// Who sends the requests of a connection until its next login. A request keeps this, so that it is
/// recorded even if its client has disconnected.
#[derive(Debug)]
pub(super) struct Sender {
    pub(super) handle: Handle,
    pub(super) caller: Caller,
}

/// Who has sent a request, and the timestamp of its arrival.
#[derive(Debug)]
pub(super) struct Arrival {
    pub(super) sender: Rc<Sender>,
    pub(super) time_us: u32,
}

impl Arrival {
    /// Begins the record of a read whose response is streamed.
    pub(super) fn in_flight(&self, subject: Subject) -> InFlight {
        let Sender { handle, caller } = &*self.sender;
        let mut in_flight = InFlight::of(handle.client(), caller, subject).since(self.time_us);
        in_flight.on_view();
        in_flight
    }
}
