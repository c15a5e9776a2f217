//! After a restart, a store is as old as its snapshot until the server learns what is committed,
//! and the store of a new member is empty. It may then allow what later entries of the log forbid.
//! Reports and log lines can name keys in that state, so they first look for such entries.

use raft::node::{EntryKind, Index, RoleName, Term};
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
    /// The cluster's commit index when this server first learned it after its start.
    first_commit: Option<Index>,
}

impl UnappliedAuth {
    /// Call this after each turn.
    pub(super) fn observe(&mut self, replica: &Replica<Machine>) {
        let (node, announced) = (replica.node(), replica.announced_commit());
        // A leader's commit index is not current until it has committed an entry of its term.
        if self.first_commit.is_none()
            && (announced > Index(0) || node.role() == RoleName::Leader)
            && node.term_at(node.commit()) == Some(node.term())
        {
            self.first_commit = Some(announced.max(node.commit()));
        }
    }

    /// Succeeds if the store has every change of users and roles from before this server's start,
    /// including those that its own log lacked.
    pub(super) fn check_caught_up(
        &mut self,
        replica: &mut Replica<Machine>,
    ) -> Result<(), ServiceError> {
        let node = replica.node();
        let commit =
            self.first_commit.filter(|it| *it <= node.durable()).ok_or_else(not_caught_up)?;
        // With auth, later unapplied entries are mostly logins, which must not block a report.
        let has_auth = replica.machine().is_some_and(|it| it.store().auth().is_enabled());
        if has_auth && commit <= node.applied() { Ok(()) } else { self.check(replica) }
    }

    /// Succeeds if no entry of the log changes the store's users and roles.
    pub(super) fn check(&mut self, replica: &mut Replica<Machine>) -> Result<(), ServiceError> {
        let end = replica.status().durable;
        if replica.node().term_at(self.clear_through) != self.term {
            (self.clear_through, self.term) = (Index(0), None);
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

pub(super) fn not_caught_up() -> ServiceError {
    let message = "this server has not caught up with a leader since its start, so it cannot check \
                   permissions yet; wait, or use another server";
    ServiceError::not_applied(ErrorKind::NotReady, message)
}

fn changes_auth(command: &[u8]) -> bool {
    LogCommand::with_entry(command, |it| matches!(it.mutation, Mutation::Auth(_))) == Ok(true)
}
