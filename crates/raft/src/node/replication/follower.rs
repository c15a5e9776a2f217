//! The follower's side of log replication (dissertation 3.5): it appends entries that follow a
//! position of its own log, and acknowledges them once they are durable.

use crate::node::Node;
use crate::node::events::Event;
use crate::node::membership::Configuration;
use crate::node::message::Message;
use crate::node::replication::Entries;
use crate::node::role::{Lag, Role};
use crate::node::types::{Entry, EntryKind, Index, Member, Position};

/// An append of the leader, after [`Node::validate`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::node) struct AppendRequest {
    pub(in crate::node) previous: Position,
    pub(in crate::node) entries: Entries,
    pub(in crate::node) commit: Index,
    pub(in crate::node) heartbeat_seq: u64,
}

impl Node {
    pub(in crate::node) fn on_append(&mut self, from: Member, received: AppendRequest) {
        self.follow(Some(from));
        let is_commit_notice = self.is_commit_notice(&received);
        self.ack_heartbeat(from, received.heartbeat_seq);
        if let Some(received) = self.postpone_for_disk(received) {
            self.process_append(from, received, is_commit_notice);
        }
    }

    /// Processes the appends that have waited for the disk, as far as it takes them now.
    pub(in crate::node) fn resume_appends(&mut self) {
        while let Some((from, append)) = self.take_postponed() {
            self.process_append(from, append, false);
        }
    }

    fn process_append(&mut self, from: Member, received: AppendRequest, is_commit_notice: bool) {
        if self.snapshots.is_installing() {
            // The log is about to be replaced: nothing is appended or acknowledged.
            return;
        }
        if self.contradicts_commit(&received) {
            return self.refuse_fork(from);
        }
        let AppendRequest { previous, entries, commit, heartbeat_seq } = received;
        if previous.index < self.log.start().index {
            // What precedes our log is committed, and so is all up to our commit index: the
            // leader holds the very same there.
            self.accept(from, self.commit, commit);
            return;
        }
        if !self.log.holds(previous) {
            let hint = self.log.highest_with_term_at_most(previous.index, previous.term);
            self.send(from, Message::AppendRejected { previous: previous.index, hint });
            return;
        }
        if is_commit_notice {
            self.commit_to(commit.min(previous.index));
            return self.report_lag(from, None, commit);
        }
        let next = entries.first().map(Entry::bytes);
        let entries = self.take_while_fits(entries);
        if let Some(bytes) = next.filter(|_| entries.is_empty()) {
            self.refuse_append(bytes);
            return self.send_space_refusal(from, previous, heartbeat_seq);
        }
        let verified = entries.last().map_or(previous.index, |last| last.index);
        let new = entries.iter().find(|entry| !self.log.holds(entry.position()));
        let first_new = new.map(|entry| entry.index);
        if self.take_entries(from, entries) {
            self.accept(from, verified, commit);
            self.report_lag(from, first_new, commit);
        }
    }

    /// Whether an append only raises the commit index. It needs no response, because an earlier
    /// append has requested one for its position. If that is lost, the next heartbeat repeats it.
    fn is_commit_notice(&self, append: &AppendRequest) -> bool {
        let Role::Follower(follower) = &self.role else { return false };
        append.entries.is_empty()
            && append.commit > self.commit
            && append.heartbeat_seq <= follower.seq_acked
            && append.previous.index <= follower.verified
    }

    /// Reports that this server lacks committed entries, once, when the first of them arrives. An
    /// append that waited in a socket while this process was stopped carries an old commit index,
    /// so that is compared with all that was verified since, not with this append alone.
    fn report_lag(&mut self, leader: Member, first_new: Option<Index>, commit: Index) {
        let Role::Follower(follower) = &mut self.role else { return };
        if let Some(from) = first_new.filter(|first| *first <= commit)
            && follower.lag == Lag::Unreported
        {
            follower.lag = Lag::Reported;
            self.events.push(Event::CatchingUp { leader: leader.id, from, to: commit });
        }
        follower.lag = match (commit > follower.verified, follower.lag) {
            (false, _) => Lag::None,
            (true, Lag::None) => Lag::Unreported,
            (true, lag) => lag,
        };
    }

