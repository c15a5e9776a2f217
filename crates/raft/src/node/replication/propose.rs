//! The two ends of the write path: appending proposals to the leader's log, and handing committed
//! entries to the state machine in batches.

use std::ops::Range;

use crate::node::membership::ChangeError;
use crate::node::replication::{Entries, Progress};
use crate::node::role::Role;
use crate::node::types::{Entry, EntryKind, Index, NodeId, Payload};
use crate::node::{FetchPurpose, Node};

/// The in-memory window is never evicted below about `window_bytes_max` divided by this value, so a
/// newly elected leader can send recent entries without reading the disk.
const IDLE_WINDOW_DIVISOR: u64 = 16;

/// Why a batch of proposals was rejected. None of its commands was appended to the log.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Only the leader accepts proposals.
    #[error(
        "not the leader{}",
        .leader.map(|id| format!("; the leader is {id}")).unwrap_or_default()
    )]
    NotLeader {
        /// The leader of the current term, if it is known.
        leader: Option<NodeId>,
    },
    /// A command exceeds the size limit.
    #[error("the command is too large: {bytes} bytes (limit {bytes_max})")]
    TooLarge {
        /// The size of the command.
        bytes: u64,
        /// The maximum size of a command.
        bytes_max: u64,
    },
    /// The disk has no space for the batch.
    #[error("no space: the batch needs {bytes} bytes, but only {free_bytes} are available")]
    NoSpace {
        /// The size of the batch.
        bytes: u64,
        /// The available space.
        free_bytes: u64,
    },
    /// The log files of the only voter were removed while it was running.
    #[error(
        "a part of the server's data directory was removed, so it refuses all writes and has the \
         only copy of the data in memory; do not stop it before you have saved a snapshot"
    )]
    LogRemoved,
    /// The batch would exceed the limit on uncommitted bytes.
    #[error("overloaded: too many uncommitted bytes: {bytes} (limit {bytes_max})")]
    Overloaded {
        /// The size of the uncommitted proposals.
        bytes: u64,
        /// The limit.
        bytes_max: u64,
    },
    /// A leadership transfer is in progress. It takes at most an election timeout.
    #[error("a leadership transfer to {to} is in progress; try again shortly")]
    Transferring {
        /// The target of the transfer.
        to: NodeId,
    },
    /// The membership change is invalid, or is not possible at the moment.
    #[error(transparent)]
    Membership(#[from] ChangeError),
}

impl Node {
    /// Appends a batch of commands to the leader's log, and returns their indexes. The outcome of
    /// each is reported exactly once, in [`Actions::ended`](crate::node::Actions::ended).
    ///
    /// # Errors
    /// Returns an error if the batch is rejected. None of its commands is appended in that case.
    pub fn propose(&mut self, batch: Vec<Payload>) -> Result<Range<Index>, ProposeError> {
        self.propose_within(batch, self.free_bytes())
    }

    /// Like [`propose`](Self::propose), for commands that make the state smaller. On a nearly full
    /// disk they may use the [reserve](crate::node::DeleteReserve).
    ///
    /// # Errors
    /// Returns an error if the batch is rejected. None of its commands is appended in that case.
    pub fn propose_deletes(&mut self, batch: Vec<Payload>) -> Result<Range<Index>, ProposeError> {
        self.propose_within(batch, self.free_bytes_for_deletes())
    }

    fn propose_within(
        &mut self,
        batch: Vec<Payload>,
        free_bytes: u64,
    ) -> Result<Range<Index>, ProposeError> {
        self.check_takes_proposals()?;
        let Role::Leader(leader) = &mut self.role else {
            return Err(ProposeError::NotLeader { leader: None });
        };
        let first = self.log.last().index.next();
        let overhead = Entry::OVERHEAD_BYTES;
        let bytes = batch.iter().map(|payload| payload.bytes.len() as u64 + overhead).sum::<u64>();
        let bytes_max = self.config.command_bytes_max;
        let largest = batch.iter().map(|payload| payload.bytes.len() as u64).max().unwrap_or(0);
        if largest > bytes_max {
            return Err(ProposeError::TooLarge { bytes: largest, bytes_max });
        }
        let bytes_max = self.config.uncommitted_bytes_max;
        // A batch may exceed the limit if nothing else is uncommitted. Otherwise a large batch
        // could never be accepted.
        if leader.uncommitted_bytes > 0 && leader.uncommitted_bytes + bytes > bytes_max {
            let bytes = leader.uncommitted_bytes;
            return Err(ProposeError::Overloaded { bytes, bytes_max });
        }
        if bytes > free_bytes {
            self.on_no_space(bytes);
            return Err(ProposeError::NoSpace { bytes, free_bytes });
        }
        if batch.is_empty() {
            return Ok(first..first);
        }
        let end = Index(first.0 + batch.len() as u64);
        self.free_bytes -= bytes;
        leader.uncommitted_bytes += bytes;
        leader.uncommitted.push_back((end.previous(), bytes));
        let (term, kind) = (self.hard_state.term, EntryKind::Command);
        let entry = |(index, payload)| Entry { index: Index(index), term, kind, payload };
        self.log.append((first.0..).zip(batch).map(entry).collect());
        self.assert_invariants();
        Ok(first..end)
    }

