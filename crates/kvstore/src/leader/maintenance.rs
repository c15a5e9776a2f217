//! What a leader proposes by itself: a higher feature level, the minute in which clients write,
//! compactions of the history, and checkpoints and expiries of leases. This is how time enters the
//! store. Nothing here reads a clock, so the simulator runs the same code as a server.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use raft::driver::Input;
use raft::node::{FollowerStatus, Index, Node, ProgressState, ProposeError, RoleName, Term};
use raft::replica::{Completion, Token};

use crate::config::{Compaction, HistoryConfig};
use crate::leader::burst_allowance::BurstAllowance;
use crate::leader::disk_shortage::DiskShortage;
use crate::leader::lease_timers::LeaseTimers;
use crate::leader::oldest_revision::OldestRevision;
use crate::leader::quota::Quota;
use crate::peer_identity::KnownPeers;
use crate::store::WriteResult;
use crate::store::auth::{Caller, Envelope};
use crate::store::{Action, Alarm, Extension, FeatureLevel, Grant, HistorySize, Revision, Store};

/// The token of a leadership transfer that no client has requested.
pub(crate) const UNAWAITED_TRANSFER: Token = Token(u64::MAX);

// No request has these tokens.
const LEVEL: Token = Token(u64::MAX - 1);
const MINUTE: Token = Token(u64::MAX - 2);
const COMPACTION: Token = Token(u64::MAX - 3);
const EXPIRY: Token = Token(u64::MAX - 4);
const CHECKPOINT: Token = Token(u64::MAX - 5);
const ALARM: Token = Token(u64::MAX - 6);

/// After a refusal, a level, a compaction or an expiry is not proposed again for so long.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// Limits are kept within this fraction, so that compactions are rare.
const SLACK_DIVISOR: u64 = 64;

/// The leader remembers the revision at so many moments within the age limit.
const AGE_SAMPLES: u32 = 1024;

/// What the leader decides by, before a turn.
#[derive(Clone, Copy, Debug)]
pub struct LeaderState<'a> {
    /// The Raft node, which may not lead.
    pub node: &'a Node,
    /// The store.
    pub store: &'a Store,
    /// Which level each peer has announced.
    pub peers: &'a KnownPeers,
    /// What the turn will hand to the replica.
    pub inputs: &'a [Input],
    /// The replica has found too little free space for the next segment or the next snapshots.
    pub is_disk_low: bool,
    /// See [`Replica::bytes_worth_freeing`](raft::replica::Replica::bytes_worth_freeing).
    pub bytes_worth_freeing: u64,
    /// The monotonic clock.
    pub now: Duration,
    /// The wall clock, in minutes since 1970.
    pub minute: u32,
}

/// What a leader remembers of its own proposals, for one term.
#[derive(Debug, Default)]
pub struct Maintenance {
    config: HistoryConfig,
    heartbeat: Duration,
    /// These two outlive terms, and followers track them too.
    bursts: BurstAllowance,
    disk_shortage: DiskShortage,
    term: Term,
    lease_timers: LeaseTimers,
    /// Expiries that are proposed, and whose outcome is not known yet.
    open_expiries: usize,
    /// The level that is proposed, until the outcome is known.
    proposed_level: Option<FeatureLevel>,
    is_compacting: bool,
    retry_at: Duration,
    marked_minute: Option<u32>,
    /// The latest compaction that the quota has caused, until the server has taken it.
    quota_compaction: Option<Revision>,
    /// The same for a full disk.
    disk_compaction: Option<Revision>,
    /// When the store was at which revision, oldest first.
    samples: VecDeque<(Duration, Revision)>,
    /// The store was at this revision longer ago than the age limit.
    aged_out: Revision,
    /// The next compaction for the limit of revisions, and when it is due.
    planned: Option<(Duration, Revision)>,
    oldest_revision: OldestRevision,
}

/// Whether a server has applied an entry of its present term. Only then does a leader know the
/// feature level of its cluster.
#[must_use]
pub fn has_applied_own_term(node: &Node) -> bool {
    node.term_at(node.applied()) == Some(node.term())
}

/// The size to which a history is compacted when it reaches its size limit.
pub(crate) fn size_after_compaction(limit_bytes: u64) -> u64 {
    limit_bytes - 2 * (limit_bytes / SLACK_DIVISOR)
}

