//! The leader's side of log replication (dissertation 3.5).
//!
//! The leader sends each follower the entries that it lacks, heartbeats, and the commit index. It
//! first probes for the last position that both logs have in common, and then pipelines the entries
//! after that position (10.2.2). It never overwrites or removes entries at the end of its own log.

use crate::node::election::Transfer;
use crate::node::events::Event;
use crate::node::message::Message;
use crate::node::replication::{Entries, Progress};
use crate::node::role::Role;
use crate::node::types::{Entry, EntryKind, FetchId, Index, Member, Payload, Position};
use crate::node::{FetchPurpose, Node};

/// The reason why a leader checks for messages to send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::node) enum SendTrigger {
    /// The node has processed an input, or a tick has passed while entries are uncommitted.
    Event,
    /// A tick has passed and all entries are committed, so followers with a stale commit index are
    /// sent the current one. Under load, the next entries carry it instead.
    Tick,
}

impl Node {
    pub(in crate::node) fn tick_leader(&mut self) {
        let (commit, silent_max) = (self.commit, self.config.election_ticks_min);
        let Role::Leader(leader) = &mut self.role else { return };
        leader.progress.values_mut().for_each(|progress| progress.tick(silent_max));
        leader.heartbeat_elapsed += 1;
        if leader.heartbeat_elapsed >= self.config.heartbeat_ticks {
            leader.heartbeat_elapsed = 0;
            // Reads must wait until an entry of this term is committed (6.4).
            if commit >= leader.term_start {
                leader.pending_reads.begin(commit);
            } else {
                leader.pending_reads.begin_without_reads();
            }
            leader.progress.values_mut().for_each(Progress::on_heartbeat);
            leader.transfer.iter_mut().for_each(Transfer::on_heartbeat);
            self.confirm_reads();
        }
        self.check_quorum();
        self.tick_transfer();
        self.tick_change();
        let is_idle = self.commit == self.log.last().index;
        self.replicate(if is_idle { SendTrigger::Tick } else { SendTrigger::Event });
    }

    /// Appends an entry of the current term. The next drain passes it to the disk and to the
    /// followers in parallel (10.2.1).
    pub(in crate::node) fn append_own(&mut self, kind: EntryKind, payload: Payload) {
        let index = self.log.last().index.next();
        self.log.append(Entry { index, term: self.hard_state.term, kind, payload }.into());
    }

    /// Makes a leader send the current commit index to `follower` as soon as it has sent the
    /// entries up to that index, instead of at the next tick. Call it when a client of that
    /// follower waits for those entries.
    pub fn expedite_commit(&mut self, follower: Member) {
        if let Role::Leader(leader) = &mut self.role
            && let Some(progress) = leader.progress.get_mut(&follower)
        {
            progress.await_commit(self.commit);
        }
    }

    /// Changes [`Config::in_flight_bytes_max`](crate::node::Config::in_flight_bytes_max).
    pub fn set_in_flight_bytes_max(&mut self, bytes: u64) {
        self.config.in_flight_bytes_max = bytes;
    }

    /// Sends each follower the messages that are due, within the limits of flow control.
    pub(in crate::node) fn replicate(&mut self, trigger: SendTrigger) {
        let Role::Leader(leader) = &self.role else { return };
        let (last, start) = (self.log.last().index, self.log.start().index);
        let (heartbeat_seq, commit) = (leader.pending_reads.heartbeat_seq(), self.commit);
        let lacks = |progress: &Progress| {
            progress.next() <= start
                || progress.may_send(last, u64::MAX)
                || progress.is_offer_due()
                || progress.lacks_heartbeat(heartbeat_seq)
                || progress.lacks_awaited_commit()
                || trigger == SendTrigger::Tick && progress.lacks_commit(commit)
        };
        let behind = leader.progress.iter().filter(|(_, progress)| lacks(progress));
        let members: Vec<Member> = behind.map(|(member, _)| *member).collect();
        for member in members {
            self.offer_if_compacted(member);
            while !self.withholds_log_from(member) && self.send_entries(member) {}
            self.send_control_messages(member, trigger);
        }
    }

    /// Sends one append with entries, if possible. Returns whether it did, in which case more may
    /// follow.
    fn send_entries(&mut self, member: Member) -> bool {
        let last = self.log.last().index;
        let Role::Leader(leader) = &mut self.role else { return false };
        let total: u64 = leader.progress.values().map(Progress::in_flight_bytes).sum();
        let Some(progress) = leader.progress.get_mut(&member) else { return false };
        let others = total - progress.in_flight_bytes();
        let left = self.config.in_flight_total_bytes_max.saturating_sub(others);
        if !progress.may_send(last, progress.window_bytes(&self.config).min(left)) {
            return false;
        }
        let from = progress.next();
        let Some(entries) = self.log.slice(from, last, self.config.message_bytes_max) else {
            if self.repair.is_corrupt(from) {
                // Replication resumes once the entry is repaired.
                return false;
            }
            let to = self.log.window_first().previous();
            let fetch = self.new_fetch(from, to, self.config.message_bytes_max);
            if let Role::Leader(leader) = &mut self.role
                && let Some(progress) = leader.progress.get_mut(&member)
            {
                progress.on_fetch(fetch);
            }
            self.fetching.insert(fetch, FetchPurpose::Follower(member));
            return false;
        };
        self.send_append(member, entries);
        true
    }

