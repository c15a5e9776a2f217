//! The scheme that each member has published for its peer URL. After a restart, the store is as old
//! as its snapshot until the server has reached a leader, for which it may need that scheme. The
//! unapplied entries of the log are therefore searched too.

use std::collections::BTreeMap;

use raft::node::{EntryKind, Index, Member};
use raft::replica::Replica;

use crate::service::Machine;
use crate::store::{LogCommand, MemberAttributes, MemberKey, Mutation};

/// How much of the log one call examines, so that it does not delay heartbeats.
const SCANNED_ENTRIES_MAX: u32 = 32_768;
const SCANNED_BYTES_MAX: u64 = 8 << 20;

#[derive(Debug, Default)]
pub(in crate::server::peer) struct PublishedSchemes {
    scanned_through: Index,
    unapplied: BTreeMap<MemberKey, (Index, MemberAttributes)>,
}

impl PublishedSchemes {
    /// Whether the member has published https. `None` if it has published nothing, or if further
    /// calls are needed to search the log.
    pub(in crate::server::peer) fn has_tls(
        &mut self,
        replica: &mut Replica<Machine>,
        member: Member,
    ) -> Option<bool> {
        let (applied, end) = (replica.node().applied(), replica.status().durable);
        self.unapplied.retain(|_, (index, _)| *index > applied);
        self.scanned_through = self.scanned_through.max(applied);
        let from = self.scanned_through.next();
        for entry in replica.log_entries(from, SCANNED_ENTRIES_MAX, SCANNED_BYTES_MAX).ok()? {
            let record = |command: &LogCommand<'_>| {
                if let Mutation::SetAttributes(set) = &command.mutation {
                    self.unapplied.insert(set.0.clone(), (entry.index, set.1.clone()));
                }
            };
            if entry.kind == EntryKind::Command {
                LogCommand::with_entry(&entry.payload.bytes, record).ok()?;
            }
            self.scanned_through = entry.index;
        }
        let key = MemberKey { id: member.id.to_string(), incarnation: member.incarnation.0 };
        let stored = replica.machine()?.store().members().of(&key.id, key.incarnation);
        let latest = self.unapplied.get(&key).map_or(stored, |(_, attributes)| attributes);
        let is_known = self.scanned_through >= end && *latest != MemberAttributes::NONE;
        is_known.then(|| latest.peer_has_tls())
    }
}