/// Clients can request a compaction or an alarm too, so the leader's own needs a caller. If auth is
/// enabled before an anonymous one is applied, it is denied and proposed again.
fn as_server(store: &Store, command: Bytes) -> Bytes {
    let envelope = Envelope { caller: Caller::Server, ..Envelope::default() };
    if store.auth().is_enabled() { envelope.wrap(&command) } else { command }
}

impl Maintenance {
    /// For a server with these limits of the history, and this interval between heartbeats.
    #[must_use]
    pub fn new(config: HistoryConfig, heartbeat: Duration) -> Maintenance {
        let lease_timers = LeaseTimers::new(heartbeat);
        Maintenance { config, heartbeat, lease_timers, ..Maintenance::default() }
    }

    /// The proposal with which the leader itself raises an alarm.
    #[must_use]
    pub fn raise_alarm(store: &Store, alarm: Alarm) -> Input {
        Input::propose(ALARM, as_server(store, Extension::RaiseAlarm(alarm).to_bytes(None)))
    }

    pub(crate) fn history_config(&self) -> HistoryConfig {
        self.config
    }

    /// The storage quota, if one is configured.
    #[must_use]
    pub fn quota(&self) -> Option<Quota> {
        self.config.quota_bytes.map(Quota)
    }

    /// The revision at which the history was compacted for the quota since the last call, if any.
    pub(crate) fn take_quota_compaction(&mut self) -> Option<Revision> {
        self.quota_compaction.take()
    }

    /// The same for a full disk.
    pub(crate) fn take_disk_compaction(&mut self) -> Option<Revision> {
        self.disk_compaction.take()
    }

    /// Forgets what was of an earlier term. False if this server does not lead, or if it serves no
    /// clients: leases must not expire while no client can renew them.
    fn enter_term(&mut self, node: &Node) -> bool {
        if node.is_quarantined() {
            // The timers of leases start again when the quarantine ends.
            self.term = Term(0);
            return false;
        }
        let leads =
            node.role() == RoleName::Leader && node.configuration().voters_required().is_none();
        if leads && self.term != node.term() {
            let (term, bursts) = (node.term(), std::mem::take(&mut self.bursts));
            let disk_shortage = std::mem::take(&mut self.disk_shortage);
            let new = Maintenance::new(self.config, self.heartbeat);
            *self = Maintenance { term, bursts, disk_shortage, ..new };
        }
        leads
    }

    /// The timers of leases, if this server leads and has applied an entry of its own term.
    pub fn lease_timers(&mut self, node: &Node) -> Option<&mut LeaseTimers> {
        (self.enter_term(node) && has_applied_own_term(node)).then_some(&mut self.lease_timers)
    }

    /// What is to be proposed in front of the inputs of the next turn. No message may come before
    /// them: an expiry is right only in the term that measured its time.
    pub fn proposals(&mut self, state: &LeaderState<'_>) -> Vec<Input> {
        let mut proposals = Vec::new();
        self.bursts.observe(state.store, &self.config, state.now);
        self.disk_shortage.observe(state);
        if !self.enter_term(state.node) {
            return proposals;
        }
        self.lease_timers.observe_applied(state.store.applied(), state.node.commit(), state.now);
        let mut propose = |token, action: Action| {
            proposals.push(Input::propose(token, action.to_bytes(None)));
        };
        let is_ready = state.now >= self.retry_at && has_applied_own_term(state.node);
        let raised =
            if is_ready && self.proposed_level.is_none() { next_level(state) } else { None };
        let raises_level = raised.is_some();
        if let Some(level) = raised {
            self.proposed_level = raised;
            propose(LEVEL, Action::RaiseLevel(level));
        }
        let expired = if is_ready { self.expired_leases(state) } else { Vec::new() };
        let has_writes = || state.inputs.iter().any(|it| matches!(it, Input::Propose(..)));
        if self.required_level(state.store) >= FeatureLevel::HISTORY
            && self.marked_minute != Some(state.minute)
            && (raises_level || !expired.is_empty() || has_writes())
            // In front of a level that is still among the inputs, the store would reject the mark.
            && !state.inputs.iter().any(|it| matches!(it, Input::Propose(LEVEL, _)))
        {
            self.marked_minute = Some(state.minute);
            propose(MINUTE, Action::MarkMinute(state.minute));
        }
        expired.into_iter().for_each(|grant| propose(EXPIRY, Action::Expire(grant)));
        if is_ready
            && !self.is_compacting
            && let Some(action) = self.compaction(state).or_else(|| self.discard_oldest(state))
        {
            self.is_compacting = true;
            proposals
                .push(Input::propose(COMPACTION, as_server(state.store, action.to_bytes(None))));
        }
        if is_ready {
            proposals.extend(self.lease_checkpoint(state));
        }
        proposals
    }

