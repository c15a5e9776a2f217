//! Clients' requests, from their arrival to their one answer.
//!
//! A request is checked whole before it goes anywhere (`arrive.rs`). One that needs the replica is
//! kept in [`Requests`] and given to the replica, to another server, or to the wait for a leader
//! (`dispatch.rs`, `leaderless.rs`). Each kind of request has a file of its own, with what is
//! special about it: `get`, `scan`, `query`, `watch`, `lease`, `write`, `admin`, `snapshot`, and
//! `status` and `log`, which are answered at once.

mod admin;
mod arrive;
mod dispatch;
mod get;
mod kind;
mod leaderless;
mod lease;
mod log;
mod permits;
mod query;
mod reply;
mod scan;
mod snapshot;
mod status;
mod watch;
mod watch_queue;
mod write;

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use raft::replica::Token;
use slab::Slab;
use tokio::time::Instant;

use self::kind::RequestKind;
use self::permits::SnapshotDownloads;
use self::watch_queue::WatchQueue;
use super::net::client_connection::ClientConnection;

/// The token of a transfer for whose end no client waits.
pub(super) const NOBODY_WAITS: Token = Token(u64::MAX);

/// Memory that all requests under way may take; beyond it new ones are refused.
const PENDING_BYTES_MAX: u64 = 256 << 20;

/// What a request takes in memory beside its own bytes.
const PENDING_OVERHEAD_BYTES: u64 = 256;

/// Between two looks for requests that take too long.
const TIMEOUT_SCAN_INTERVAL: Duration = Duration::from_millis(100);

/// How long reads of the history may take between two turns. Beyond it each connection's task
/// answers one at a time. One takes little time, but thousands may become ready together.
const HISTORY_READ_TIME_MAX: Duration = Duration::from_millis(2);

/// A request that the replica has to do with.
#[derive(Debug)]
struct Pending {
    /// The client that waits for the answer; `None` once it was told that it will not come in time,
    /// or left. The entry itself stays until the replica is done with it, since its key is the
    /// replica's name for it.
    client: Option<Rc<ClientConnection>>,
    request_id: u64,
    kind: RequestKind,
    bytes: u64,
    /// When it arrived.
    arrived: Instant,
    /// When its client is told at the latest that it was not served in time.
    deadline: Instant,
}

/// The requests under way. A key of this table is the replica's token or read id for the request.
#[derive(Debug)]
pub(super) struct Requests {
    pending: Slab<Pending>,
    /// What they take in memory.
    pending_bytes: u64,
    /// Those that wait for a leader, by the time at which they have waited enough.
    waiting_for_leader: BTreeSet<(Instant, usize)>,
    /// Since when this server has had no leader. Means nothing while it has one.
    leaderless_since: Instant,
    /// When requests that take too long were last looked for.
    last_timeout_scan: Instant,
    /// Snapshots that are being sent to clients.
    snapshot_downloads: SnapshotDownloads,
    /// What reads of the history have taken since the last turn began.
    history_read_time: Duration,
    watches: WatchQueue,
    is_stopping: bool,
}

impl Default for Requests {
    fn default() -> Self {
        let now = Instant::now();
        Self {
            pending: Slab::new(),
            pending_bytes: 0,
            waiting_for_leader: BTreeSet::new(),
            leaderless_since: now,
            last_timeout_scan: now,
            snapshot_downloads: SnapshotDownloads::default(),
            history_read_time: Duration::ZERO,
            watches: WatchQueue::default(),
            is_stopping: false,
        }
    }
}

impl Requests {
    /// Lets one more read of the history be answered, even if the time for them is used up.
    fn allow_history_read(&mut self) {
        let almost_all = HISTORY_READ_TIME_MAX - Duration::from_nanos(1);
        self.history_read_time = self.history_read_time.min(almost_all);
    }

    /// A turn begins.
    pub(super) fn reset_history_time(&mut self) {
        self.history_read_time = Duration::ZERO;
    }

    fn has_time_for_history(&self) -> bool {
        self.history_read_time < HISTORY_READ_TIME_MAX
    }

    /// No more requests are taken.
    pub(super) fn begin_stop(&mut self) {
        self.is_stopping = true;
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.is_stopping
    }

    /// When the first of the requests that wait for a leader has waited enough.
    pub(super) fn next_expiry(&self) -> Option<Instant> {
        self.waiting_for_leader.first().map(|(at, _)| *at)
    }

    /// The replica runs from now on.
    pub(super) fn on_replica_started(&mut self) {
        self.leaderless_since = Instant::now();
    }

    /// This server has lost its leader, or leads no longer. If it led and `has_lost_quorum`, the
    /// servers that did not answer it have not heard from it for an election timeout either, so
    /// they may have elected another leader.
    pub(super) fn on_leader_lost(&mut self, has_lost_quorum: bool, election_timeout: Duration) {
        let now = Instant::now();
        let since = has_lost_quorum.then(|| now.checked_sub(election_timeout));
        self.leaderless_since = since.flatten().unwrap_or(now);
    }

    /// Since when this server has had no leader, if it has none.
    pub(super) fn leaderless_since(&self) -> Instant {
        self.leaderless_since
    }

    /// Removes a request that ends.
    fn take(&mut self, key: usize) -> Option<Pending> {
        let pending = self.pending.try_remove(key)?;
        self.pending_bytes -= pending.bytes;
        Some(pending)
    }
}
