//! Reads the log for users other than the protocol, such as backups and `kvctl log`.

use super::Replica;
use crate::node::{Entry, Fetch, FetchId, Index};
use crate::storage::ReadBack;
use crate::storage::state_machine::StateMachine;

/// An error from [`Replica::log_entries`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LogEntriesError {
    /// The payload of this entry is corrupt. The replica requests it from the other servers.
    #[error("entry {0} is damaged on this server's disk; requesting it from the other servers")]
    Damaged(Index),
    /// The log cannot be read. The replica stops.
    #[error("{0}")]
    Failed(String),
}

impl<M: StateMachine> Replica<M> {
    /// Returns durable or applied entries of this server's log, starting at `from`. The result is
    /// limited by `count_max` and `bytes_max`, but the first entry may exceed `bytes_max`. A
    /// corrupt payload is requested from the other servers. After any other error, the next
    /// [`run_once`](Self::run_once) stops this replica.
    ///
    /// # Errors
    /// An entry is corrupt, or the log cannot be read.
    pub fn log_entries(
        &mut self,
        from: Index,
        count_max: u32,
        bytes_max: u64,
    ) -> Result<Vec<Entry>, LogEntriesError> {
        // During a snapshot install, the log is reset before the node learns of the reset.
        let from = from.max(self.log.start().index.next());
        let count_end = Index(from.0.saturating_add(count_max.into()).saturating_sub(1));
        if from > self.node.durable() {
            return Ok(self.node.unsynced_entries(from, count_end, bytes_max).to_vec());
        }
        let to = self.node.durable().min(self.log.last().index).min(count_end);
        if from > to {
            return Ok(Vec::new());
        }
        let fetch = Fetch { id: FetchId(0), from, to, bytes_max };
        match self.on_disk(|log| log.read(&fetch)) {
            Ok(ReadBack::Entries(entries)) => Ok(entries),
            Ok(ReadBack::Lost(lost)) => {
                self.node.on_corrupt_entries(&[lost]);
                Err(LogEntriesError::Damaged(lost.position.index))
            }
            Err(error) => {
                let reason = error.to_string();
                self.log.fail_with(error);
                Err(LogEntriesError::Failed(reason))
            }
        }
    }

    /// Keeps the entries after `index` for a reader of [`log_entries`](Self::log_entries), within
    /// the same limits as for a follower that lags. `None` releases them.
    #[doc(hidden)]
    pub fn hold_log_after(&mut self, index: Option<Index>) {
        self.node.hold_log_after(index);
    }
}
