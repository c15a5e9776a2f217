//! One client's connection: its responses and its requests in flight. What a client can make
//! this server hold is bounded.

use std::cell::{Cell, Ref, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;

use tokio::time::{Duration, timeout};

use super::decode::Query;
use super::sender::{Arrival, Sender};
use crate::frontend::handle::Handle;
use crate::frontend::limits::Reservation;
use crate::service::{Caller, Outage, ResponseBody};
use crate::store::FeatureLevel;
use crate::transport::buffered_socket::{BufferedSocket, Reading};

/// Unread responses, in bytes, beyond which no more requests are read.
const QUEUED_BYTES_MAX: usize = 4 << 20;

/// Streamed responses that one client may have in flight.
const STREAMS_MAX: u32 = 16;

/// How long a client may read nothing of a streamed response.
const STREAM_TIMEOUT: Duration = Duration::from_secs(30);

/// Requests in flight, beyond which no more are read.
const IN_FLIGHT_MAX: u64 = 16 << 10;

/// Reports in flight, beyond which no more requests are read. Each may take a megabyte.
const REPORTS_MAX: u32 = 4;

/// A response that is built only when the client has read enough of the earlier ones.
#[derive(Debug)]
pub(super) struct Deferred {
    pub(super) request_id: u64,
    pub(super) response: DeferredResponse,
    pub(super) deadline: Duration,
    pub(super) memory: Reservation,
}

#[derive(Debug)]
pub(super) enum DeferredResponse {
    /// A read that was confirmed. It holds no view, and is evaluated on a later one.
    Read(Query, Arrival),
    /// The results of a transaction, or a page of leases.
    Body(ResponseBody),
}

/// A client.
#[derive(Debug)]
pub(super) struct ClientConnection {
    pub(super) socket: BufferedSocket,
    /// The feature level whose requests and responses its protocol version has.
    pub(super) level: FeatureLevel,
    /// Whether it may be served only while auth is enabled.
    needs_auth: bool,
    /// Its caller is its certificate, or its latest login.
    sender: RefCell<Rc<Sender>>,
    /// Requests that have no response yet.
    in_flight: Cell<u64>,
    /// Streamed responses in flight.
    streams: Cell<u32>,
    /// Reports in flight.
    reports: Cell<u32>,
    /// The size of the responses whose stored values are being loaded.
    loading_bytes: Cell<usize>,
    deferred: RefCell<VecDeque<Deferred>>,
    /// The last outage that the client was told of, and when it must have read that error.
    outage: Cell<Option<(Outage, Duration)>>,
    /// Set while nothing is read, so that a response wakes the task.
    paused: Cell<bool>,
    /// Set while it is in the list of connections with responses to write.
    is_to_flush: Cell<bool>,
}

impl ClientConnection {
    pub(super) fn new(
        socket: BufferedSocket,
        level: FeatureLevel,
        sender: Sender,
        needs_auth: bool,
    ) -> Rc<Self> {
        let (paused, is_to_flush) = (Cell::new(false), Cell::new(false));
        Rc::new(Self {
            socket,
            level,
            needs_auth,
            sender: RefCell::new(Rc::new(sender)),
            in_flight: Cell::new(0),
            streams: Cell::new(0),
            reports: Cell::new(0),
            loading_bytes: Cell::new(0),
            deferred: RefCell::default(),
            outage: Cell::new(None),
            paused,
            is_to_flush,
        })
    }

    /// Whether it may send requests and receive events.
    pub(super) fn is_admitted(&self) -> bool {
        !self.needs_auth || self.sender.borrow().handle.state().is_auth_enabled
    }

    pub(super) fn caller(&self) -> Ref<'_, Caller> {
        Ref::map(self.sender.borrow(), |sender| &sender.caller)
    }

    pub(super) fn sender(&self) -> Rc<Sender> {
        Rc::clone(&self.sender.borrow())
    }

    /// The handle with which a task makes this client's requests.
    pub(super) fn handle(&self) -> Handle {
        self.sender.borrow().handle.clone()
    }

    pub(super) fn set_caller(&self, caller: Caller) {
        self.sender.replace(Rc::new(Sender { handle: self.handle(), caller }));
    }

    /// Whether the client has read enough of its responses to be given more.
    pub(super) fn has_room(&self) -> bool {
        self.socket.queued_bytes() + self.loading_bytes.get() < QUEUED_BYTES_MAX
    }

    /// Counts a response as queued until its stored values are loaded.
    pub(super) fn begin_load(&self, bytes: usize) {
        self.loading_bytes.set(self.loading_bytes.get() + bytes);
    }

    pub(super) fn end_load(&self, bytes: usize) {
        self.loading_bytes.set(self.loading_bytes.get() - bytes);
    }

    /// The connection's task sends this response once there is room.
    pub(super) fn defer(&self, deferred: Deferred) {
        self.deferred.borrow_mut().push_back(deferred);
        self.socket.wake_reader();
    }

    pub(super) fn pop_deferred(&self) -> Option<Deferred> {
        self.deferred.borrow_mut().pop_front()
    }

    pub(super) fn deferred_count(&self) -> usize {
        self.deferred.borrow().len()
    }

    /// Removes the deferred responses whose deadline has passed.
    pub(super) fn take_overdue(&self, now: Duration) -> VecDeque<Deferred> {
        let (overdue, rest) = self.deferred.take().into_iter().partition(|it| it.deadline <= now);
        self.deferred.replace(rest);
        overdue
    }

    pub(super) fn has_deferred(&self) -> bool {
        !self.deferred.borrow().is_empty()
    }

    /// The outage that the client knew of when it sent a request that arrives now.
    pub(super) fn known_outage(&self, now: Duration) -> Option<Outage> {
        self.outage.get().filter(|(_, known_at)| *known_at <= now).map(|(outage, _)| outage)
    }

    /// The client is told that there is no leader, and will know it at `known_at`.
    pub(super) fn note_outage(&self, outage: Outage, known_at: Duration) {
        if self.outage.get().is_none_or(|(known, _)| known != outage) {
            self.outage.set(Some((outage, known_at)));
        }
    }

    pub(super) fn begin_report(&self) {
        self.reports.set(self.reports.get() + 1);
    }

    pub(super) fn end_report(&self) {
        self.reports.set(self.reports.get().saturating_sub(1));
    }

    pub(super) fn on_request(&self) {
        self.in_flight.set(self.in_flight.get() + 1);
    }

    /// True if it is not in the list of connections with responses to write, but will be.
    pub(super) fn mark_to_flush(&self) -> bool {
        !self.is_to_flush.replace(true)
    }

    /// Writes what is queued.
    pub(super) fn flush(&self) {
        self.is_to_flush.set(false);
        self.socket.flush();
        if self.has_deferred() {
            // Its task goes on with them as the client takes what is queued.
            self.socket.wake_reader();
        }
    }

    pub(super) fn on_answered(&self) {
        self.in_flight.set(self.in_flight.get().saturating_sub(1));
        if self.paused.get() {
            self.socket.wake_reader();
        }
    }

    /// Whether it has every response that it waits for, or is gone.
    pub(super) fn is_served(&self) -> bool {
        self.socket.is_closed() || self.in_flight.get() == 0 && self.socket.queued_bytes() == 0
    }

    pub(super) fn reading(&self) -> Reading {
        let full = !self.has_room()
            || self.in_flight.get() >= IN_FLIGHT_MAX
            || self.reports.get() >= REPORTS_MAX;
        self.paused.set(full);
        if full { Reading::Paused } else { Reading::Wanted }
    }

    /// Waits until what is queued is below the limit again, for streamed responses. A client
    /// that takes nothing for long loses its connection: what it reads pins a version of the
    /// store.
    pub(super) async fn wait_for_room(&self) {
        while self.socket.queued_bytes() >= QUEUED_BYTES_MAX && !self.socket.is_closed() {
            if timeout(STREAM_TIMEOUT, self.socket.wait_for_write()).await.is_err() {
                self.socket.close();
            }
        }
    }

    /// Waits until everything that is queued was taken. A client that needs long for it loses its
    /// connection, even if it takes a little now and then: there is a bound on how long it can
    /// pin what it reads.
    pub(super) async fn wait_until_empty(&self) {
        let wait_until_empty = async {
            while self.socket.queued_bytes() > 0 && !self.socket.is_closed() {
                self.socket.wait_for_write().await;
            }
        };
        if timeout(STREAM_TIMEOUT, wait_until_empty).await.is_err() {
            self.socket.close();
        }
    }

    /// Begins a streamed response, unless too many are in flight.
    pub(super) fn begin_stream(&self) -> bool {
        let fits = self.streams.get() < STREAMS_MAX;
        self.streams.set(self.streams.get() + u32::from(fits));
        fits
    }

    /// Ends a streamed response.
    pub(super) fn end_stream(&self) {
        self.streams.set(self.streams.get().saturating_sub(1));
        self.on_answered();
    }
}
