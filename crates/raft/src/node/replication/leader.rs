//! The leader's side of log replication (dissertation 3.5): it sends each follower the entries that
//! the follower lacks, heartbeats, and its commit index.

use crate::node::election::Transfer;
use crate::node::events::Event;
use crate::node::message::Message;
use crate::node::replication::{Entries, Progress};
use crate::node::role::Role;
use crate::node::types::{Entry, EntryKind, FetchId, Index, Member, Payload, Position};
use crate::node::{FetchPurpose, Node};

/// Why a leader looks for something to send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::node) enum SendTrigger {
    /// Something happened.
    Event,
    /// Time passed, and all entries are committed: followers that do not know that are told now.
    /// Under load, the next entries carry the commit index.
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

    /// Appends an entry of this leader's own term; the disk and the followers get it at the next
    /// drain, both at the same time (10.2.1).
    pub(in crate::node) fn append_own(&mut self, kind: EntryKind, payload: Payload) {
        let index = self.log.last().index.next();
        self.log.append(Entry { index, term: self.hard_state.term, kind, payload }.into());
    }

    /// Has a leader tell `follower` the current commit index as soon as it has sent it those
    /// entries, instead of at the next tick. Call it when a client of that follower waits for them.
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

    /// Sends every follower what it lacks and may be sent now.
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
            self.send_news(member, trigger);
        }
    }

    /// Sends one message of entries, if there are any to send. True when more may follow.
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
                // It goes on as soon as the entry is found.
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

    /// Sends entries that were read back for a follower, if it still wants them.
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
            // What it follows was compacted meanwhile.
            return self.offer_if_compacted(member);
        }
        let current = |entry: &Entry| self.log.holds(entry.position());
        if entries.first().is_some_and(|first| first.index == next) && entries.iter().all(current) {
            self.send_append(member, entries.into());
        }
    }

    /// Sends what needs no entries: a heartbeat, a snapshot offer, a commit index.
    fn send_news(&mut self, member: Member, trigger: SendTrigger) {
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(progress) = leader.progress.get_mut(&member) else { return };
        if let Some(snapshot) = progress.take_offer_due() {
            self.send(member, Message::SnapshotOffer { snapshot });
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
        // One that waits for a snapshot holds no position of this log yet.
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
        let previous = Position { index, term };
        self.send(member, Message::Append { previous, entries, commit, heartbeat_seq });
    }

    /// The follower's log equals this leader's up to `verified`; it counts up to `matched`.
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
        let news = progress.on_accepted(matched, verified, start);
        progress.on_delivered(in_flight_before, &self.config);
        if progress.take_caught_up() {
            self.events.push(Event::FollowerCaughtUp { follower: from.id, at: matched });
        }
        if news {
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
        if hint.index == previous && self.log.holds(hint) {
            return self.on_follower_without_space(from);
        }
        let last = self.log.last().index;
        // Of our own log, too, nothing above the hint's term can match: go back over it at once.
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

    /// Another start of this server answers than before, over a new connection, and nothing of the
    /// earlier one comes any more. Its disk may have lost what that acknowledged: it is asked what
    /// it holds, sent what it lacks, and counted anew. What is committed stays committed.
    pub fn on_restarted(&mut self, member: Member) {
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
