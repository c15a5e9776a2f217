//! One client's connection: its answers, and how much it has under way. What a client can make this
//! server hold is bounded.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;

use tokio::time::{Duration, Instant, timeout};

use super::buffered_socket::{BufferedSocket, Reading};
use crate::store::FeatureLevel;

/// Answers that wait to be taken, in bytes, beyond which no more requests are read.
const QUEUED_BYTES_MAX: usize = 4 << 20;

/// Answers of many frames that one client may have under way at once.
const STREAMS_MAX: u32 = 16;

/// How long a client may take nothing of such an answer.
const STREAM_TIMEOUT: Duration = Duration::from_secs(30);

/// Requests under way, beyond which no more are read.
const IN_FLIGHT_MAX: u64 = 16 << 10;

/// A client.
#[derive(Debug)]
pub(crate) struct ClientConnection {
    pub(crate) socket: BufferedSocket,
    /// The feature level whose requests and answers its protocol version has.
    pub(crate) level: FeatureLevel,
    /// Requests that have no answer yet.
    in_flight: Cell<u64>,
    /// Answers of many frames under way.
    streams: Cell<u32>,
    /// Reads that may be answered, by their keys in the table of pending requests, once the client
    /// has taken enough of the answers before them: only then is what they read copied.
    /// Transactions that were applied are among them, and queries for which a turn had no time.
    deferred_reads: RefCell<VecDeque<usize>>,
    /// When the client was first answered that there is no leader, since the last one was lost.
    told_no_leader: Cell<Option<Instant>>,
    /// Set while nothing is read, so that an answer knows to wake the task.
    paused: Cell<bool>,
    /// Set while it is in the list of connections with answers to write.
    is_to_flush: Cell<bool>,
}

impl ClientConnection {
    pub(crate) fn new(socket: BufferedSocket, level: FeatureLevel) -> Rc<Self> {
        let (paused, is_to_flush) = (Cell::new(false), Cell::new(false));
        Rc::new(Self {
            socket,
            level,
            in_flight: Cell::new(0),
            streams: Cell::new(0),
            deferred_reads: RefCell::default(),
            told_no_leader: Cell::new(None),
            paused,
            is_to_flush,
        })
    }

    /// Whether the client has taken enough of its answers to be given more.
    pub(crate) fn has_room(&self) -> bool {
        self.socket.queued_bytes() < QUEUED_BYTES_MAX
    }

    /// A read may be answered once there is room.
    pub(crate) fn push_deferred_read(&self, key: usize) {
        self.deferred_reads.borrow_mut().push_back(key);
    }

    /// The next read that waits for room.
    pub(crate) fn pop_deferred_read(&self) -> Option<usize> {
        self.deferred_reads.borrow_mut().pop_front()
    }

    /// Whether reads wait for room.
    pub(crate) fn has_deferred_reads(&self) -> bool {
        !self.deferred_reads.borrow().is_empty()
    }

    /// Drops the reads that wait for room and are not to be answered any more.
    pub(crate) fn retain_deferred_reads(&self, keep: impl FnMut(&usize) -> bool) {
        self.deferred_reads.borrow_mut().retain(keep);
    }

    /// When the client was first answered that there is no leader, unless it was told so before
    /// `lost`, when the last leader was lost.
    pub(crate) fn told_no_leader_since(&self, lost: Instant) -> Option<Instant> {
        self.told_no_leader.get().filter(|told| *told >= lost)
    }

    /// The client is answered that there is no leader.
    pub(crate) fn set_told_no_leader(&self, now: Instant) {
        self.told_no_leader.set(Some(now));
    }

    pub(crate) fn on_request(&self) {
        self.in_flight.set(self.in_flight.get() + 1);
    }

    /// True if it is not in the list of connections with answers to write, but will be.
    pub(super) fn mark_to_flush(&self) -> bool {
        !self.is_to_flush.replace(true)
    }

    /// Writes what is queued.
    pub(super) fn flush(&self) {
        self.is_to_flush.set(false);
        self.socket.flush();
        if self.has_deferred_reads() {
            // Its task goes on with them as the client takes what is queued.
            self.socket.wake_reader();
        }
    }

    pub(crate) fn on_answered(&self) {
        self.in_flight.set(self.in_flight.get().saturating_sub(1));
        if self.paused.get() {
            self.socket.wake_reader();
        }
    }

    /// Whether it has every answer that it waits for, or is gone.
    pub(crate) fn is_served(&self) -> bool {
        self.socket.is_closed() || self.in_flight.get() == 0 && self.socket.queued_bytes() == 0
    }

    pub(super) fn reading(&self) -> Reading {
        let full = !self.has_room() || self.in_flight.get() >= IN_FLIGHT_MAX;
        self.paused.set(full);
        if full { Reading::Paused } else { Reading::Wanted }
    }

    /// Waits until what is queued is below the limit again, for answers of many frames. A client
    /// that takes nothing for long loses its connection: what it reads pins a version of the
    /// store.
    pub(crate) async fn wait_for_room(&self) {
        while !self.has_room() && !self.socket.is_closed() {
            if timeout(STREAM_TIMEOUT, self.socket.wait_for_write()).await.is_err() {
                self.socket.close();
            }
        }
    }

    /// Waits until everything that is queued was taken. A client that needs long for it loses its
    /// connection, even if it takes a little now and then: there is a bound on how long it can
    /// pin what it reads.
    pub(crate) async fn wait_until_empty(&self) {
        let wait_until_empty = async {
            while self.socket.queued_bytes() > 0 && !self.socket.is_closed() {
                self.socket.wait_for_write().await;
            }
        };
        if timeout(STREAM_TIMEOUT, wait_until_empty).await.is_err() {
            self.socket.close();
        }
    }

    /// Begins an answer of many frames, unless too many are under way.
    pub(crate) fn begin_stream(&self) -> bool {
        let fits = self.streams.get() < STREAMS_MAX;
        self.streams.set(self.streams.get() + u32::from(fits));
        fits
    }

    /// Ends an answer of many frames.
    pub(crate) fn end_stream(&self) {
        self.streams.set(self.streams.get().saturating_sub(1));
        self.on_answered();
    }
}
