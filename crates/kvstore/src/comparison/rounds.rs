//! When to compare, which digests have arrived, and whether this server is quarantined.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use raft::node::{Index, Member, Node, NodeId, RoleName};
use raft::replica::Replica;
use raft::storage::{DataDir, DataDirError};

use super::verdict::{Mismatch, Tally, Verdict, is_leaving};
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

/// A member waits this long for the digests that are missing, and as long again as its own digest
/// took. It may be serving wrong data meanwhile, and a late digest still ends a dispute.
const RESULTS_TIMEOUT: Duration = Duration::from_secs(1);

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
    early: BTreeMap<NodeId, (Index, u64)>,
    digest_time: Duration,
    /// The digest of an outvoted server, and whether a majority has decided its comparison. Until
    /// then it is not sent, because it would dispute a right digest while a third voter is down.
    withheld: Option<(DigestMessage, bool)>,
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
    digests: BTreeMap<NodeId, u64>,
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

fn is_listed(node: &Node, id: NodeId) -> bool {
    node.configuration().members().any(|member| member.id == id)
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
        match message {
            _ if !replica.node().configuration().contains(from) => {}
            DigestMessage::Wanted => self.is_wanted = true,
            DigestMessage::Compute { index } => keep_image_at(replica, Index(index)),
            DigestMessage::Computed { index, digest } => match &mut self.open {
                Some(round) if round.index.0 == index => {
                    round.digests.insert(from.id, digest);
                }
                _ => {
                    self.early.retain(|id, _| is_listed(replica.node(), *id));
                    self.early.insert(from.id, (Index(index), digest));
                }
            },
        }
    }

    /// Requests or starts a comparison if one is due, and hands over the leadership of a server
    /// that has lost one. Returns a store whose digest the caller must pass to
    /// [`on_computed`](Self::on_computed).
    pub fn poll(
        &mut self,
        replica: &mut Replica<Machine>,
        now: Duration,
        send: Send<'_>,
    ) -> Option<Box<Store>> {
        let (node, me) = (replica.node(), replica.node().me().id);
        if let Some((message, _)) = self.withheld.take_if(|(_, is_decided)| *is_decided) {
            broadcast(node, message, send);
        }
        // In an open dispute, no other voter could lead in this server's place.
        let is_replaced = self.mismatch.is_some() && is_leaving(me, node.configuration());
        if (self.is_outvoted() || is_replaced) && node.role() == RoleName::Leader {
            replica.transfer_to_any(UNAWAITED_TRANSFER);
        }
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
        if (self.compared.is_none() || self.jury().is_some())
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
        let digests = early.map(|(id, it)| (id, it.1)).chain([(node.me().id, digest)]).collect();
        let deadline = now + RESULTS_TIMEOUT + took;
        self.open = Some(Round { index, digests, deadline, judged_count: 0 });
        self.digest_time = took.min(DIGEST_TIME_MAX);
        let message = DigestMessage::Computed { index: index.0, digest };
        self.withheld = self.is_outvoted().then_some((message, false));
        if self.withheld.is_none() {
            broadcast(node, message, send);
        }
    }

    /// Begins or ends the quarantine, and returns the digests if they say something new. Call
    /// [`save`](Self::save) next, and give the replica a turn.
    pub fn conclude(&mut self, replica: &mut Replica<Machine>, now: Duration) -> Option<Tally> {
        let node = replica.node();
        let (me, members) = (node.me().id, node.configuration());
        let tally = self.take_tally(node, now);
        if let Some(tally) = &tally {
            self.mismatch = tally.judge((me, members), self.mismatch.as_ref());
            self.has_agreed |= self.mismatch.is_none();
            self.compared = Some(tally.index);
            if let Some((_, is_decided)) = &mut self.withheld {
                *is_decided = tally.majority().is_some();
            }
        }
        if node.configuration_index() <= node.commit() {
            self.mismatch.take_if(|mismatch| mismatch.is_chosen((me, members)));
        }
        replica.set_quarantined(self.mismatch.is_some());
        tally
    }

    /// Without a majority, there is no tally until all digests have arrived or are overdue.
    fn take_tally(&mut self, node: &Node, now: Duration) -> Option<Tally> {
        let (mut round, members) = (self.open.take()?, node.configuration());
        round.digests.retain(|id, _| is_listed(node, *id));
        let voters = members.voting().map(|voter| voter.member.id);
        let jury = voters.filter(|id| self.jury().is_none_or(|jury| jury.contains(id))).collect();
        let tally = Tally { index: round.index, digests: round.digests.clone(), jury };
        let count = round.digests.len();
        let is_complete = members.members().all(|member| round.digests.contains_key(&member.id));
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
        self.mismatch.as_ref().is_some_and(|mismatch| mismatch.verdict == Verdict::Outvoted)
    }

    fn jury(&self) -> Option<&BTreeSet<NodeId>> {
        self.mismatch.as_ref()?.jury()
    }

    /// Whether this server is in a dispute that replacing `replaced` does not help to end. It would
    /// send no data to a new member.
    pub(crate) fn blocks_new_member(&self, me: NodeId, replaced: Option<NodeId>) -> bool {
        self.mismatch.as_ref().filter(|mismatch| mismatch.jury().is_some()).is_some_and(|dispute| {
            !replaced.is_some_and(|id| id == me || dispute.others.contains(&id))
        })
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
            Some(mismatch) => mismatch.others.iter().map(NodeId::to_string).collect(),
        }
    }

    /// What the operator must know about a mismatch.
    pub(crate) fn warning(&self) -> Option<String> {
        let (mismatch, others) = (self.mismatch.as_ref()?, self.differs_from().join(", "));
        let advice = match mismatch.verdict {
            Verdict::Outvoted => {
                "they have the majority, so copy this member's directory, which may have writes \
                 that they have lost, and replace this member while all other voters are running"
            }
            Verdict::Disputed { .. } => {
                "no state has a majority, so start all voters; if you cannot, keep both sides \
                 running, start a server with a new ID, and run `kvctl member replace WRONG NEW`"
            }
        };
        Some(format!(
            "its data differs from that of {others} at log index {}, and it serves no clients; \
             {advice}; see `kvctl help recovery`",
            mismatch.index
        ))
    }
}
