//! When to compare, which digests have arrived, and whether this server is quarantined.

use std::collections::BTreeMap;
use std::time::Duration;

use raft::node::{Index, Member, Node, RoleName};
use raft::replica::Replica;
use raft::storage::{DataDir, DataDirError};

use super::verdict::{Mismatch, Tally, is_leaving};
use crate::leader::maintenance::{UNAWAITED_TRANSFER, has_applied_own_term};
use crate::machine::observed::Machine;
use crate::store::{FeatureLevel, Store};
use crate::wire::digest::DigestMessage;

/// The pause between comparisons is at least this many times the duration of a digest.
const PAUSE_FACTOR: u32 = 100;

/// The same for a comparison that a member has requested, and its shortest pause.
const WANTED_PAUSE_FACTOR: u32 = 10;
const WANTED_PAUSE_MIN: Duration = Duration::from_secs(2);

/// The pauses count a digest for no longer, so that a busy CPU does not suspend the comparisons.
const DIGEST_TIME_MAX: Duration = Duration::from_secs(15);

/// A member repeats its request after this time. A new comparison abandons the previous one, so a
/// member that lags needs the time to reach its index.
const WANTED_RETRY: Duration = Duration::from_secs(15);

/// A member waits this long for the digests that are missing.
const RESULTS_TIMEOUT: Duration = Duration::from_secs(10);

/// This server's part in the comparisons. Times are readings of the server's monotonic clock.
///
/// Invariant: the Raft node is quarantined exactly while there is a `mismatch`.
#[derive(Debug, Default)]
pub struct Comparison {
    /// The regular pause between two comparisons.
    interval: Duration,
    /// The comparison for which this server has its own digest.
    open: Option<Round>,
    /// The latest index and digest of each member that is not in that comparison.
    early: BTreeMap<Member, (Index, u64)>,
    digest_time: Duration,
    /// The index of the last comparison with another member since the start.
    compared: Option<Index>,
    mismatch: Option<Mismatch>,
    /// The mismatch that the data directory has.
    stored: Option<Mismatch>,
    /// This server has agreed with the others since it started.
    has_agreed: bool,
    /// When this server last started a comparison.
    started_at: Option<Duration>,
    is_wanted: bool,
    /// When this server last requested a comparison.
    requested_at: Option<Duration>,
}

#[derive(Debug)]
struct Round {
    index: Index,
    digests: BTreeMap<Member, u64>,
    deadline: Duration,
    /// The number of digests when it last had a verdict.
    judged_count: usize,
}

/// Sends a message to a member, and returns false if the member cannot receive it now.
type Send<'a> = &'a mut dyn FnMut(Member, DigestMessage) -> bool;

fn broadcast(node: &Node, message: DigestMessage, send: Send<'_>) {
    let others = node.configuration().members().filter(|member| *member != node.me());
    others.for_each(|member| _ = send(member, message));
}

fn keep_image_at(replica: &mut Replica<Machine>, index: Index) {
    if let Some(machine) = replica.machine_mut() {
        machine.keep_image_at(index);
    }
}

impl Comparison {
    /// Resumes an earlier quarantine. Call this before the first turn of the replica.
    ///
    /// # Errors
    /// The data directory cannot be listed.
    pub fn start(
        replica: &mut Replica<Machine>,
        data_dir: &DataDir,
        interval: Duration,
    ) -> Result<Comparison, DataDirError> {
        let stored = data_dir.quarantine_note()?.as_deref().map(Mismatch::from_note);
        replica.set_quarantined(stored.is_some());
        Ok(Comparison { interval, mismatch: stored.clone(), stored, ..Comparison::default() })
    }

