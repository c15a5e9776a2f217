//! Repairs entries with corrupt payloads by fetching them from other members, following
//! "Protocol-Aware Recovery for Consensus-Based Storage" (Alagappan et al., FAST 2018).
//!
//! # Safety
//!
//! A server must not truncate its log at a corrupt entry. It may have acknowledged that entry and
//! later ones, and without them it could vote for a candidate that lacks committed entries.
//!
//! The log stores the index, term and checksum of each entry separately from its payload, so the
//! server still knows which entries it has. A corrupt entry counts as present when logs are
//! compared in an election (dissertation 3.6.1). Until it is repaired, the server acknowledges and
//! applies only the entries before it, and does not campaign. A leader does not count its own log
//! from that entry on.
//!
//! An index and a term identify the same entry on every server (Log Matching). Any member can
//! therefore supply the entry, no leader is needed, and repair messages are valid in any term.
//!
//! # Steps
//!
//! 1. The server requests its corrupt entries from one member at a time.
//! 2. It accepts a copy only if the position, kind, length and checksum match.
//! 3. The next append writes the copy back to the log.
//! 4. When that append is durable, the entry counts again and is acknowledged.
//!
//! If no member has the entry any more, a snapshot that covers it replaces the repair.

use super::corrupt_entries::{OfferResult, Repair};
use super::repair_requests::{RepairRequests, RoundResult};
use crate::node::events::{DamageEvent, Event, StepDown};
use crate::node::membership::Configuration;
use crate::node::message::Message;
use crate::node::role::Role;
use crate::node::types::{
    CorruptEntry, Entry, EntryKind, FetchId, Index, Member, Position, Ticket,
};
use crate::node::{FetchPurpose, Node};

/// The maximum number of positions in one request or response.
pub(in crate::node) const POSITIONS_MAX: usize = 128;

impl Node {
    /// Reports log entries whose payloads are corrupt on the disk.
    ///
    /// A candidate abandons its campaign. A leader that has already applied the entries continues
    /// to lead, because its state machine has their effects, but it no longer counts its own log
    /// from the first of them on. A leader that has not applied them can neither apply nor
    /// replicate them, and steps down.
    pub fn on_corrupt_entries(&mut self, corrupt: &[CorruptEntry]) {
        let (start, me) = (self.log.start().index, self.config.me);
        if self.snapshots.is_installing() {
            // The snapshot that is being installed may replace these entries.
            return;
        }
        let mut has_new = false;
        for corrupt in corrupt {
            let Position { index, .. } = corrupt.position;
            if index <= start || !self.log.holds(corrupt.position) || self.repair.is_corrupt(index)
            {
                continue;
            }
            has_new = true;
            self.repair.corrupt.insert(index, *corrupt);
            // An entry that is still cached in memory is repaired from that copy.
            let held = self.log.slice(index, index, 0).unwrap_or_default();
            for entry in &held {
                self.repair.offer(me, entry);
            }
        }
        if !has_new {
            return;
        }
        self.compact_corrupt_entries();
        self.repair.requests = RepairRequests::default();
        self.report_corruption();
        // The entries up to `applying` were already passed to the state machine.
        let applying = self.applying;
        match &self.role {
            Role::Leader(_) if self.repair.wanted_from(applying.next()).next().is_some() => {
                self.step_down(StepDown::Damaged);
            }
            Role::PreCandidate(_) | Role::Candidate(_) => self.follow(None),
            Role::Leader(_) | Role::Follower(_) => {}
        }
        self.assert_invariants();
    }

    /// Reports that a fetch failed because its first entry is corrupt.
    pub fn on_fetch_corrupt(&mut self, id: FetchId, corrupt: CorruptEntry) {
        let purpose = self.fetching.remove(&id);
        self.on_corrupt_entries(&[corrupt]);
        match purpose {
            Some(FetchPurpose::Repair(member)) => {
                self.send_repair_response(member, Vec::new(), vec![corrupt.position]);
            }
            Some(FetchPurpose::Follower(member)) => {
                if let Role::Leader(leader) = &mut self.role
                    && let Some(progress) = leader.progress.get_mut(&member)
                {
                    progress.on_fetched(id);
                }
            }
            Some(FetchPurpose::Apply) | None => {}
        }
    }

    pub(in crate::node) fn report_corruption(&mut self) {
        let positions = || self.repair.corrupt().map(|corrupt| corrupt.position.index);
        let (Some(first), Some(last)) = (positions().next(), positions().next_back()) else {
            return;
        };
        let entries = self.repair.count();
        let asked = self.members_to_ask().iter().map(|member| member.id).collect();
        self.events.push(Event::Damage(DamageEvent::Found { entries, first, last, asked }));
    }

    /// The highest index up to which this server's log is both durable and intact.
    pub(in crate::node) fn verified_index(&self) -> Index {
        self.durability.durable().min(self.repair.intact_through())
    }

