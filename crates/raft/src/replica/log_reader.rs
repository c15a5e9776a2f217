//! Reads the log for users other than the protocol, such as backups and `kvctl log`.

use super::Replica;
use crate::node::{Entry, Fetch, FetchId, Index};
use crate::storage::ReadBack;
use crate::storage::state_machine::StateMachine;

/// Why entries cannot be shown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LogEntriesError {
    /// The payload of this one is damaged. The other servers are asked for it.
    #[error("entry {0} is damaged on this server's disk; requesting it from the other servers")]
    Damaged(Index),
    /// The log cannot be read. The replica ends.
    #[error("{0}")]
    Failed(String),
}

impl<M: StateMachine> Replica<M> {
    /// Durable or applied entries of this server's log, from `from` on: at most `count_max`, and
    /// the first of them even if it has more than `bytes_max`. A damaged payload is requested from
    /// the other servers. After any other error, the next [`run_once`](Self::run_once) stops this
    /// replica.
    ///
    /// # Errors
    /// They cannot be read.
    pub fn log_entries(
        &mut self,
        from: Index,
        count_max: u32,
        bytes_max: u64,
    ) -> Result<Vec<Entry>, LogEntriesError> {
        // A snapshot that is being put in place has begun the log anew before the node knows it.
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
    /// the same limits as for a follower that lags. `None` ends that.
    #[doc(hidden)]
    pub fn hold_log_after(&mut self, index: Option<Index>) {
        self.node.hold_log_after(index);
    }
}
