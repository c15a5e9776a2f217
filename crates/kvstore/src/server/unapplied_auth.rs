//! After a restart, a store is as old as its snapshot until the server learns what is committed. It
//! may then allow what later entries of the log forbid. Only `kvctl log` and `kvctl top` show keys
//! in that state, so they first look for such entries.

use raft::node::{EntryKind, Index, Term};
use raft::replica::Replica;

use crate::service::{ErrorKind, Machine, ServiceError};
use crate::store::{LogCommand, Mutation};

/// How much of the log one request examines, so that it does not delay heartbeats.
const SCANNED_ENTRIES_MAX: u32 = 32_768;
const SCANNED_BYTES_MAX: u64 = 8 << 20;

/// The search through the entries that a server has not applied.
#[derive(Debug, Default)]
pub(super) struct UnappliedAuth {
    /// No unapplied entry up to this one changes users or roles.
    clear_through: Index,
    /// The term of that entry. If it changes, a leader has replaced entries.
    term: Option<Term>,
}

impl UnappliedAuth {
    /// Succeeds if no entry of the log changes the store's users and roles.
    pub(super) fn check(&mut self, replica: &mut Replica<Machine>) -> Result<(), ServiceError> {
        let end = replica.status().durable;
        if replica.node().term_at(self.clear_through) != self.term {
            *self = UnappliedAuth::default();
        }
        self.clear_through = self.clear_through.max(replica.node().applied());
        if self.clear_through >= end {
            return Ok(());
        }
        let entries = replica
            .log_entries(self.clear_through.next(), SCANNED_ENTRIES_MAX, SCANNED_BYTES_MAX)
            .map_err(|error| ServiceError::not_applied(ErrorKind::Internal, error.to_string()))?;
        for entry in entries.iter().take_while(|entry| entry.index <= end) {
            if entry.kind == EntryKind::Command && changes_auth(&entry.payload.bytes) {
                let message = "this server has not applied its latest users and roles, so it \
                               cannot check permissions yet; wait for a leader, or stop the server \
                               and read its log with `kvctl wal dump`";
                return Err(ServiceError::not_applied(ErrorKind::NotReady, message));
            }
            (self.clear_through, self.term) = (entry.index, Some(entry.term));
        }
        if self.clear_through < end {
            let message = "this server is still examining its log after a restart; retry";
            return Err(ServiceError::not_applied(ErrorKind::Busy, message));
        }
        Ok(())
    }
}

fn changes_auth(command: &[u8]) -> bool {
    LogCommand::with_entry(command, |it| matches!(it.mutation, Mutation::Auth(_))) == Ok(true)
}
