//! The follower's side of log replication (dissertation 3.5).
//!
//! A follower processes an append in these steps:
//!
//! 1. It checks that its log contains the position that precedes the entries. If not, it rejects
//!    the append with a hint of where the logs may match.
//! 2. It skips the entries that it already has, truncates its log at the first conflicting entry,
//!    and appends the rest.
//! 3. It advances its commit index, but only over entries that are known to match the leader's.
//! 4. It acknowledges the entries once they are durable.
//!
//! The leader counts only acknowledged entries toward a commit, so a crash before step 4 loses
//! nothing on which a commit relies.

use crate::node::Node;
use crate::node::events::Event;
use crate::node::membership::Configuration;
use crate::node::message::Message;
use crate::node::replication::Entries;
use crate::node::role::{Lag, Role};
use crate::node::types::{Entry, EntryKind, Index, Member, Position};

/// An append from the leader of the current term that has passed [`Node::validate`].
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

    /// Processes the postponed appends for which the disk now has capacity.
    pub(in crate::node) fn resume_appends(&mut self) {
        while let Some((from, append)) = self.take_postponed() {
            self.process_append(from, append, false);
        }
    }

    fn process_append(&mut self, from: Member, received: AppendRequest, is_commit_notice: bool) {
        if self.snapshots.is_installing() {
            // A snapshot is about to replace the log, so nothing is appended or acknowledged.
            return;
        }
        if self.contradicts_commit(&received) {
            return self.refuse_fork(from);
        }
        let AppendRequest { previous, entries, commit, heartbeat_seq } = received;
        if previous.index < self.log.start().index {
            // The previous entry is compacted, so the consistency check is impossible. However, the
            // leader has every committed entry (leader completeness, 3.6.3), so the logs match up
            // to this server's commit index. The leader continues from there.
            self.accept(from, self.commit, commit);
            return;
        }
        // This is the consistency check (3.5). If both logs contain `previous`, they are identical
        // up to it, and appending the leader's entries preserves log matching.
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
    /// append has already triggered the acknowledgement of its position. If that acknowledgement is
    /// lost, the next heartbeat triggers another.
    fn is_commit_notice(&self, append: &AppendRequest) -> bool {
        let Role::Follower(follower) = &self.role else { return false };
        append.entries.is_empty()
            && append.commit > self.commit
            && append.heartbeat_seq <= follower.seq_acked
            && append.previous.index <= follower.verified
    }

    /// Reports once that this server lacks committed entries, when the first of them arrives.
    ///
    /// An append that was buffered in a socket while this process was paused carries a stale commit
    /// index. The commit index is therefore compared with the highest verified index, not with the
    /// end of this append.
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

    /// Returns the longest prefix of `entries` that fits on the disk. The leader resends the rest.
    ///
    /// Entries that are already in the log need no space. Entries other than commands are always
    /// accepted, because no read can be served until a new leader's empty entry is committed.
    /// Commands of earlier terms precede that entry, so they may use a reserve: see
    /// [`Node::set_earlier_terms_reserve`].
    fn take_while_fits(&mut self, mut entries: Entries) -> Entries {
        if entries.bytes() <= self.free_bytes_as_follower() {
            return entries;
        }
        let (mut free_bytes, mut reserve) =
            (self.free_bytes_as_follower(), self.space.earlier_terms_left);
        let term = self.hard_state.term;
        let mut fits = |entry: &Entry| {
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
        let fitting = entries.iter().take_while(|entry| fits(entry)).count();
        entries.truncate(fitting);
        self.space.earlier_terms_left = reserve;
        entries
    }

    /// Appends the new entries of an append that has passed the consistency check. Returns false,
    /// and appends nothing, if a configuration entry cannot be decoded.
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
        // Only a conflict truncates the log (3.5). A delayed or duplicated append may end before
        // entries that this server has already acknowledged, and those must stay.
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

    /// Removes the entries after `after`, where the first conflict with the leader's log begins.
    /// Truncating any earlier could remove acknowledged entries (microsoft/CCF#5991).
    ///
    /// A committed entry never conflicts, because the leader has all of them (3.6.3). If a
    /// configuration entry is removed, the previous configuration takes effect again (4.1).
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

    /// Records that this log matches the leader's up to `verified`, and acknowledges that index.
    ///
    /// The commit index advances no further than `verified`. Later entries may be left over from an
    /// earlier leader, and differ from those that the current leader has committed at their
    /// indexes.
    pub(in crate::node) fn accept(&mut self, from: Member, verified: Index, commit: Index) {
        if let Role::Follower(follower) = &mut self.role {
            follower.verified = follower.verified.max(verified);
        }
        self.acknowledge(from, verified);
        self.commit_to(commit.min(verified));
    }

    /// Acknowledges the log up to `verified` once it is durable. If an entry is corrupt, only the
    /// entries before it count toward a commit.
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

    /// Acknowledges a new heartbeat sequence number. This confirms only the term and not the log,
    /// so it does not wait for entries to become durable.
    fn ack_heartbeat(&mut self, from: Member, heartbeat_seq: u64) {
        if let Role::Follower(follower) = &mut self.role
            && heartbeat_seq > follower.seq_acked
        {
            follower.seq_acked = heartbeat_seq;
            self.send(from, Message::HeartbeatAck { heartbeat_seq });
        }
    }
}