    /// The level that every member must have: that of the store, or one that is proposed.
    #[must_use]
    pub fn required_level(&self, store: &Store) -> FeatureLevel {
        self.proposed_level.unwrap_or(store.level())
    }

    /// Takes the end of one of these proposals. False if it is the end of something else.
    #[inline]
    pub fn on_completion(&mut self, completion: &Completion<WriteResult>, now: Duration) -> bool {
        let (token, has_failed) = match completion {
            Completion::Applied(token, ..) => (*token, false),
            Completion::Refused(token, _) | Completion::Unknown(token) => (*token, true),
            Completion::Transferred(token, _) | Completion::TransferRefused(token, _) => {
                return *token == UNAWAITED_TRANSFER;
            }
            _ => return false,
        };
        match token {
            LEVEL => self.proposed_level = None,
            COMPACTION => self.is_compacting = false,
            EXPIRY => self.open_expiries = self.open_expiries.saturating_sub(1),
            CHECKPOINT => self.on_checkpoint_ended(completion),
            MINUTE | ALARM => {}
            _ => return false,
        }
        if has_failed {
            (self.retry_at, self.marked_minute) = (now + RETRY_AFTER, None);
        }
        true
    }

    /// Lets the time of leases pass, and returns those whose expiry is to be proposed now.
    fn expired_leases(&mut self, state: &LeaderState<'_>) -> Vec<Grant> {
        self.lease_timers.advance(state.store.leases(), state.now);
        if self.open_expiries > 0 {
            return Vec::new();
        }
        let expired = self.lease_timers.take_expired(state.store.leases());
        self.open_expiries = expired.len();
        expired
    }

    /// The lease checkpoint that is due, if any is.
    fn lease_checkpoint(&mut self, state: &LeaderState<'_>) -> Option<Input> {
        if state.store.level() < FeatureLevel::ETCD {
            return None;
        }
        // The last space on a disk is kept for deletes, and for the resets that keep-alives need.
        let checkpoint = match state.node.is_nearly_full() || state.node.lacks_space() {
            true => self.lease_timers.take_resets(state.store.leases()),
            false => self.lease_timers.take_checkpoint(state.store.leases()),
        };
        let command = Extension::CheckpointLeases(checkpoint?).to_bytes(None);
        Some(Input::propose(CHECKPOINT, command))
    }

    fn on_checkpoint_ended(&mut self, completion: &Completion<WriteResult>) {
        match completion {
            Completion::Applied(..) => self.lease_timers.on_checkpoint_applied(),
            // The proposal belongs to a term that is over, and says nothing about the present one.
            Completion::Refused(_, ProposeError::NotLeader { .. }) | Completion::Unknown(_) => {}
            _ => self.lease_timers.on_checkpoint_refused(),
        }
    }

    /// The compaction that is due, if any is.
    fn compaction(&mut self, state: &LeaderState<'_>) -> Option<Action> {
        let HistorySize { compacted, bytes, unfreed, .. } = state.store.history_size()?;
        let current = state.store.revision();
        if let Some(target) = self.disk_shortage.take_target(self.config.compaction, state.now)
            && let Some((revision, action)) = compaction_to_size(state.store, target)
        {
            self.disk_compaction = Some(revision);
            return Some(action);
        }
        if let Some(target) = self.quota().and_then(|quota| quota.history_target(state.store)) {
            let (revision, action) = compaction_to_size(state.store, target)?;
            self.quota_compaction = Some(revision);
            return Some(action);
        }
        if self.config.compaction == Compaction::Clients {
            return (unfreed > 0).then_some(Action::Compact(compacted));
        }
        let (limit, allowance) = (self.config.bytes_max, self.bursts.bytes(state.now));
        // It begins below the limit, since writes go on until the compaction is applied.
        let (bytes_max, slack) = (limit + allowance, limit / SLACK_DIVISOR);
        if bytes > bytes_max - slack {
            let target = size_after_compaction(limit) + allowance;
            return compaction_to_size(state.store, target).map(|(_, action)| action);
        }
        let by_count = self.config.revisions_max.and_then(|count| {
            let oldest = current.0.checked_sub(count)?;
            (oldest > compacted.0 + count / SLACK_DIVISOR).then_some(Revision(oldest))
        });
        let by_count = self.after_delay(state.now, compacted, by_count);
        let due = self.sample_age(state.now, current).max(by_count.unwrap_or_default());
        (due > compacted || unfreed > 0).then_some(Action::Compact(due.max(compacted)))
    }