    /// Sends entries that were read from the disk, if they are still the next ones for the
    /// follower.
    pub(in crate::node) fn on_fetched_for_follower(
        &mut self,
        member: Member,
        id: FetchId,
        entries: Vec<Entry>,
    ) {
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(progress) = leader.progress.get_mut(&member) else { return };
        if !progress.on_fetched(id) {
            return;
        }
        let next = progress.next();
        if next <= self.log.start().index {
            // The log was compacted past these entries during the read.
            return self.offer_if_compacted(member);
        }
        let current = |entry: &Entry| self.log.holds(entry.position());
        if entries.first().is_some_and(|first| first.index == next) && entries.iter().all(current) {
            self.send_append(member, entries.into());
        }
    }

    /// Sends a snapshot offer if one is due, and an empty append if a heartbeat or a new commit
    /// index is due.
    fn send_control_messages(&mut self, member: Member, trigger: SendTrigger) {
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(progress) = leader.progress.get_mut(&member) else { return };
        if let Some(snapshot) = progress.take_offer_due() {
            self.send_offer(member, snapshot);
        }
        let Role::Leader(leader) = &self.role else { return };
        let Some(progress) = leader.progress.get(&member) else { return };
        let due = progress.lacks_heartbeat(leader.pending_reads.heartbeat_seq())
            || progress.lacks_awaited_commit()
            || trigger == SendTrigger::Tick && progress.lacks_commit(self.commit);
        if due {
            self.send_append(member, Entries::default());
        }
    }

    pub(in crate::node) fn send_append(&mut self, member: Member, entries: Entries) {
        let commit = self.commit;
        let Role::Leader(leader) = &mut self.role else { return };
        let heartbeat_seq = leader.pending_reads.heartbeat_seq();
        let Some(progress) = leader.progress.get_mut(&member) else { return };
        // A follower that needs a snapshot has no known position in this log, so the start of the
        // log is used.
        let index = match progress.needs_snapshot() {
            true => self.log.start().index,
            false => progress.next().previous(),
        };
        let term = self.log.term(index).unwrap_or_default();
        assert!(
            self.log.holds(Position { index, term }),
            "a leader's next entry for a follower, {index} + 1, follows one of its log"
        );
        let sent = entries.last().map(|last| (last.index, entries.bytes()));
        progress.on_sent(sent, commit, heartbeat_seq);
        let (previous, tag) = (Position { index, term }, self.tags.get(term));
        self.send(member, Message::Append { previous, tag, entries, commit, heartbeat_seq });
    }

    /// Handles an acknowledgement. The follower's log matches this log up to `verified`, and counts
    /// toward a commit up to `matched`.
    pub(in crate::node) fn on_append_accepted(
        &mut self,
        from: Member,
        matched: Index,
        verified: Index,
    ) {
        let (start, last) = (self.log.start().index, self.log.last().index);
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(progress) = leader.progress.get_mut(&from) else { return };
        progress.mark_active();
        if matched.max(verified) > last {
            let reason = "it acknowledged an entry that was never sent";
            self.events.push(Event::Ignored { from, reason });
            return;
        }
        let in_flight_before = progress.in_flight_bytes();
        let has_advanced = progress.on_accepted(matched, verified, start);
        progress.on_delivered(in_flight_before, &self.config);
        if progress.take_caught_up() {
            self.events.push(Event::FollowerCaughtUp { follower: from.id, at: matched });
        }
        if has_advanced {
            self.advance_commit();
        }
        self.promote_if_caught_up(from);
    }

    pub(in crate::node) fn on_append_rejected(
        &mut self,
        from: Member,
        previous: Index,
        hint: Position,
    ) {
        // If the hint is the rejected position itself, the logs match and the follower's disk is
        // full.
        if hint.index == previous && self.log.holds(hint) {
            return self.on_follower_without_space(from);
        }
        let last = self.log.last().index;
        // The follower's terms up to the hint are at most `hint.term`, so no entry of a later term
        // in this log can match. The next probe skips all of them.
        let agree = self.log.highest_with_term_at_most(hint.index, hint.term);
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(progress) = leader.progress.get_mut(&from) else { return };
        progress.mark_active();
        let next = agree.index.next();
        if progress.on_rejected(previous, next) && progress.on_lagging(last) {
            let from_index = progress.next();
            self.events.push(Event::FollowerLags { follower: from.id, from: from_index, to: last });
        }
    }

    /// Reports that another process speaks for `member`, usually because it has restarted. Call it
    /// once the new process has connected and no more messages of the previous one can arrive.
    ///
    /// The new process may lack entries that the previous one acknowledged. The leader therefore
    /// probes its log again, and counts only new acknowledgements. The commit index does not
    /// decrease. A vote for the previous process is not granted to the new one.
    pub fn on_restarted(&mut self, member: Member) {
        self.is_vote_repeatable &= self.hard_state.vote != Some(member);
        let last = self.log.last().index;
        if let Role::Leader(leader) = &mut self.role
            && let Some(progress) = leader.progress.get_mut(&member)
        {
            progress.on_restarted(last);
            leader.contenders.remove(&member);
        }
        self.assert_invariants();
    }
}
