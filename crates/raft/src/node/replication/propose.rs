//! What enters the log of a leader and what leaves it for the state machine: proposals, with every
//! reason for which one is refused, and the portions in which committed entries are applied.

use std::ops::Range;

use crate::node::membership::ChangeError;
use crate::node::replication::{Entries, Progress};
use crate::node::role::Role;
use crate::node::types::{Entry, EntryKind, Index, NodeId, Payload};
use crate::node::{FetchPurpose, Node};

/// This part of the window always stays, so that a server that has just been elected can send the
/// latest entries without reading its log.
const IDLE_WINDOW_DIVISOR: u64 = 16;

/// Why a batch of proposals was refused. Nothing of it entered the log.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Only a leader takes proposals.
    #[error(
        "not the leader{}",
        .leader.map(|id| format!("; the leader is {id}")).unwrap_or_default()
    )]
    NotLeader {
        /// The leader of this term, as far as it is known.
        leader: Option<NodeId>,
    },
    /// A command is larger than the log takes.
    #[error("the command is too large: {bytes} bytes (limit {bytes_max})")]
    TooLarge {
        /// Its size.
        bytes: u64,
        /// What the log takes.
        bytes_max: u64,
    },
    /// The disk has no space for it.
    #[error("no space: the batch needs {bytes} bytes, but only {free_bytes} are available")]
    NoSpace {
        /// What the batch takes.
        bytes: u64,
        /// What there is.
        free_bytes: u64,
    },
    /// The files of the only voter's log were removed while it ran.
    #[error(
        "a part of the server's data directory was removed, so it refuses all writes and has the \
         only copy of the data in memory; do not stop it before you have saved a snapshot"
    )]
    LogRemoved,
    /// So much is waiting to be committed that this batch does not fit beside it.
    #[error("overloaded: too many uncommitted bytes: {bytes} (limit {bytes_max})")]
    Overloaded {
        /// What waits.
        bytes: u64,
        /// What may.
        bytes_max: u64,
    },
    /// Leadership is being transferred, for an election timeout at most.
    #[error("a leadership transfer to {to} is in progress; try again shortly")]
    Transferring {
        /// Who is about to lead.
        to: NodeId,
    },
    /// The membership cannot be changed so, or not now.
    #[error(transparent)]
    Membership(#[from] ChangeError),
}

impl Node {
    /// Appends a batch of commands to the log, if this node leads. Each ends exactly once, in
    /// [`Actions::ended`](crate::node::Actions::ended).
    ///
    /// # Errors
    /// The whole batch was refused and nothing of it entered the log.
    pub fn propose(&mut self, batch: Vec<Payload>) -> Result<Range<Index>, ProposeError> {
        self.propose_within(batch, self.free_bytes())
    }

    /// [`propose`](Self::propose) for deletes: commands that make the state smaller. On a nearly
    /// full disk they may use the [reserve](crate::node::DeleteReserve).
    ///
    /// # Errors
    /// The whole batch was refused and nothing of it entered the log.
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
        // A batch may pass the limit only alone, so that no batch is too large for ever.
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

    /// The largest command that is taken, in bytes.
    #[must_use]
    pub fn command_bytes_max(&self) -> u64 {
        self.config.command_bytes_max
    }

    /// Bytes of entries that may be proposed beside what waits to be committed. Without anything
    /// waiting, one command may be larger.
    #[must_use]
    pub fn uncommitted_bytes_left(&self) -> u64 {
        let waiting = match &self.role {
            Role::Leader(leader) => leader.uncommitted_bytes,
            _ => 0,
        };
        self.config.uncommitted_bytes_max.saturating_sub(waiting)
    }

    /// Whether this node leads and does not transfer leadership.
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

    /// The state machine has applied everything up to `index`, which was the last one handed out.
    ///
    /// # Panics
    /// It was not: to say that more or less was applied than was handed out loses or repeats
    /// entries.
    pub fn on_applied(&mut self, index: Index) {
        assert!(index == self.applying, "all that was handed out is applied, to {}", self.applying);
        self.applied = index;
        self.assert_invariants();
    }

    /// Frees the memory of old entries. The whole window is used only while the state machine lags,
    /// or a follower of this leader.
    pub(in crate::node) fn evict_entries(&mut self) {
        let (bytes_max, durable) = (self.config.window_bytes_max, self.durability.durable());
        self.log.evict(bytes_max, durable);
        let mut unneeded = durable.min(self.applying);
        if let Role::Leader(leader) = &self.role {
            unneeded = leader.progress.values().map(Progress::matched).fold(unneeded, Index::min);
        }
        self.log.evict(bytes_max / IDLE_WINDOW_DIVISOR, unneeded);
    }

    /// The applied entries from `from` on that are not on this server's disk yet, and are therefore
    /// in memory.
    pub(crate) fn unsynced_entries(&self, from: Index, to: Index, bytes_max: u64) -> Entries {
        self.log.slice(from, to.min(self.applying), bytes_max).unwrap_or_default()
    }

    /// Takes committed entries for the state machine, one portion at a time, up to the first
    /// corrupt entry.
    ///
    /// They need not be on this server's disk. A majority has stored them, so this server receives
    /// the same entries again if it loses them in a crash. A slow disk therefore delays no client.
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