    /// Returns a compaction that was `wanted` at least `revisions_delay` ago. Clients need that
    /// time between a list and the start of their watch.
    fn after_delay(
        &mut self,
        now: Duration,
        compacted: Revision,
        wanted: Option<Revision>,
    ) -> Option<Revision> {
        let delay = self.config.revisions_delay;
        let earlier =
            self.planned.filter(|(_, revision)| *revision > compacted && !delay.is_zero());
        self.planned = earlier.or(wanted.map(|revision| (now.saturating_add(delay), revision)));
        self.planned.filter(|(due, _)| *due <= now).map(|(_, revision)| revision)
    }

    /// The compaction that discards the changes of a large oldest revision, if that is due.
    fn discard_oldest(&mut self, state: &LeaderState<'_>) -> Option<Action> {
        // Clients that compact by themselves expect to watch from that revision, as in etcd.
        if self.config.compaction == Compaction::Clients {
            return None;
        }
        let oldest = state.store.oldest_revision()?;
        self.oldest_revision.compaction(state.store, oldest, self.config.grace, state.now)
    }

    /// Remembers the present revision, and returns the latest one that is older than the age limit.
    fn sample_age(&mut self, now: Duration, current: Revision) -> Revision {
        let age_max = self.config.age_max;
        let interval = (age_max / AGE_SAMPLES).max(age_max.min(Duration::from_secs(4)) / 4);
        let (last_at, last) = self.samples.back().copied().unwrap_or((now, self.aged_out));
        if current > last && (self.samples.is_empty() || now.saturating_sub(last_at) >= interval) {
            self.samples.push_back((now, current));
        }
        let is_old = |(at, _): &mut (Duration, Revision)| now.saturating_sub(*at) >= age_max;
        while let Some((_, revision)) = self.samples.pop_front_if(is_old) {
            self.aged_out = revision;
        }
        self.aged_out
    }
}

/// The smallest compaction that leaves at most `bytes_max` of history, with its revision.
fn compaction_to_size(store: &Store, bytes_max: u64) -> Option<(Revision, Action)> {
    let next = Revision(store.last_revision_beyond(bytes_max)?.0 + 1);
    Some(match next <= store.revision() {
        true => (next, Action::Compact(next)),
        false => (store.revision(), Action::CompactThrough(store.revision())),
    })
}

/// The highest level that every member supports and allows, learners included, if the cluster is
/// below that level and may be raised now.
fn next_level(state: &LeaderState<'_>) -> Option<FeatureLevel> {
    let LeaderState { node, store, peers, .. } = state;
    let higher = (store.level().0 + 1..=FeatureLevel::SUPPORTED.0).rev().map(FeatureLevel);
    let mut higher = higher.filter(|level| peers.holders_below(node, *level).next().is_none());
    let level = higher.find(|level| peers.members_below(node, *level).next().is_none());
    level.filter(|_| can_raise_level(state))
}

/// Whether the levels of all members are known. While the members change it is not known who they
/// will be.
fn can_raise_level(state: &LeaderState<'_>) -> bool {
    let LeaderState { node, store, inputs, .. } = state;
    // A member that does not answer may come back with another program.
    let is_active = |it: FollowerStatus| {
        it.state != ProgressState::Inactive && it.matched > Index(0)
            || !node.configuration().contains(it.member)
    };
    // An empty store does not wait, so that a new cluster has its level before its first write.
    (store.revision() == Revision(0) || node.followers().all(is_active))
        && node.configuration_index() <= node.commit()
        && !inputs.iter().any(|input| matches!(input, Input::Change(..)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_revision_is_compacted_only_after_the_delay() {
        let at = Duration::from_secs;
        let config = HistoryConfig { revisions_delay: at(300), ..HistoryConfig::default() };
        let (mut leader, mut compacted) = (Maintenance::new(config, at(1)), Revision(0));
        let seen = [1, 300, 301, 302, 601, 602].map(|second| {
            let due = leader.after_delay(at(second), compacted, Some(Revision(second)));
            compacted = due.unwrap_or(compacted);
            compacted.0
        });
        assert_eq!(seen, [0, 0, 1, 1, 1, 302]);
    }
}
