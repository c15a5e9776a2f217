//! The connections for snapshots alone: what is large must not hold up what is urgent. One is made
//! when there is something to send, and closed when there has been nothing for a while. Each server
//! has one of its own to every other, used only to send; losing it says nothing about the process
//! on its other side, and costs what was on its way.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use raft::replica::{Carried, SnapshotEnvelope};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::open_connection::OpenConnection;
use crate::wire::peer;

/// With more than that queued no further part of a snapshot is added.
const QUEUED_BYTES_MAX: usize = 1 << 20;

/// How long the connection is kept with nothing to send.
const IDLE_MAX: Duration = Duration::from_secs(30);

/// The connection for snapshots to one other server.
#[derive(Debug, Default)]
pub(super) struct SnapshotChannel {
    pub(super) open: RefCell<Option<Rc<OpenConnection>>>,
    /// There is something to send, and no connection.
    wanted: Notify,
    /// When something was sent last.
    last_used: Cell<Option<Instant>>,
    pub(super) sent_bytes: Cell<u64>,
}

impl SnapshotChannel {
    /// Queues a message, unless there is no connection, which is then made, or it has much to
    /// send already.
    pub(super) fn send(&self, envelope: &SnapshotEnvelope) -> Carried {
        let open = self.open.borrow();
        let Some(open) = open.as_ref().filter(|open| open.session.member == envelope.to) else {
            self.wanted.notify_one();
            return Carried::NotNow;
        };
        self.send_on(open, envelope)
    }

    /// Queues a message on this connection, unless it has much to send already.
    pub(super) fn send_on(&self, open: &OpenConnection, envelope: &SnapshotEnvelope) -> Carried {
        if open.socket.queued_bytes() > QUEUED_BYTES_MAX {
            return Carried::NotNow;
        }
        self.last_used.set(Some(Instant::now()));
        let to = open.session.recipient();
        let SnapshotEnvelope { snapshot, message, .. } = envelope;
        let bytes = open.queue(|out| peer::encode_snapshot(out, to, *snapshot, message));
        self.sent_bytes.update(|sent| sent + bytes);
        Carried::Taken
    }

    pub(super) fn flush(&self) {
        if let Some(open) = self.open.borrow().as_ref() {
            open.flush();
        }
    }

    /// Waits until there is something to send, and no connection.
    pub(super) async fn wanted(&self) {
        self.wanted.notified().await;
    }

    /// There is a connection from now on, or none any more.
    pub(super) fn set_open(&self, open: Option<Rc<OpenConnection>>) {
        self.last_used.set(Some(Instant::now()));
        self.open.replace(open);
    }

    /// It is not needed any more.
    pub(super) fn end(&self) {
        if let Some(open) = self.open.borrow().as_ref() {
            open.socket.close();
        }
        self.wanted.notify_one();
    }

    /// Returns when nothing was sent for long.
    pub(super) async fn idle(&self) {
        loop {
            let last_used = self.last_used.get().unwrap_or_else(Instant::now);
            let left = IDLE_MAX.saturating_sub(last_used.elapsed());
            if left.is_zero() {
                return;
            }
            sleep(left).await;
        }
    }
}
