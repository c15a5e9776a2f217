//! Tells how a leader replicates each write of a client: appended, stored on a majority, committed.
//! Everything is read from the leader's node after a turn.

use std::collections::VecDeque;
use std::time::Duration;

use kvstore::server::{Level, Record};
use kvstore::service::Machine;
use kvstore::store::command::{self, LogCommand};
use raft::node::{Entry, EntryKind, Index, Node, NodeId, RoleName, Term};
use raft::replica::Replica;

use crate::demo::rate_limit::RateLimit;

/// The most entries that are examined in one [`INTERVAL`], and that are followed at a time.
const ENTRIES_MAX: u32 = 16;
const INTERVAL: Duration = Duration::from_secs(2);

/// The longest command text, in bytes.
const COMMAND_BYTES_MAX: usize = 80;

pub(super) struct Narrator {
    /// The term that this server leads, and the last entry that was examined in it.
    leading: Option<(Term, Index)>,
    writes: VecDeque<Write>,
    limit: RateLimit,
    /// Whether the last entries were skipped.
    is_skipping: bool,
}

/// An entry that is being followed.
struct Write {
    index: Index,
    stored_on: Vec<NodeId>,
    is_committed: bool,
}

impl Narrator {
    pub(super) fn new() -> Narrator {
        let limit = RateLimit::new(ENTRIES_MAX, INTERVAL);
        Narrator { leading: None, writes: VecDeque::new(), limit, is_skipping: false }
    }

    /// Returns what has happened since the last call. `acknowledging` lists the senders of the
    /// acknowledgements since then, in the order of their arrival.
    pub(super) fn observe(
        &mut self,
        replica: &mut Replica<Machine>,
        acknowledging: &[NodeId],
    ) -> Vec<Record> {
        let node = replica.node();
        let (term, durable) = (node.term(), node.durable());
        let is_leader = node.role() == RoleName::Leader;
        let examined = self.leading.filter(|(led, _)| *led == term).map(|(_, index)| index);
        self.leading = is_leader.then_some((term, durable));
        let Some(examined) = examined.filter(|_| is_leader) else {
            self.writes.clear();
            return Vec::new();
        };
        let mut records = Vec::new();
        for index in (examined.0 + 1..=durable.0).map(Index) {
            let is_admitted = self.limit.admit();
            let was_skipping = std::mem::replace(&mut self.is_skipping, !is_admitted);
            if !is_admitted {
                let text = "writes that arrive too fast to be narrated";
                records.extend((!was_skipping).then(|| Record::new(Level::Info, "skipping", text)));
                break;
            }
            // The replica handles a failed read itself, in its next turn.
            let entries = replica.log_entries(index, 1, 0).unwrap_or_default();
            if let Some(entry) = entries.first().filter(|entry| is_from_client(entry)) {
                records.push(appended(entry));
                // A follower that returns is not reported once for every write that it missed.
                self.writes.retain(|write| !write.is_committed);
                self.writes.push_back(Write { index, stored_on: Vec::new(), is_committed: false });
            }
        }
        self.writes.drain(..self.writes.len().saturating_sub(ENTRIES_MAX as usize));
        for write in &mut self.writes {
            write.advance(replica.node(), acknowledging, &mut records);
        }
        records
    }
}

impl Write {
    fn advance(&mut self, node: &Node, acknowledging: &[NodeId], records: &mut Vec<Record>) {
        let configuration = node.configuration();
        let voters = configuration.voters().len();
        let followers = node.followers().filter(|it| it.matched >= self.index);
        let holders = [node.me()].into_iter().chain(followers.map(|it| it.member));
        let holders = holders.filter(|it| configuration.is_voter(*it)).map(|it| it.id);
        let mut new: Vec<NodeId> = holders.filter(|id| !self.stored_on.contains(id)).collect();
        new.sort_by_key(|id| acknowledging.iter().position(|it| it == id));
        for id in new {
            self.stored_on.push(id);
            records.push(self.stored(voters));
            if self.stored_on.len() > voters / 2 {
                records.extend(self.commit(node, voters));
            }
        }
        records.extend(self.commit(node, voters));
    }

    fn stored(&self, voters: usize) -> Record {
        let (index, count) = (self.index, self.stored_on.len());
        let names = self.stored_on.iter().map(NodeId::as_str).collect::<Vec<_>>().join(" ");
        let majority = voters / 2 + 1;
        let needs = if count < majority { format!("; it needs {majority}") } else { String::new() };
        let text = format!("on {count} of {voters} ({names}): entry {index}{needs}");
        self.record("stored", text, voters)
    }

    /// Returns the record of the commit once.
    fn commit(&mut self, node: &Node, voters: usize) -> Option<Record> {
        if self.is_committed || node.commit() < self.index {
            return None;
        }
        self.is_committed = true;
        let text = format!("entry {}: a majority has it, so it can no longer be lost", self.index);
        Some(self.record("committed", text, voters))
    }

    fn record(&self, name: &'static str, text: String, voters: usize) -> Record {
        Record::new(Level::Info, name, text)
            .field("index", self.index)
            .field("on", self.stored_on.as_slice())
            .field("voters", voters as u64)
    }
}

fn is_from_client(entry: &Entry) -> bool {
    entry.kind == EntryKind::Command
        && LogCommand::from_bytes(&entry.payload.bytes).is_ok_and(|it| !it.body.is_maintenance())
}

fn appended(Entry { index, term, payload, .. }: &Entry) -> Record {
    let mut command = command::describe(&payload.bytes);
    if command.len() > COMMAND_BYTES_MAX {
        command.truncate(command.floor_char_boundary(COMMAND_BYTES_MAX));
        command.push_str("...");
    }
    Record::new(Level::Info, "appended", format!("entry {index} in term {term}: {command}"))
        .field("index", *index)
        .field("term", *term)
        .field("command", command)
}
