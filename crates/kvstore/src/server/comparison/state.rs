//! When to compare, which digests have arrived, and the last verdict.

use std::collections::BTreeMap;
use std::time::Duration;

use raft::node::{Index, Member};
use raft::replica::Replica;
use tokio::time::Instant;

use super::verdict::{Tally, Verdict};
use crate::leader::maintenance::has_applied_own_term;
use crate::server::local::LocalMember;
use crate::server::peer::Peers;
use crate::wire::digest::DigestMessage;

/// The pause between comparisons is at least this many times the duration of a digest.
const PAUSE_FACTOR: u32 = 100;

/// The same for a comparison that a member has requested after its start, and its shortest pause.
const WANTED_PAUSE_FACTOR: u32 = 10;
const WANTED_PAUSE_MIN: Duration = Duration::from_secs(2);

/// The pauses count a digest for no longer, so that a busy CPU does not suspend the comparisons.
const DIGEST_TIME_MAX: Duration = Duration::from_secs(15);

/// A member repeats its request after this time. A new comparison abandons the previous one, so a
/// member that lags needs the time to reach its index.
const WANTED_RETRY: Duration = Duration::from_secs(15);

/// A member waits this long for the digests that are missing.
const RESULTS_TIMEOUT: Duration = Duration::from_secs(10);

/// What this server knows of the comparisons.
#[derive(Debug, Default)]
pub(in crate::server) struct Comparison {
    /// The comparison for which this server has its own digest.
    open: Option<Round>,
    /// The latest index and digest of each member that is not in that comparison.
    early: BTreeMap<Member, (Index, u64)>,
    digest_time: Duration,
    /// The latest verdict on this server, and the index to which it applies.
    verdict: Option<(Index, Verdict)>,
    /// This server has agreed with the others since it started.
    has_agreed: bool,
    /// When this server last started a comparison.
    started_at: Option<Instant>,
    is_wanted: bool,
    /// When this server last requested a comparison.
    requested_at: Option<Instant>,
}

#[derive(Debug)]
struct Round {
    index: Index,
    digests: BTreeMap<Member, u64>,
    deadline: Instant,
    /// The number of digests when it last had a verdict.
    judged_count: usize,
}

fn broadcast(local: &LocalMember, peers: &Peers, message: DigestMessage) {
    let members = local.members().into_iter().flat_map(|it| it.members());
    let others = members.filter(|member| *member != local.me);
    others.for_each(|member| _ = peers.connections.send_digest_message(member, message));
}

fn keep_image_at(local: &mut LocalMember, index: Index) {
    if let Some(machine) = local.replica_mut().and_then(Replica::machine_mut) {
        machine.keep_image_at(index);
    }
}

impl Comparison {
    /// Handles a message from a verified server.
    pub(in crate::server) fn on_message(
        &mut self,
        local: &mut LocalMember,
        from: Member,
        message: DigestMessage,
    ) {
        match message {
            _ if !local.is_member(from) => {}
            DigestMessage::Wanted => self.is_wanted = true,
            DigestMessage::Compute { index } => keep_image_at(local, Index(index)),
            DigestMessage::Computed { index, digest } => match &mut self.open {
                Some(round) if round.index.0 == index => drop(round.digests.insert(from, digest)),
                _ => {
                    self.early.retain(|member, _| local.is_member(*member));
                    self.early.insert(from, (Index(index), digest));
                }
            },
        }
    }

    pub(super) fn start_if_due(&mut self, local: &mut LocalMember, peers: &Peers) {
        let Some(node) = local.node().filter(|node| has_applied_own_term(node)) else { return };
        if local.as_leader().is_none() {
            if self.verdict.is_none()
                && self.open.as_ref().is_none_or(|round| round.deadline <= Instant::now())
                && self.requested_at.is_none_or(|at| at.elapsed() >= WANTED_RETRY)
                && let Some(leader) = node.last_leading_member()
                && peers.connections.send_digest_message(leader, DigestMessage::Wanted)
            {
                self.requested_at = Some(Instant::now());
            }
            return;
        }
        let pause = match self.is_wanted {
            true => WANTED_PAUSE_MIN.max(self.digest_time * WANTED_PAUSE_FACTOR),
            false => local.settings.config.node.compare_every.max(self.digest_time * PAUSE_FACTOR),
        };
        let is_alone = node.configuration().members().nth(1).is_none();
        if is_alone || self.started_at.is_some_and(|at| at.elapsed() < pause) {
            return;
        }
        (self.started_at, self.is_wanted) = (Some(Instant::now()), false);
        // No member has applied a later entry, because this message precedes such entries.
        let index = node.last().index;
        broadcast(local, peers, DigestMessage::Compute { index: index.0 });
        keep_image_at(local, index);
    }