    /// Whether no configuration entry of the log is corrupt.
    ///
    /// Otherwise the last readable configuration may be outdated. It is still used to select the
    /// members to ask for repairs. That is safe, because a server with corrupt entries does not
    /// campaign and acknowledges nothing beyond them.
    #[must_use]
    pub fn knows_configuration(&self) -> bool {
        self.repair.corrupt().all(|corrupt| corrupt.kind != EntryKind::Configuration)
    }

    /// The last corrupt entry that no member has supplied, and that a local snapshot or a member's
    /// snapshot can cover. A snapshot at this index or later makes the repair of all entries up to
    /// it unnecessary.
    #[must_use]
    pub fn snapshot_wanted(&self) -> Option<Index> {
        self.repair.snapshot_wanted
    }

    /// The other members. The leader comes first, because it is known to be running. It is included
    /// even if the configuration that lists it is corrupt.
    fn members_to_ask(&self) -> Vec<Member> {
        let me = self.config.me;
        let leader = self.known_leader();
        let mut members: Vec<Member> =
            self.membership.current().members().filter(|member| *member != me).collect();
        members.retain(|member| Some(*member) != leader);
        members.splice(0..0, leader.filter(|leader| *leader != me));
        members
    }

    pub(in crate::node) fn tick_repair(&mut self) {
        if self.repair.is_damaged() {
            self.repair.ticks = self.repair.ticks.saturating_add(1);
            self.repair.requests.tick(self.config.heartbeat_ticks);
        }
    }

    /// Requests corrupt entries from one member at a time, with one request in flight. The next
    /// request waits until the previous response is written, so that a slow disk is not flooded.
    pub(in crate::node) fn request_repairs(&mut self) {
        let is_idle = self.repair.found.is_empty() && self.repair.writing.is_empty();
        if !self.repair.is_damaged() || !is_idle || self.snapshots.is_installing() {
            return;
        }
        if self.repair.requests.is_due() {
            let members = self.members_to_ask();
            self.repair.requests.begin(members);
        }
        while let Some((member, from)) = self.repair.requests.next_to_ask() {
            let mut bytes = 0;
            let fits = |corrupt: &&CorruptEntry| {
                let first = bytes == 0;
                bytes += corrupt.bytes + Entry::OVERHEAD_BYTES;
                first || bytes <= self.config.message_bytes_max
            };
            let wanted = self.repair.wanted_from(from).take(POSITIONS_MAX).take_while(fits);
            let positions: Vec<Position> = wanted.map(|corrupt| corrupt.position).collect();
            if positions.is_empty() {
                self.repair.requests.next_member();
                continue;
            }
            let indexes = positions.iter().map(|position| position.index);
            self.repair.requests.on_requested(indexes.collect());
            self.send(member, Message::RepairRequest { positions });
            return;
        }
        if let Some(result) = self.repair.requests.end(&self.config) {
            self.on_repair_round_ended(result);
        }
    }

    /// Handles the end of a round in which all members were asked and some entries remain corrupt.
    fn on_repair_round_ended(&mut self, result: RoundResult) {
        self.report_repaired();
        let RoundResult { compacted, is_first_failure } = result;
        // A member that has compacted an entry has a snapshot that covers it. A local snapshot can
        // cover the entries that this server has applied.
        let applied = self.applied;
        let covered_to = compacted.max(applied);
        let covered = self.repair.corrupt().rfind(|corrupt| corrupt.position.index <= covered_to);
        self.repair.snapshot_wanted = covered.map(|corrupt| corrupt.position.index);
        let mut others = self
            .repair
            .corrupt()
            .map(|corrupt| corrupt.position.index)
            .filter(|corrupt| *corrupt > applied);
        if is_first_failure && let Some(first) = others.next() {
            let entries = 1 + others.count() as u64;
            self.events.push(Event::Damage(DamageEvent::Unrecoverable { entries, first }));
        }
    }

    pub(in crate::node) fn on_repair_response(
        &mut self,
        from: Member,
        entries: &[Entry],
        missing: &[Position],
        compacted: Index,
    ) {
        for entry in entries {
            self.accept_repair(from, entry);
        }
        let answered = entries.iter().map(|entry| entry.index);
        let answered = answered.chain(missing.iter().map(|position| position.index));
        self.repair.requests.on_response(from, answered, compacted);
    }

    /// Uses `entry` as a repair if it matches a corrupt entry. It comes from a repair response or
    /// from the leader's append.
    pub(in crate::node) fn accept_repair(&mut self, from: Member, entry: &Entry) {
        let unreadable = entry.kind == EntryKind::Configuration
            && Configuration::decode(&entry.payload.bytes).is_err();
        match self.repair.offer(from, entry) {
            OfferResult::Accepted if unreadable => {
                self.repair.found.remove(&entry.index);
                let reason = "its copy of a damaged configuration entry cannot be decoded";
                self.events.push(Event::Ignored { from, reason });
            }
            OfferResult::Mismatch => {
                let reason = "its copy of a damaged entry does not match the original";
                self.events.push(Event::Ignored { from, reason });
            }
            OfferResult::Accepted | OfferResult::NotWanted => {}
        }
    }

