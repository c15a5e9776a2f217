//! Tells how a leader replicates each write of a client: appended, stored on a majority, committed
//! and applied. Everything is read from the leader's node after a turn.

use std::collections::VecDeque;
use std::time::Duration;

use kvstore::server::{Level, Record};
use kvstore::service::Machine;
use kvstore::store::{Class, LogCommand, command};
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
    inherited: Option<Inherited>,
    limit: RateLimit,
    /// Whether the last entries were skipped.
    is_skipping: bool,
}

/// An entry that is being followed.
struct Write {
    index: Index,
    stored_on: Vec<NodeId>,
    is_committed: bool,
    is_applied: bool,
}

/// The last write of a client in the log's previous term. It is narrated only if a majority has it
/// before it is committed. Older writes may be committed although a restarted leader does not know.
struct Inherited {
    index: Index,
    term: Term,
    /// The first entry of the present leader.
    own: Index,
    is_narrated: bool,
}

impl Narrator {
    pub(super) fn new() -> Narrator {
        let limit = RateLimit::new(ENTRIES_MAX, INTERVAL);
        Narrator {
            leading: None,
            writes: VecDeque::new(),
            inherited: None,
            limit,
            is_skipping: false,
        }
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
            self.inherited = is_leader.then(|| Inherited::find(replica)).flatten();
            return Vec::new();
        };
        let mut records = Vec::new();
        self.inherited.take_if(|entry| entry.advance(replica.node(), &mut records));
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
                self.writes.retain(|write| !write.is_applied);
                let stored_on = Vec::new();
                self.writes.push_back(Write {
                    index,
                    stored_on,
                    is_committed: false,
                    is_applied: false,
                });
            }
        }
        self.writes.drain(..self.writes.len().saturating_sub(ENTRIES_MAX as usize));
        for write in &mut self.writes {
            write.advance(replica.node(), acknowledging, &mut records);
        }
        records
    }
}

impl Inherited {
    fn find(replica: &mut Replica<Machine>) -> Option<Inherited> {
        let node = replica.node();
        let mut uncommitted = (node.commit().0 + 1..=node.last().index.0).rev().map(Index);
        let last = uncommitted.find(|index| node.term_at(*index) != Some(node.term()))?;
        let indexes = (node.commit().0 + 1..=last.0).rev().take(ENTRIES_MAX as usize).map(Index);
        let of_last_term = indexes.take_while(|index| node.term_at(*index) == node.term_at(last));
        let entry = of_last_term.collect::<Vec<_>>().into_iter().find_map(|index| {
            replica.log_entries(index, 1, 0).ok()?.pop().filter(is_from_client)
        })?;
        Some(Inherited {
            index: entry.index,
            term: entry.term,
            own: last.next(),
            is_narrated: false,
        })
    }

    /// Returns whether there is nothing more to tell.
    fn advance(&mut self, node: &Node, records: &mut Vec<Record>) -> bool {
        let (index, own) = (self.index, self.own);
        let (on, voters) = (holders(node, index), node.configuration().voters().len());
        let record = |name, text: String| {
            let record = Record::new(Level::Info, name, text).field("index", index);
            record.field("on", on.as_slice()).field("voters", voters as u64).field("own", own)
        };
        if node.commit() >= index {
            let text = format!("entry {index}: a majority has entry {own}, the leader's own");
            records.extend(self.is_narrated.then(|| record("committed", text)));
            return true;
        }
        if on.len() > voters / 2 && !std::mem::replace(&mut self.is_narrated, true) {
            let text = format!(
                "entry {index} is on {} of {voters} ({}), but it is from term {}, and this is \
                 term {}",
                on.len(),
                names(&on),
                self.term,
                node.term()
            );
            records.push(record("uncommitted", text).field("term", self.term));
        }
        false
    }
}

impl Write {
    fn advance(&mut self, node: &Node, acknowledging: &[NodeId], records: &mut Vec<Record>) {
        let voters = node.configuration().voters().len();
        let mut new = holders(node, self.index);
        new.retain(|id| !self.stored_on.contains(id));
        new.sort_by_key(|id| acknowledging.iter().position(|it| it == id));
        for id in new {
            self.stored_on.push(id);
            records.push(self.stored(id, voters));
            if self.stored_on.len() > voters / 2 {
                self.commit(node, voters, records);
            }
        }
        self.commit(node, voters, records);
    }

    fn stored(&self, id: NodeId, voters: usize) -> Record {
        let (index, count) = (self.index, self.stored_on.len());
        if self.is_committed {
            let text = format!("entry {index} to {id} too; the commit did not wait for that");
            return self.record("copied", text, voters).field("to", id);
        }
        let majority = voters / 2 + 1;
        let needs = if count < majority { format!("; it needs {majority}") } else { String::new() };
        let names = names(&self.stored_on);
        let text = format!("on {count} of {voters} ({names}): entry {index}{needs}");
        self.record("stored", text, voters)
    }

    /// Records once that the entry is committed, and once that it is applied.
    fn commit(&mut self, node: &Node, voters: usize, records: &mut Vec<Record>) {
        let index = self.index;
        if node.commit() >= index && !std::mem::replace(&mut self.is_committed, true) {
            let text = format!("entry {index}: a majority has it, so it can no longer be lost");
            records.push(self.record("committed", text, voters));
        }
        if node.applied() >= index && !std::mem::replace(&mut self.is_applied, true) {
            let text = format!("entry {index} to its copy of the data");
            records.push(self.record("applied", text, voters));
        }
    }

    fn record(&self, name: &'static str, text: String, voters: usize) -> Record {
        Record::new(Level::Info, name, text)
            .field("index", self.index)
            .field("on", self.stored_on.as_slice())
            .field("voters", voters as u64)
    }
}

/// The voters that have stored an entry, as far as the leader knows.
fn holders(node: &Node, index: Index) -> Vec<NodeId> {
    let followers = node.followers().filter(|it| it.matched >= index).map(|it| it.member);
    let members = [node.me()].into_iter().chain(followers);
    members.filter(|it| node.configuration().is_voter(*it)).map(|it| it.id).collect()
}

pub(super) fn names(ids: &[NodeId]) -> String {
    ids.iter().map(NodeId::as_str).collect::<Vec<_>>().join(" ")
}

fn is_from_client(entry: &Entry) -> bool {
    entry.kind == EntryKind::Command
        && LogCommand::with_entry(&entry.payload.bytes, |it| it.mutation.class())
            .is_ok_and(|class| class != Class::Maintenance)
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