    /// As many of the entries as fit on the disk. The leader sends the others again. Entries that
    /// the log holds already take no space. The empty entry of a new leader has a reserve, since
    /// without it nothing could even be read; and so have entries of earlier terms before it: see
    /// [`Node::set_earlier_terms_reserve`].
    fn take_while_fits(&mut self, mut entries: Entries) -> Entries {
        if entries.bytes() <= self.free_bytes_as_follower() {
            return entries;
        }
        let (mut free_bytes, mut reserve) =
            (self.free_bytes_as_follower(), self.space.earlier_terms_left);
        let term = self.hard_state.term;
        let mut has_place = |entry: &Entry| {
            if entry.kind != EntryKind::Command || self.log.holds(entry.position()) {
                return true;
            }
            let source = match entry.bytes() <= free_bytes {
                true => &mut free_bytes,
                false if entry.term < term => &mut reserve,
                false => return false,
            };
            let left = source.checked_sub(entry.bytes());
            *source = left.unwrap_or(*source);
            left.is_some()
        };
        let fitting = entries.iter().take_while(|entry| has_place(entry)).count();
        entries.truncate(fitting);
        self.space.earlier_terms_left = reserve;
        entries
    }

    /// Adds what is new of entries whose predecessor this log holds. False when they cannot be
    /// what a leader sent.
    fn take_entries(&mut self, from: Member, mut entries: Entries) -> bool {
        let known = entries.iter().take_while(|entry| self.log.holds(entry.position())).count();
        if self.repair.is_damaged() {
            entries.iter().take(known).for_each(|entry| self.accept_repair(from, entry));
        }
        let mut configurations = Vec::new();
        for entry in entries.iter().skip(known) {
            if entry.kind == EntryKind::Configuration {
                let Ok(configuration) = Configuration::decode(&entry.payload.bytes) else {
                    let reason = "it contains a configuration entry that cannot be decoded";
                    self.events.push(Event::Ignored { from, reason });
                    return false;
                };
                configurations.push((entry.index, configuration));
            }
        }
        entries.skip_first(known);
        if let Some(first) = entries.first().map(|entry| entry.index)
            && first <= self.log.last().index
        {
            self.truncate_after(first.previous());
        }
        self.free_bytes = self.free_bytes.saturating_sub(entries.bytes());
        self.log.append(entries);
        for (index, configuration) in configurations {
            self.take_configuration(index, configuration);
        }
        true
    }

    /// Removes entries that conflict with the leader's: only from the first conflicting one on
    /// (microsoft/CCF#5991), and never a committed one.
    fn truncate_after(&mut self, after: Index) {
        assert!(
            after >= self.commit,
            "a leader holds every committed entry (leader completeness), yet one conflicts \
             above {after} with commit at {}",
            self.commit
        );
        let last = self.log.last().index;
        self.log.truncate_after(after);
        let rolled_back = self.membership.truncate_after(after);
        self.durability.on_truncated(after);
        self.repair.truncate_after(after);
        if let Role::Follower(follower) = &mut self.role {
            follower.verified = follower.verified.min(after);
        }
        self.events.push(Event::Truncated { after, last });
        if rolled_back {
            let configuration = self.membership.current().clone();
            self.events
                .push(Event::MembersChanged { index: self.membership.index(), configuration });
        }
    }

    /// This log equals the leader's up to `verified`: acknowledge once it is durable, and commit
    /// as far as *this* append proves.
    pub(in crate::node) fn accept(&mut self, from: Member, verified: Index, commit: Index) {
        if let Role::Follower(follower) = &mut self.role {
            follower.verified = follower.verified.max(verified);
        }
        self.acknowledge(from, verified);
        self.commit_to(commit.min(verified));
    }

    /// Tells the leader, once that is durable, that this log equals its own up to `verified`, and
    /// that it counts only below the first entry that is damaged.
    pub(in crate::node) fn acknowledge(&mut self, leader: Member, verified: Index) {
        let matched = verified.min(self.repair.intact_through());
        self.send_when_durable(
            leader,
            if matched == verified {
                Message::AppendAccepted { matched }
            } else {
                Message::AppendAcceptedInPart { matched, verified }
            },
        );
    }

    /// Tells the leader that this server still followed it when it saw this sequence number.
    fn ack_heartbeat(&mut self, from: Member, heartbeat_seq: u64) {
        if let Role::Follower(follower) = &mut self.role
            && heartbeat_seq > follower.seq_acked
        {
            follower.seq_acked = heartbeat_seq;
            self.send(from, Message::HeartbeatAck { heartbeat_seq });
        }
    }
}