    /// Takes the repaired entries that the append with `ticket` writes back, and adopts any
    /// configurations among them.
    pub(in crate::node) fn take_repairs(&mut self, ticket: Ticket) -> Vec<Entry> {
        let entries = self.repair.take_found(ticket);
        let members_before = self.membership.current().clone();
        for entry in entries.iter().filter(|entry| entry.kind == EntryKind::Configuration) {
            if let Ok(configuration) = Configuration::decode(&entry.payload.bytes) {
                self.membership.insert(entry.index, configuration);
            }
        }
        self.report_members_if_changed(&members_before);
        entries
    }

    pub(in crate::node) fn has_repairs(&self) -> bool {
        !self.repair.found.is_empty() && !self.snapshots.is_installing()
    }

    /// Handles the completion of the append with `ticket`. The entries that it repaired are
    /// durable, so they may be acknowledged and counted toward a commit again.
    pub(in crate::node) fn on_repairs_durable(&mut self, ticket: Ticket) {
        if !self.repair.on_written(ticket) {
            return;
        }
        self.end_repair_if_intact();
        self.acknowledge_repaired();
    }

    /// Ends the repair when no entry is corrupt any more.
    fn end_repair_if_intact(&mut self) {
        if !self.repair.is_damaged() {
            self.report_repaired();
            self.repair = Repair::default();
        }
    }

    /// Handles a compaction, before which the log was intact up to `intact_through`. If corrupt
    /// entries were compacted, the entries after them count again.
    pub(in crate::node) fn on_corrupt_entries_compacted(&mut self, intact_through: Index) {
        if self.repair.intact_through() > intact_through {
            self.end_repair_if_intact();
            self.acknowledge_repaired();
        }
    }

    /// Acknowledges the entries that a corrupt entry had held back, without waiting for the next
    /// append. On a leader, they may advance the commit index.
    fn acknowledge_repaired(&mut self) {
        if let Role::Follower(follower) = &self.role
            && let Some(leader) = follower.leader
            && follower.verified > Index(0)
            && !self.snapshots.is_installing()
        {
            self.acknowledge(leader, follower.verified);
        }
        self.advance_commit();
    }

    fn report_repaired(&mut self) {
        let (left, ticks) = (self.repair.count(), self.repair.ticks);
        for (from, entries) in std::mem::take(&mut self.repair.unreported) {
            let repaired = DamageEvent::Repaired { entries, from, left, ticks };
            self.events.push(Event::Damage(repaired));
        }
    }

    /// Responds to another member's request for entries. If the first entry is only on the disk, it
    /// is read first. Otherwise the response covers as many positions as possible without a disk
    /// read, within the message size limit. The member requests the remainder again.
    pub(in crate::node) fn on_repair_request(&mut self, from: Member, positions: &[Position]) {
        if self.snapshots.is_installing() {
            // The log may be being replaced. The requester times out and asks the next member.
            return;
        }
        let busy = FetchPurpose::Repair(from);
        if self.fetching.values().any(|purpose| *purpose == busy) {
            return;
        }
        let (mut entries, mut missing, mut bytes) = (Vec::new(), Vec::new(), 0);
        for (number, position) in positions.iter().enumerate() {
            let index = position.index;
            let in_memory = index >= self.log.window_first();
            let exists = index > self.log.start().index && self.log.holds(*position);
            if !exists || !in_memory && self.repair.is_corrupt(index) {
                missing.push(*position);
            } else if in_memory {
                let entry = self.log.slice(index, index, 0).unwrap_or_default();
                bytes += entry.iter().map(Entry::bytes).sum::<u64>();
                if bytes > self.config.message_bytes_max && !entries.is_empty() {
                    break;
                }
                entries.extend_from_slice(&entry);
            } else if number == 0 {
                return self.fetch_for_repair(from, positions);
            } else {
                break;
            }
        }
        self.send_repair_response(from, entries, missing);
    }

    /// Starts a disk read of the first of `positions` and of those that follow it without a gap.
    fn fetch_for_repair(&mut self, from: Member, positions: &[Position]) {
        let Some(first) = positions.first().map(|position| position.index) else { return };
        let indexes = (first.0..).zip(positions);
        let run = indexes.take_while(|(index, position)| {
            position.index.0 == *index && self.log.holds(**position)
        });
        let to = run.last().map_or(first, |(_, position)| position.index);
        let to = to.min(self.log.window_first().previous());
        let fetch = self.new_fetch(first, to, self.config.message_bytes_max);
        self.fetching.insert(fetch, FetchPurpose::Repair(from));
    }

    pub(in crate::node) fn send_repair_response(
        &mut self,
        to: Member,
        entries: Vec<Entry>,
        missing: Vec<Position>,
    ) {
        let compacted = self.log.start().index;
        self.send(to, Message::RepairResponse { entries, missing, compacted });
    }
}