    /// Records this server's digest, and sends it to the others.
    pub(super) fn on_computed(
        &mut self,
        (local, peers): (&LocalMember, &Peers),
        (index, digest): (Index, u64),
        took: Duration,
    ) {
        let early = std::mem::take(&mut self.early).into_iter().filter(|(_, it)| it.0 == index);
        let digests =
            early.map(|(member, it)| (member, it.1)).chain([(local.me, digest)]).collect();
        let deadline = Instant::now() + RESULTS_TIMEOUT + 4 * took;
        self.open = Some(Round { index, digests, deadline, judged_count: 0 });
        self.digest_time = took.min(DIGEST_TIME_MAX);
        broadcast(local, peers, DigestMessage::Computed { index: index.0, digest });
    }

    /// Stops waiting for the missing digests, because the next comparison has begun.
    pub(super) fn stop_waiting(&mut self) {
        self.open.iter_mut().for_each(|round| round.deadline = Instant::now());
    }

    /// Updates the verdict, and returns the digests if they say something new. Without a majority,
    /// there is no verdict until all digests have arrived or the others are overdue.
    pub(super) fn conclude(&mut self, local: &LocalMember) -> Option<Tally> {
        let (mut round, members) = (self.open.take()?, local.members()?);
        round.digests.retain(|member, _| local.is_member(*member));
        let voters = members.members().filter(|member| members.is_voter(*member)).collect();
        let (index, tally) = (round.index, Tally { digests: round.digests.clone(), voters });
        let is_final =
            tally.digests.len() == members.members().count() || round.deadline <= Instant::now();
        let is_news = (is_final || tally.majority().is_some())
            && std::mem::replace(&mut round.judged_count, tally.digests.len())
                != round.judged_count;
        // A digest that arrives after the deadline still counts, until the next comparison.
        self.open = (tally.digests.len() < members.members().count()).then_some(round);
        let verdict = tally.verdict(local.me).filter(|_| is_news)?;
        self.has_agreed |= verdict == Verdict::Agreed;
        self.verdict = Some((index, verdict));
        Some(tally)
    }

    pub(super) fn is_outvoted(&self) -> bool {
        matches!(self.verdict, Some((_, Verdict::Outvoted(_))))
    }

    pub(super) fn has_agreed(&self) -> bool {
        self.has_agreed
    }

    /// The log index of the last comparison, or 0.
    pub(in crate::server) fn compared_index(&self) -> u64 {
        self.verdict.as_ref().map_or(0, |(index, _)| index.0)
    }

    /// The IDs of the members whose states differ from this one, unless it has the majority.
    pub(in crate::server) fn differs_from(&self, local: &LocalMember) -> Vec<String> {
        let Some((_, Verdict::Outvoted(others) | Verdict::Disputed(others))) = &self.verdict else {
            return Vec::new();
        };
        others.iter().filter(|it| local.is_member(**it)).map(|it| it.id.to_string()).collect()
    }

    /// What the operator must know about a mismatch.
    pub(in crate::server) fn warning(&self, local: &LocalMember) -> Option<String> {
        let others = Some(self.differs_from(local)).filter(|it| !it.is_empty())?.join(", ");
        let (index, verdict) = self.verdict.as_ref()?;
        let advice = match verdict {
            Verdict::Outvoted(_) => "they have the majority, so stop this server and replace it",
            _ => "no state has a majority, so start all members and compare their keys",
        };
        Some(format!("its data differs from that of {others} at log index {index}; {advice}"))
    }
}