    /// The maximum size of a command, in bytes.
    #[must_use]
    pub fn command_bytes_max(&self) -> u64 {
        self.config.command_bytes_max
    }

    /// The bytes that can still be proposed within the limit on uncommitted bytes. If nothing is
    /// uncommitted, a single batch may be larger.
    #[must_use]
    pub fn uncommitted_bytes_left(&self) -> u64 {
        let waiting = match &self.role {
            Role::Leader(leader) => leader.uncommitted_bytes,
            _ => 0,
        };
        self.config.uncommitted_bytes_max.saturating_sub(waiting)
    }

    /// Checks that this node is the leader, still has its log, and is not transferring leadership.
    pub(in crate::node) fn check_takes_proposals(&self) -> Result<(), ProposeError> {
        let Role::Leader(leader) = &self.role else {
            return Err(ProposeError::NotLeader { leader: self.leader() });
        };
        match &leader.transfer {
            _ if self.is_log_removed() => Err(ProposeError::LogRemoved),
            Some(transfer) => Err(ProposeError::Transferring { to: transfer.to() }),
            None => Ok(()),
        }
    }

    /// Reports that the state machine has applied all entries up to `index`.
    ///
    /// # Panics
    /// Panics if `index` is not the last index that was handed out, because entries would then be
    /// skipped or applied twice.
    pub fn on_applied(&mut self, index: Index) {
        assert!(index == self.applying, "all that was handed out is applied, to {}", self.applying);
        self.applied = index;
        self.assert_invariants();
    }

    /// Evicts old entries from memory. The full window is used only while the state machine or a
    /// follower of this leader lags.
    pub(in crate::node) fn evict_entries(&mut self) {
        let (bytes_max, durable) = (self.config.window_bytes_max, self.durability.durable());
        self.log.evict(bytes_max, durable);
        let mut unneeded = durable.min(self.applying);
        if let Role::Leader(leader) = &self.role {
            unneeded = leader.progress.values().map(Progress::matched).fold(unneeded, Index::min);
        }
        self.log.evict(bytes_max / IDLE_WINDOW_DIVISOR, unneeded);
    }

    /// Returns applied entries in `from..=to` from memory. An entry that is not durable on this
    /// server yet is always in memory.
    pub(crate) fn unsynced_entries(&self, from: Index, to: Index, bytes_max: u64) -> Entries {
        self.log.slice(from, to.min(self.applying), bytes_max).unwrap_or_default()
    }

    /// Returns the next batch of committed entries for the state machine. Only one batch is
    /// outstanding at a time, and it ends before the first corrupt entry.
    ///
    /// The entries need not be durable on this server. A majority has stored them, so this server
    /// receives the same entries again if it loses them in a crash. A slow local disk therefore
    /// does not delay clients.
    pub(in crate::node) fn take_apply(&mut self) -> Entries {
        let to = self.commit.min(self.repair.intact_through());
        let may_apply = self.snapshots.may_apply() && self.applying == self.applied;
        if !may_apply || self.applying >= to {
            return Entries::default();
        }
        let (from, bytes_max) = (self.applying.next(), self.config.apply_bytes_max);
        let mut entries = Entries::from(std::mem::take(&mut self.fetched));
        if entries.first().is_none_or(|first| first.index != from) {
            match self.log.slice(from, to, bytes_max) {
                Some(slice) => entries = slice,
                None if self.fetching.values().any(|purpose| *purpose == FetchPurpose::Apply) => {
                    return Entries::default();
                }
                None => {
                    let to = to.min(self.log.window_first().previous());
                    let id = self.new_fetch(from, to, bytes_max);
                    self.fetching.insert(id, FetchPurpose::Apply);
                    return Entries::default();
                }
            }
        }
        self.applying = entries.last().map_or(self.applying, |last| last.index);
        self.count_applied(&entries);
        entries
    }
}
