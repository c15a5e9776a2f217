//! How entries with damaged payloads are fetched from other members.
//!
//! The log keeps index, term and checksum of each entry apart from its payload. So this server has
//! not forgotten anything that it acknowledged or voted for: a corrupt entry counts as present when
//! logs are compared in an election, and only its own bytes are accepted for it, from any member.
//! But until it is repaired, the server acknowledges and applies only entries below it, does not
//! campaign, and as a leader does not count itself ("Protocol-Aware Recovery for Consensus-Based
//! Storage", FAST 2018).
//!
//! An entry at a position is the same on every server and in every term. So any member can be
//! asked, no leader is needed, and these messages do not compare terms.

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

/// Positions in one request, and in one response.
pub(in crate::node) const POSITIONS_MAX: usize = 128;

impl Node {
    /// Entries of the log turned out to be corrupt: their payloads are damaged on the disk.
    ///
    /// A candidate stops its campaign. A leader that has applied those entries goes on, since its
    /// state machine holds what the log does not, but it no longer counts itself. A leader that has
    /// not applied them can neither apply nor send them, and steps down.
    pub fn on_corrupt_entries(&mut self, corrupt: &[CorruptEntry]) {
        let (start, me) = (self.log.start().index, self.config.me);
        if self.snapshots.is_installing() {
            // What the log holds is about to change.
            return;
        }
        let mut news = false;
        for corrupt in corrupt {
            let Position { index, .. } = corrupt.position;
            if index <= start || !self.log.holds(corrupt.position) || self.repair.is_corrupt(index)
            {
                continue;
            }
            news = true;
            self.repair.corrupt.insert(index, *corrupt);
            // What is still in memory needs nobody's help.
            let held = self.log.slice(index, index, 0).unwrap_or_default();
            for entry in &held {
                self.repair.offer(me, entry);
            }
        }
        if !news {
            return;
        }
        self.compact_corrupt_entries();
        self.repair.requests = RepairRequests::default();
        self.report_corruption();
        // What was handed out to be applied is in memory.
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

    /// What a fetch asked for is damaged, from its first entry on.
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

    /// The highest index up to which this server can prove what its log says.
    pub(in crate::node) fn verified_index(&self) -> Index {
        self.durability.durable().min(self.repair.intact_through())
    }

    /// Whether the newest configurations of the log are known: not while one of them is corrupt.
    /// The last readable one then says which members to ask. It decides nothing, since a server
    /// with corrupt entries neither campaigns nor counts.
    #[must_use]
    pub fn knows_configuration(&self) -> bool {
        self.repair.corrupt().all(|corrupt| corrupt.kind != EntryKind::Configuration)
    }

    /// The last corrupt entry that no member has, and that a snapshot of a member or of the own
    /// state can cover. A snapshot at this index or above makes the repair of everything up to it
    /// needless.
    #[must_use]
    pub fn snapshot_wanted(&self) -> Option<Index> {
        self.repair.snapshot_wanted
    }

    /// The other members, the leader first: it is sure to run. The leader is asked even if the
    /// configuration that lists it is corrupt.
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

    /// Requests corrupt entries, from one member after the other, one request at a time. The next
    /// one is sent when the last response is on the disk, so a slow disk is not flooded.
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

    /// Every member was asked, and some entries are still corrupt.
    fn on_repair_round_ended(&mut self, result: RoundResult) {
        self.report_repaired();
        let RoundResult { compacted, is_first_failure } = result;
        // The own state holds applied entries, so an own snapshot can cover them.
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

    /// An entry came that may be a corrupt one: in a repair response, or in an append of the
    /// leader.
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

    /// Lost entries that the append of `ticket` puts back in their places.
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

    /// The entries that the append of `ticket` repaired are on the disk, and count again.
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

    /// The log was compacted, and was intact up to `intact_through` before. If corrupt entries went
    /// with it, the entries behind them count again.
    pub(in crate::node) fn on_corrupt_entries_compacted(&mut self, intact_through: Index) {
        if self.repair.intact_through() > intact_through {
            self.end_repair_if_intact();
            self.acknowledge_repaired();
        }
    }

    /// Acknowledges what a corrupt entry held back, without waiting for the next append.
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

    /// Another member has corrupt entries. The response has what this server can send at once, at
    /// least the first entry; that member requests the rest again.
    pub(in crate::node) fn on_repair_request(&mut self, from: Member, positions: &[Position]) {
        if self.snapshots.is_installing() {
            // The log may be replaced at this moment. The requesting member goes on to the next
            // one.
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

    /// Reads back the first of `positions` and those that directly follow it.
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