    /// Handles a message from a verified server.
    pub fn on_message(
        &mut self,
        replica: &mut Replica<Machine>,
        from: Member,
        message: DigestMessage,
    ) {
        let is_member = |member| replica.node().configuration().contains(member);
        match message {
            _ if !is_member(from) => {}
            DigestMessage::Wanted => self.is_wanted = true,
            DigestMessage::Compute { index } => keep_image_at(replica, Index(index)),
            DigestMessage::Computed { index, digest } => match &mut self.open {
                Some(round) if round.index.0 == index => drop(round.digests.insert(from, digest)),
                _ => {
                    self.early.retain(|member, _| is_member(*member));
                    self.early.insert(from, (Index(index), digest));
                }
            },
        }
    }

    /// Requests or starts a comparison if one is due. Returns a store whose digest the caller must
    /// pass to [`on_computed`](Self::on_computed).
    pub fn poll(
        &mut self,
        replica: &mut Replica<Machine>,
        now: Duration,
        send: Send<'_>,
    ) -> Option<Box<Store>> {
        // Members that run an earlier release do not know the messages.
        replica.machine().filter(|machine| machine.store().level() >= FeatureLevel::LARGE)?;
        if has_applied_own_term(replica.node()) {
            self.request_if_due(replica.node(), now, send);
            self.start_if_due(replica, now, send);
        }
        let image = replica.machine_mut()?.take_image()?;
        // The missing digests of the previous comparison are no longer awaited.
        self.open.iter_mut().for_each(|round| round.deadline = now);
        Some(image)
    }

    /// A server requests a comparison after its start, and repeatedly during a dispute.
    fn request_if_due(&mut self, node: &Node, now: Duration, send: Send<'_>) {
        let is_disputed = self.mismatch.as_ref().is_some_and(|it| !it.is_outvoted());
        if (self.compared.is_none() || is_disputed)
            && self.open.as_ref().is_none_or(|round| round.deadline <= now)
            && self.requested_at.is_none_or(|at| at + WANTED_RETRY <= now)
            && let Some(leader) = node.last_leading_member()
            && (leader == node.me() || send(leader, DigestMessage::Wanted))
        {
            self.is_wanted |= leader == node.me();
            self.requested_at = Some(now);
        }
    }

    fn start_if_due(&mut self, replica: &mut Replica<Machine>, now: Duration, send: Send<'_>) {
        let node = replica.node();
        let pause = match self.is_wanted {
            true => WANTED_PAUSE_MIN.max(self.digest_time * WANTED_PAUSE_FACTOR),
            false => self.interval.max(self.digest_time * PAUSE_FACTOR),
        };
        let is_alone = node.configuration().members().nth(1).is_none();
        let is_early = self.started_at.is_some_and(|at| now.saturating_sub(at) < pause);
        if node.role() != RoleName::Leader || is_alone || is_early {
            return;
        }
        (self.started_at, self.is_wanted) = (Some(now), false);
        // No member has applied a later entry, because this message precedes such entries.
        let index = node.last().index;
        broadcast(node, DigestMessage::Compute { index: index.0 }, send);
        keep_image_at(replica, index);
    }

    /// Records this server's digest, whose computation took `took`, and sends it to the others.
    pub fn on_computed(
        &mut self,
        node: &Node,
        (index, digest): (Index, u64),
        (now, took): (Duration, Duration),
        send: Send<'_>,
    ) {
        let early = std::mem::take(&mut self.early).into_iter().filter(|(_, it)| it.0 == index);
        let digests =
            early.map(|(member, it)| (member, it.1)).chain([(node.me(), digest)]).collect();
        let deadline = now + RESULTS_TIMEOUT + 4 * took;
        self.open = Some(Round { index, digests, deadline, judged_count: 0 });
        self.digest_time = took.min(DIGEST_TIME_MAX);
        broadcast(node, DigestMessage::Computed { index: index.0, digest }, send);
    }

