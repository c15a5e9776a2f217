//! The native front end of one worker, and how a request enters it.

use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::time::Duration;

use slab::Slab;
use tokio::sync::Mutex;

use super::clients::Clients;
use super::connection::ClientConnection;
use super::decode::{Decoded, Query, decode};
use super::sender::Arrival;
use crate::activity::timestamp;
use crate::frontend::handle::Handle;
use crate::frontend::limits::{MemoryBudget, Permits, Reservation};
use crate::frontend::queue::{Recipient, ReplyTo, Submission};
use crate::frontend::watch::hub::WatchHub;
use crate::service::{Admin, Operation, Request, Routing, ServiceError, TIMEOUT_MAX};
use crate::store::PageBudget;
use crate::transport::command_buffer::CommandBuffer;
use crate::wire::frame::{Frame, Kind};
use crate::wire::lease::LeaseSubject;
use crate::wire::request::Route;

/// A request ends this long before its client gives up, so that the client learns why it was not
/// served. A request with a short timeout ends after three quarters of it.
const RESPOND_BEFORE_MS_MAX: u32 = 200;

/// The time that a request has if its client waits for `timeout_ms`.
pub(crate) fn wait_for(timeout_ms: u32) -> Duration {
    let wait_ms = timeout_ms - (timeout_ms / 4).min(RESPOND_BEFORE_MS_MAX);
    Duration::from_millis(u64::from(wait_ms).min(TIMEOUT_MAX.as_secs() * 1000))
}

/// A request that the service holds.
#[derive(Debug)]
pub(super) struct Pending {
    /// The reference is weak, so that a disconnect frees the socket without a search for requests.
    pub(super) client: Weak<ClientConnection>,
    pub(super) request_id: u64,
    pub(super) query: Query,
    pub(super) arrival: Arrival,
    pub(super) deadline: Duration,
    /// The service builds its response whether or not the client reads, and it may be large.
    pub(super) is_report: bool,
    pub(super) memory: Reservation,
}

#[derive(Debug, Default)]
pub(super) struct Requests {
    pub(super) pending: Slab<Pending>,
    /// The requests that have not been submitted yet.
    batch: Vec<Submission>,
    commands: CommandBuffer,
}

#[derive(Debug)]
pub(in crate::frontend) struct Native {
    pub(in crate::frontend) clients: Rc<Clients>,
    pub(super) handle: Handle,
    pub(super) hub: Rc<WatchHub>,
    pub(super) requests: RefCell<Requests>,
    pub(super) snapshot_downloads: Permits,
    /// The time that reads of the history have taken in the current batch.
    pub(super) history_time: Cell<Duration>,
    /// The timestamp of the current batch, once a request has needed it.
    pub(super) batch_time_us: Cell<Option<u32>>,
    /// Held while a transaction is evaluated on a helper thread, so that a worker uses only one.
    pub(super) slow_txn_slot: Rc<Mutex<()>>,
    pub(super) heartbeat: Duration,
    pub(super) budget: Rc<MemoryBudget>,
}

impl Native {
    pub(in crate::frontend) fn new(
        handle: Handle,
        hub: Rc<WatchHub>,
        budget: Rc<MemoryBudget>,
        snapshot_downloads: Permits,
        heartbeat: Duration,
    ) -> Native {
        let (clients, requests, history_time, batch_time_us, slow_txn_slot) = Default::default();
        Native {
            clients,
            handle,
            hub,
            requests,
            snapshot_downloads,
            history_time,
            batch_time_us,
            slow_txn_slot,
            heartbeat,
            budget,
        }
    }

    /// Adds the request in a frame to the batch, or queues an error.
    #[inline]
    pub(super) fn on_frame(&self, client: &Rc<ClientConnection>, frame: &Frame, now: Duration) {
        client.on_request();
        let admitted = match frame.kind {
            Kind::LOGIN | Kind::AUTH => self.begin_auth(client, frame),
            Kind::USAGE => self.begin_usage(client, frame),
            Kind::ACTIVITY => self.begin_activity(client, frame),
            Kind::DIAGNOSTICS => self.begin_diagnostics(client, frame),
            Kind::QUOTA => self.begin_quota(client, frame),
            _ => self.admit(client, frame, now),
        };
        if let Err(error) = admitted {
            self.clients.fail(client, frame.request_id, &error);
        }
    }

    #[inline]
    fn admit(
        &self,
        client: &Rc<ClientConnection>,
        frame: &Frame,
        now: Duration,
    ) -> Result<(), ServiceError> {
        let Requests { pending, batch, commands } = &mut *self.requests.borrow_mut();
        let Decoded { mut operation, query, route, timeout_ms } =
            decode(frame, client.level, self.handle.limits(), commands)?;
        if let Operation::Read { consistency, .. } = &mut operation {
            *consistency = self.handle.consistency_at(*consistency, query.revision());
        }
        let (is_report, bytes) = match &operation {
            // Reports have a limit per connection, so that `status` works on an overloaded server.
            Operation::Admin(admin) if matches!(**admin, Admin::Inspect(_)) => (true, 0),
            // The service builds the page whether or not the client reads.
            Operation::Lease(subject) if !matches!(**subject, LeaseSubject::KeepAlive(_)) => {
                (false, operation.bytes() + PageBudget::default().bytes)
            }
            // The service limits writes for all workers together. Unlike a worker, it knows which
            // client is the heaviest.
            Operation::Propose(_) => (false, 0),
            _ => (false, operation.bytes() + query.bytes()),
        };
        let memory = self.budget.reserve(bytes)?;
        if is_report {
            client.begin_report();
        }
        let deadline = now + wait_for(timeout_ms);
        let routing = match route {
            Route::Any => Routing::Redirect { returns_during: client.known_outage(now) },
            Route::LeaderOnly => Routing::LeaderOnly,
        };
        let arrival = Arrival { sender: client.sender(), time_us: timestamp(now) };
        let (caller, connection) =
            (arrival.sender.caller.clone(), arrival.sender.handle.client().number());
        let (client, request_id) = (Rc::downgrade(client), frame.request_id);
        let key = pending.insert(Pending {
            client,
            request_id,
            query,
            arrival,
            deadline,
            is_report,
            memory,
        });
        self.handle.compress(&mut operation);
        let reply_to = ReplyTo::new(self.handle.worker(), Recipient::Native(key), &operation, now);
        batch.push((reply_to, Request { caller, connection, deadline, routing, operation }));
        Ok(())
    }

    /// Submits the batch, and writes the errors of the requests that were rejected.
    pub(super) fn submit(&self) {
        let batch = &mut self.requests.borrow_mut().batch;
        if !batch.is_empty() {
            self.handle.submit(batch);
        }
        self.clients.flush();
    }

    /// Writes the responses of a batch.
    pub(in crate::frontend) fn end_batch(&self) {
        self.history_time.set(Duration::ZERO);
        self.batch_time_us.set(None);
        self.clients.flush();
    }
}
