//! Tells how a server makes each read linearizable: a majority confirms the leader, and only then
//! is the read served. The steps are taken from the inputs and the completions of a turn.

use std::collections::VecDeque;
use std::time::Duration;

use kvstore::server::{Level, Record};
use kvstore::service::Machine;
use raft::Input;
use raft::node::{Message, Node, NodeId, ReadId};
use raft::replica::{Completion, Replica};

use super::narrator::names;
use crate::demo::rate_limit::RateLimit;

/// The most reads that are narrated in one [`INTERVAL`], and that are followed at a time.
const READS_MAX: u32 = 8;
const INTERVAL: Duration = Duration::from_secs(2);

pub(super) struct ReadNarrator {
    reads: VecDeque<Read>,
    limit: RateLimit,
    /// The heartbeats that the inputs of this turn acknowledge, with their senders.
    acknowledged: Vec<(NodeId, u64)>,
    /// On a leader, the number of the first heartbeat of this turn.
    next_heartbeat: Option<u64>,
}

/// A read that is being followed.
struct Read {
    id: ReadId,
    is_announced: bool,
    /// The first heartbeat that confirms it. A follower has none.
    heartbeat: Option<u64>,
    confirmed_by: Vec<NodeId>,
}

impl ReadNarrator {
    pub(super) fn new() -> ReadNarrator {
        let (reads, acknowledged, next_heartbeat) = Default::default();
        let limit = RateLimit::new(READS_MAX, INTERVAL);
        ReadNarrator { reads, limit, acknowledged, next_heartbeat }
    }

    pub(super) fn before_turn(&mut self, node: &Node, inputs: &[Input]) {
        self.next_heartbeat = node.heartbeat_seq().map(|latest| latest + 1);
        self.acknowledged.clear();
        for input in inputs {
            match input {
                Input::Read(id) if self.limit.admit() => {
                    let (is_announced, heartbeat, confirmed_by) = Default::default();
                    self.reads.push_back(Read { id: *id, is_announced, heartbeat, confirmed_by });
                }
                Input::Message(it) if it.term == node.term() => {
                    if let Message::HeartbeatAck { heartbeat_seq } = it.message {
                        self.acknowledged.push((it.from.id, heartbeat_seq));
                    }
                }
                _ => {}
            }
        }
        self.reads.drain(..self.reads.len().saturating_sub(READS_MAX as usize));
    }

    /// Returns what has happened in the turn.
    pub(super) fn after_turn(&mut self, replica: &Replica<Machine>) -> Vec<Record> {
        let (node, mut records) = (replica.node(), Vec::new());
        self.reads.retain_mut(|read| {
            let end = replica.completions().iter().find(|it| ended_read(it) == Some(read.id));
            if matches!(end, None | Some(Completion::ReadReady(_))) {
                read.announce(node, self.next_heartbeat, &mut records);
                let confirming = self.acknowledged.iter();
                confirming.for_each(|&(id, seq)| records.extend(read.confirm(node, id, seq)));
            }
            records.extend(end.and_then(|end| read.end(node, end)));
            end.is_none()
        });
        records
    }
}

impl Read {
    fn announce(&mut self, node: &Node, next_heartbeat: Option<u64>, records: &mut Vec<Record>) {
        let is_new = !std::mem::replace(&mut self.is_announced, true);
        let (commit, term) = (node.commit(), node.term());
        let record = |text| Record::new(Level::Info, "read", text).field("term", term);
        match (next_heartbeat, node.leader()) {
            (Some(_), _) if self.heartbeat.is_some() => {}
            (Some(heartbeat), _) if node.term_at(commit) == Some(term) => {
                self.heartbeat = Some(heartbeat);
                let text = format!("at entry {commit}; checking that it still leads term {term}");
                records.push(record(text).field("index", commit));
                records.extend(self.confirm(node, node.me().id, heartbeat));
            }
            (Some(_), _) if is_new => {
                records.push(record(format!("waits until an entry of term {term} is committed")));
            }
            (None, Some(leader)) if is_new => {
                let text = format!("asking the leader {leader} for its commit index");
                records.push(record(text).field("leader", leader));
            }
            _ => {}
        }
    }

    /// Counts a voter that has acknowledged a heartbeat, unless a majority has done so already.
    fn confirm(&mut self, node: &Node, id: NodeId, acknowledged: u64) -> Option<Record> {
        let voters = Vec::from_iter(node.configuration().voters().iter().map(|it| it.member.id));
        let majority = voters.len() / 2 + 1;
        let is_counted = voters.contains(&id) && !self.confirmed_by.contains(&id);
        if acknowledged < self.heartbeat? || !is_counted || self.confirmed_by.len() >= majority {
            return None;
        }
        self.confirmed_by.push(id);
        let (count, by) = (self.confirmed_by.len(), self.confirmed_by.as_slice());
        let needs = if count < majority { format!("; it needs {majority}") } else { String::new() };
        let text = format!("by {count} of {} ({}){needs}", voters.len(), names(by));
        let record = Record::new(Level::Info, "confirmed", text);
        Some(record.field("by", by).field("voters", voters.as_slice()))
    }

    fn end<R>(&self, node: &Node, end: &Completion<R>) -> Option<Record> {
        let index = node.applied();
        match end {
            Completion::ReadReady(_) => {
                let text = format!("the read from its copy of the data, at entry {index}");
                Some(Record::new(Level::Info, "served", text).field("index", index))
            }
            Completion::ReadLost(..) if self.is_announced => {
                let text = "the read, because the leadership has changed";
                Some(Record::new(Level::Info, "abandoned", text))
            }
            _ => None,
        }
    }
}

fn ended_read<R>(completion: &Completion<R>) -> Option<ReadId> {
    match completion {
        Completion::ReadReady(id)
        | Completion::ReadLost(id, _)
        | Completion::ReadRefused(id, _) => Some(*id),
        _ => None,
    }
}