    /// Begins or ends the quarantine, and returns the digests if they say something new. Call
    /// [`save`](Self::save) next, and give the replica a turn.
    pub fn conclude(&mut self, replica: &mut Replica<Machine>, now: Duration) -> Option<Tally> {
        let node = replica.node();
        let (me, members) = (node.me(), node.configuration());
        let tally = self.take_tally(node, now);
        if let Some(tally) = &tally {
            self.mismatch = tally.judge((me, members), self.mismatch.as_ref());
            self.has_agreed |= self.mismatch.is_none();
            self.compared = Some(tally.index);
        }
        if node.configuration_index() <= node.commit() {
            self.mismatch.take_if(|mismatch| mismatch.is_overruled((me, members)));
        }
        // In an open dispute, no other voter could lead in this server's place.
        let has_lost = self.is_outvoted() || self.mismatch.is_some() && is_leaving(me, members);
        if has_lost && node.role() == RoleName::Leader {
            replica.transfer_to_any(UNAWAITED_TRANSFER);
        }
        replica.set_quarantined(self.mismatch.is_some());
        tally
    }

    /// Without a majority, there is no tally until all digests have arrived or are overdue.
    fn take_tally(&mut self, node: &Node, now: Duration) -> Option<Tally> {
        let (mut round, members) = (self.open.take()?, node.configuration());
        round.digests.retain(|member, _| members.contains(*member));
        let first_voters = self.mismatch.as_ref().and_then(|it| it.jury.as_ref());
        let voters = members.voting().map(|voter| voter.member);
        let jury = voters.filter(|it| first_voters.is_none_or(|first| first.contains(it)));
        let tally =
            Tally { index: round.index, digests: round.digests.clone(), jury: jury.collect() };
        let (count, is_complete) =
            (round.digests.len(), round.digests.len() == members.members().count());
        let is_news = (is_complete || round.deadline <= now || tally.majority().is_some())
            && std::mem::replace(&mut round.judged_count, count) != count;
        // A digest that arrives after the deadline still counts, until the next comparison.
        self.open = (!is_complete).then_some(round);
        (is_news && count > 1).then_some(tally)
    }

    /// Updates the note in the data directory, if the mismatch has changed.
    ///
    /// # Errors
    /// The disk is full or has failed. The quarantine holds anyway, and the next call retries.
    pub fn save(&mut self, data_dir: &DataDir) -> Result<(), DataDirError> {
        if self.stored != self.mismatch {
            data_dir
                .set_quarantine_note(self.mismatch.as_ref().map(Mismatch::to_note).as_deref())?;
            self.stored.clone_from(&self.mismatch);
        }
        Ok(())
    }

    fn is_outvoted(&self) -> bool {
        self.mismatch.as_ref().is_some_and(Mismatch::is_outvoted)
    }

    /// Whether this server is outvoted, and has not agreed with the others since its start.
    pub(crate) fn is_initially_outvoted(&self) -> bool {
        self.is_outvoted() && !self.has_agreed
    }

    /// The log index of the last comparison since the start, or 0.
    pub(crate) fn compared_index(&self) -> u64 {
        self.compared.map_or(0, |index| index.0)
    }

    /// The IDs of the voters whose states differ from this one. It is empty only if this server is
    /// not quarantined.
    pub(crate) fn differs_from(&self) -> Vec<String> {
        match &self.mismatch {
            None => Vec::new(),
            Some(mismatch) if mismatch.others.is_empty() => vec!["other members".to_owned()],
            Some(mismatch) => mismatch.others.iter().map(|it| it.id.to_string()).collect(),
        }
    }

    /// What the operator must know about a mismatch.
    pub(crate) fn warning(&self) -> Option<String> {
        let (mismatch, others) = (self.mismatch.as_ref()?, self.differs_from().join(", "));
        let advice = match mismatch.is_outvoted() {
            true => "they have the majority, so replace this member",
            false => "no state has a majority, so start all voters, or replace one side",
        };
        Some(format!(
            "its data differs from that of {others} at log index {}, and it serves no clients; \
             {advice}; see `kvctl help recovery`",
            mismatch.index
        ))
    }
}
