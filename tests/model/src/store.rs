//! A plain model of the store, fed with the committed log. It shares types with the store and no
//! logic: it keeps every version for ever, a compaction only moves a bound, and a transaction reads
//! while it runs. The model does not know which sessions the store has forgotten, and so believes
//! a refusal by a session.

mod access;
mod alarms;
mod leases;
mod nested;
mod read_txn;
mod uploads;
mod users;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kvstore::store::auth::AuthError;
use kvstore::store::command::{EncodedBody, EncodedCommand, describe};
use kvstore::store::txn::{
    Branch, Comparison, Operand, OperationResult, Relation, Transaction, TxnOperation, TxnOutcome,
};
use kvstore::store::{
    Action, Applied, Condition, Extension, FeatureLevel, KeyState, KeyVersion, Keys, LeaseId,
    LeaseOrigin, Operation, Outcome, Refusal, Rejection, Reply, Revision, SessionId, SessionTag,
};
use kvstore::wire::request::{Content, Order};
use raft::node::Index;

use self::access::{ModelAuth, without_privilege};
use self::alarms::ModelAlarms;
use self::leases::{ModelLeases, NewLeases};
use self::nested::ModelNested;
use self::uploads::ModelUploads;
use crate::{Coverage, Mismatch};

pub use self::access::{DENIED_STAYS, Right, rights_of};
pub use self::leases::LeaseEvent;
pub use self::nested::{Expected, ExpectedStep};
pub use self::users::{User, Users};

/// The result of a command in the released types, which the model uses so that the conversion to
/// them is checked too.
pub type Verdict = Result<Applied, AuthError>;

/// The invariant that a write with a stale fence would break.
pub const FENCED: &str = "a former holder does not write";

/// Selects every key.
pub const ALL_KEYS: Keys = Keys::Prefix(Bytes::new());

/// The numbers of a key that is not there.
const MISSING: KeyState =
    KeyState { create_revision: Revision(0), mod_revision: Revision(0), version: 0 };

/// A write or a delete, with the minute that a leader had marked last.
pub type Change = (KeyVersion, Option<u32>);

/// Which revisions a store can read after some entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Bounds {
    /// The feature level of the store.
    pub level: FeatureLevel,
    /// The revision at which the level was first raised; `None` before that.
    pub raised_at: Option<Revision>,
    /// The latest revision.
    pub current: Revision,
    /// The oldest revision that can be read.
    pub compacted: Revision,
    /// The oldest revision whose changes can be read.
    pub changes_from: Revision,
    /// The revision of the latest compaction. Only a strict one counts at revision 0 or 1.
    pub last_compaction: Option<Revision>,
    /// The latest revision whose replaced versions a strict compaction has dropped.
    pub without_replaced: Option<Revision>,
}

impl Bounds {
    /// The oldest revision whose changes can be read with the versions that they have replaced.
    #[must_use]
    pub fn replaced_from(self) -> Revision {
        self.without_replaced.map_or(Revision(0), |it| Revision(it.0 + 1)).max(self.changes_from)
    }
}

/// How often the log held each case.
#[derive(Clone, Copy, Debug, Default)]
#[expect(missing_docs, reason = "each name describes its case")]
pub struct ModelCounts {
    pub commands: u64,
    pub raises_after_writes: u64,
    pub later_raises: u64,
    pub minutes: u64,
    pub compactions_by_clients: u64,
    pub txns_of_several_keys: u64,
    pub else_branches: u64,
    pub refused_txns: u64,
    pub repeated_txns: u64,
    pub repeated_refused_txns: u64,
    pub repeated_across_the_raise: u64,
}

/// What the first entry of a request gave.
#[derive(Debug)]
struct FirstAttempt {
    index: u64,
    applied: Applied,
    level: FeatureLevel,
    results: Option<Arc<[OperationResult]>>,
}

/// The store at every index of the log.
#[derive(Debug, Default)]
pub struct StoreModel {
    live_bytes_max: u64,
    changes: Vec<Change>,
    /// The places in `changes` of the versions of each key.
    versions: BTreeMap<Bytes, Vec<usize>>,
    /// The place of the newest version of each key that exists.
    live: BTreeMap<Bytes, usize>,
    /// The leases and their checkpoints.
    pub leases: ModelLeases,
    /// The results of nested transactions.
    pub nested: ModelNested,
    /// The parts of large transactions.
    pub uploads: ModelUploads,
    /// The alarms that clients have raised.
    pub alarms: ModelAlarms,
    /// The users, the roles and the owners of sessions.
    pub auth: ModelAuth,
    /// The index of the present command, and the nonce of its session.
    index: u64,
    nonce: u64,
    minute: Option<u32>,
    bounds: Bounds,
    /// The bounds after each command.
    timeline: Vec<(Index, Bounds)>,
    requests: BTreeMap<(SessionId, u64), FirstAttempt>,
    /// The special cases of keys and transactions that have occurred.
    pub counts: ModelCounts,
    /// The special cases of leases and users that have occurred.
    pub coverage: Coverage,
}

impl StoreModel {
    /// An empty store with this limit.
    #[must_use]
    pub fn new(live_bytes_max: u64) -> StoreModel {
        StoreModel { live_bytes_max, ..StoreModel::default() }
    }

    /// A server has applied a command. The model applies it too, if no server has before.
    ///
    /// # Errors
    /// The model gives another answer.
    pub fn on_applied(
        &mut self,
        index: Index,
        command: &[u8],
        got: Verdict,
    ) -> Result<(), Mismatch> {
        if self.timeline.last().is_some_and(|(last, _)| *last >= index) {
            return Ok(());
        }
        self.counts.commands += 1;
        self.index = index.0;
        let mut decoded = EncodedCommand::from_bytes(command).expect("the store has decoded it");
        if self.bounds.level >= FeatureLevel::LARGE {
            self.uploads.join(&mut decoded);
        }
        self.nonce = decoded.session.map_or(0, |tag| tag.session.nonce);
        let (invariant, expected) = self.decide(&decoded, got);
        self.timeline.push((index, self.bounds));
        if without_privilege(got) == expected {
            return Ok(());
        }
        let what = format!("`{}` at {index} gave {got:?}, not {expected:?}", describe(command));
        Err(Mismatch::new(invariant, what))
    }

    /// The bounds after the last command that any server has applied.
    #[must_use]
    pub fn bounds(&self) -> Bounds {
        self.bounds
    }

    /// The bounds of a store that has applied the log up to `applied`.
    #[must_use]
    pub fn bounds_at(&self, applied: Index) -> Bounds {
        let count = self.timeline.partition_point(|(index, _)| *index <= applied);
        self.timeline[..count].last().map(|(_, bounds)| *bounds).unwrap_or_default()
    }

    /// The keys as they were at a revision, ascending.
    pub fn range(&self, keys: &Keys, revision: Revision) -> impl Iterator<Item = &KeyVersion> {
        let later = self.versions.range::<Bytes, _>(lowest(keys)..);
        let selected = later.take_while(move |(key, _)| selects(keys, key));
        selected.filter_map(move |(_, places)| self.version_at(places, revision))
    }

    /// The changes of some keys in the revisions from `first` to `last`.
    pub fn changes(
        &self,
        keys: &Keys,
        first: Revision,
        last: Revision,
    ) -> impl Iterator<Item = &Change> {
        let start = self.changes.partition_point(|(it, _)| it.state.mod_revision < first);
        let later = self.changes[start..].iter();
        let within = later.take_while(move |(it, _)| it.state.mod_revision <= last);
        within.filter(move |(it, _)| selects(keys, &it.key))
    }

    /// What the operations of a transaction gave when it was carried out.
    #[must_use]
    pub fn results(&self, tag: SessionTag) -> Option<Arc<[OperationResult]>> {
        self.requests.get(&(tag.session, tag.sequence))?.results.clone()
    }

    fn version_at(&self, places: &[usize], revision: Revision) -> Option<&KeyVersion> {
        let is_written = |place: &usize| self.changes[*place].0.state.mod_revision <= revision;
        let newest = places.last().filter(|place| is_written(place));
        let place = newest.or_else(|| places[..places.partition_point(is_written)].last())?;
        Some(&self.changes[*place].0).filter(|it| it.state.version > 0)
    }

    /// The revision of the changes that the present command makes.
    fn next(&self) -> Revision {
        Revision(self.bounds.current.0 + 1)
    }

    fn newest(&self, key: &[u8]) -> Option<&KeyVersion> {
        self.version_at(self.versions.get(key)?, self.next())
    }

    fn live(&self) -> impl Iterator<Item = &KeyVersion> {
        self.live.values().map(|place| &self.changes[*place].0)
    }

    /// The size of all keys and values that exist.
    pub fn live_bytes(&self) -> u64 {
        self.live().map(|it| (it.key.len() + it.value.len()) as u64).sum()
    }

    /// The result of an admitted command, after the invariant that another result would break.
    fn answer(
        &mut self,
        decoded: &EncodedCommand<'_>,
        got: Option<Applied>,
    ) -> (&'static str, Applied) {
        let (level, is_action) =
            (self.bounds.level, matches!(decoded.body, EncodedBody::Action(_)));
        let name = decoded.session.map(|tag| (tag.session, tag.sequence));
        if let Some(first) = name.and_then(|name| self.requests.get(&name)) {
            self.counts.repeated_across_the_raise += u64::from(first.level < level);
            self.counts.repeated_txns += u64::from(matches!(first.applied, Applied::Txn(_)));
            let is_grant = matches!(first.applied, Applied::Granted(_));
            self.coverage.add_if("lease_grant_repeated", is_grant);
            if refusal_of(first.applied).is_none() {
                return ("a request is carried out once", first.applied);
            }
            self.counts.repeated_refused_txns += u64::from(is_action);
            return ("what is refused does not happen", first.applied);
        }
        let mut results = None;
        let applied = match &decoded.body {
            EncodedBody::Operation(operation) => self.operate(*operation),
            EncodedBody::Action(action) => self.act(action, &mut results),
            EncodedBody::Extension(extension) => match &**extension {
                Extension::CheckpointLeases(checkpoint) => self.checkpoint(checkpoint),
                _ if level < FeatureLevel::ETCD => Applied::Rejected(Rejection::LevelTooLow),
                Extension::Txn(txn) => self.transact_nested(txn),
                Extension::Compact(revision) => self.compact_strictly(*revision),
                Extension::UploadPart(part) => {
                    self.uploads.add(part);
                    Applied::Recorded
                }
                Extension::RaiseAlarm(alarm) => self.alarms.raise(self.index, *alarm),
                Extension::ClearAlarm(alarm) => self.alarms.clear(self.index, *alarm),
                // It lacks a part, or it would have been replaced.
                Extension::LargeTxn(_)
                | Extension::SetClientUrls(..)
                | Extension::SetAttributes(..)
                | Extension::Quota(_)
                | Extension::Auth(_) => Applied::Recorded,
                other => unreachable!("the model does not have `{other}`"),
            },
        };
        if let Some(name) = name {
            let has_compacted = matches!(applied, Applied::Compacted(_));
            self.counts.compactions_by_clients += u64::from(has_compacted);
            self.requests.insert(name, FirstAttempt { index: self.index, applied, level, results });
        }
        match (got, applied) {
            (Some(Applied::Txn(got)), Applied::Txn(due)) if got.branch == due.branch => {
                ("a transaction has one revision", applied)
            }
            (Some(Applied::Revoked { .. }), Applied::Revoked { .. }) => {
                ("a lease ends in one revision", applied)
            }
            (_, Applied::Rejected(Rejection::FenceFailed(_))) => (FENCED, applied),
            _ => ("the store follows the model", applied),
        }
    }

    /// Applies an operation that has no session.
    pub fn operate(&mut self, operation: Operation<'_>) -> Applied {
        let owned = Bytes::copy_from_slice;
        if let Operation::Set { key, condition, .. } | Operation::Delete { key, condition } =
            operation
        {
            let found = self.newest(key);
            let holds = match condition {
                Condition::None => true,
                Condition::Absent => found.is_none(),
                Condition::ModRevision(at) => found.is_some_and(|it| it.state.mod_revision.0 == at),
                Condition::Value(value) => found.is_some_and(|it| it.value == value),
            };
            if !holds {
                return self.reply(Outcome::ConditionFailed { found: found.map(|it| it.state) });
            }
        }
        let outcome = self.atomically(|model| match operation {
            Operation::Set { key, value, .. } => {
                Outcome::Set(model.set(owned(key), owned(value), None))
            }
            Operation::Delete { key, .. } => {
                Outcome::Deleted { keys: model.delete(&Keys::Key(owned(key))) }
            }
            Operation::DeletePrefix { prefix } => {
                Outcome::Deleted { keys: model.delete(&Keys::Prefix(owned(prefix))) }
            }
        });
        self.reply(outcome.unwrap_or_else(Outcome::Refused))
    }

    fn reply(&self, outcome: Outcome) -> Applied {
        Applied::Reply(Reply { revision: self.bounds.current, outcome })
    }

    /// Applies an action that has no session. A transaction leaves its results in `results`.
    pub fn act(
        &mut self,
        action: &Action,
        results: &mut Option<Arc<[OperationResult]>>,
    ) -> Applied {
        let Bounds { level, raised_at, current, .. } = self.bounds;
        match action {
            Action::RaiseLevel(raised) if raised_at.is_some() => {
                self.counts.later_raises += u64::from(*raised > level);
                self.bounds.level = level.max(*raised);
            }
            Action::RaiseLevel(raised) => {
                self.bounds.level = *raised;
                self.counts.raises_after_writes += u64::from(current.0 > 0);
                self.bounds.current = current.max(Revision(1));
                self.bounds.raised_at = Some(self.bounds.current);
                self.compact(self.bounds.current, Revision(current.0 + 1));
            }
            _ if level < action.level() => return Applied::Rejected(Rejection::LevelTooLow),
            Action::Txn(txn) => {
                return self.transact(txn, results).unwrap_or_else(Applied::Rejected);
            }
            Action::Compact(at) => return self.compact(*at, *at),
            Action::CompactThrough(at) => return self.compact(*at, Revision(at.0 + 1)),
            Action::Grant(wanted, ttl) => return self.grant(*wanted, *ttl),
            Action::Revoke(id) => return self.revoke(*id),
            Action::FencedCompact(at, fences) => {
                return self.act_fenced(&Action::Compact(*at), fences);
            }
            Action::FencedRevoke(id, fences) => {
                return self.act_fenced(&Action::Revoke(*id), fences);
            }
            Action::Expire(grant) => return self.expire(*grant),
            Action::MarkMinute(minute) => {
                self.counts.minutes += 1;
                self.minute = Some(*minute);
                self.uploads.on_minute(*minute);
            }
        }
        Applied::Recorded
    }

    fn compact(&mut self, revision: Revision, changes_from: Revision) -> Applied {
        let bounds = &mut self.bounds;
        if revision > bounds.current {
            return Applied::Rejected(Rejection::Future { revision, current: bounds.current });
        }
        bounds.compacted = bounds.compacted.max(revision);
        bounds.changes_from = bounds.changes_from.max(changes_from);
        if bounds.compacted > Revision(1) {
            bounds.last_compaction = Some(bounds.compacted);
        }
        Applied::Compacted(bounds.compacted)
    }

    fn transact(
        &mut self,
        txn: &Transaction,
        results: &mut Option<Arc<[OperationResult]>>,
    ) -> Result<Applied, Rejection> {
        self.check_fences(&txn.fences)?;
        let names_a_lease = |it: &Comparison| matches!(it.operand, Operand::Lease(2..));
        self.coverage.add_if("lease_compared", txn.comparisons.iter().any(names_a_lease));
        let (branch, operations) = match txn.comparisons.iter().all(|it| self.holds(it)) {
            true => (Branch::Then, &txn.then),
            false => (Branch::Else, &txn.otherwise),
        };
        let (before, new) = (self.changes.len(), self.plan_leases(operations)?);
        match self.atomically(|model| operations.iter().map(|it| model.run(it, &new)).collect()) {
            Ok(all) => *results = Some(all),
            Err(refusal) => {
                self.counts.refused_txns += 1;
                return Ok(self.reply(Outcome::Refused(refusal)));
            }
        }
        new.into_iter().for_each(|(ttl, id)| self.add_lease(id, ttl, LeaseOrigin::Set));
        let changed = self.changes.len() - before;
        self.counts.txns_of_several_keys += u64::from(changed > 1);
        self.counts.else_branches += u64::from(branch == Branch::Else);
        Ok(Applied::Txn(TxnOutcome { revision: self.bounds.current, branch, wrote: changed > 0 }))
    }

    fn holds(&self, Comparison { keys, relation, operand }: &Comparison) -> bool {
        let holds_of = |found: Option<&KeyVersion>| {
            let state = found.map_or(MISSING, |it| it.state);
            let ordering = match operand {
                Operand::Value(value) => found.map(|it| it.value.cmp(value)),
                Operand::Version(version) => Some(state.version.cmp(version)),
                Operand::CreateRevision(at) => Some(state.create_revision.cmp(at)),
                Operand::ModRevision(at) => Some(state.mod_revision.cmp(at)),
                Operand::Lease(lease) => {
                    Some(found.and_then(|it| it.lease).map_or(0, LeaseId::get).cmp(lease))
                }
            };
            ordering.is_some_and(|ordering| match relation {
                Relation::Equal => ordering.is_eq(),
                Relation::NotEqual => ordering.is_ne(),
                Relation::Less => ordering.is_lt(),
                Relation::Greater => ordering.is_gt(),
            })
        };
        let mut found = self.range(keys, self.bounds.current);
        holds_of(found.next()) && found.all(|it| holds_of(Some(it)))
    }

    fn run(&mut self, operation: &TxnOperation, new: &NewLeases) -> OperationResult {
        match operation {
            TxnOperation::Set { key, value, lease } => {
                let lease = self.lease_for(key, *lease, new);
                OperationResult::Set(self.set(key.clone(), value.clone(), lease), lease)
            }
            TxnOperation::Delete(keys) => {
                let count = self.delete(keys);
                OperationResult::Keys { entries: Vec::new(), count, has_more: false }
            }
            TxnOperation::Get { .. } => self.get(operation, self.next()),
        }
    }

    /// The result of a get at a revision, whether or not that revision is compacted.
    pub fn get(&self, get: &TxnOperation, revision: Revision) -> OperationResult {
        let TxnOperation::Get { keys, order, content, limit } = get else { panic!("not a get") };
        let mut entries: Vec<_> = self.range(keys, revision).cloned().collect();
        if *order == Order::Descending {
            entries.reverse();
        }
        let found = entries.len() as u64;
        let count = found.min(limit.unwrap_or(found));
        entries.truncate(if *content == Content::CountOnly { 0 } else { count as usize });
        if *content == Content::KeysOnly {
            entries.iter_mut().for_each(|entry| entry.value.clear());
        }
        OperationResult::Keys { entries, count, has_more: count < found }
    }

    /// Gives the changes of `write` one revision, or undoes them if the store grows too large.
    fn atomically<T>(&mut self, write: impl FnOnce(&mut Self) -> T) -> Result<T, Refusal> {
        let (before, live_bytes) = (self.changes.len(), self.live_bytes());
        let result = write(self);
        if self.live_bytes() > self.live_bytes_max {
            for (version, _) in self.changes.split_off(before) {
                self.versions.entry(version.key.clone()).or_default().pop();
                self.update_live(version.key);
            }
            return Err(Refusal::Full { live_bytes, live_bytes_max: self.live_bytes_max });
        }
        if self.changes.len() > before {
            self.bounds.current = self.next();
            self.end_unused_leases();
        }
        Ok(result)
    }

    fn set(&mut self, key: Bytes, value: Bytes, lease: Option<LeaseId>) -> KeyState {
        let (before, was_on) = self.newest(&key).map(|it| (it.state, it.lease)).unzip();
        self.coverage.add_if("lease_left_by_a_set", was_on.flatten().is_some() && lease.is_none());
        let state = KeyState {
            create_revision: before.map_or(self.next(), |it| it.create_revision),
            mod_revision: self.next(),
            version: before.map_or(1, |it| it.version + 1),
        };
        self.record(KeyVersion { state, key, value, lease });
        state
    }

    fn delete(&mut self, keys: &Keys) -> u64 {
        let found: Vec<Bytes> = self.range(keys, self.next()).map(|it| it.key.clone()).collect();
        let (count, state) = (found.len(), KeyState { mod_revision: self.next(), ..MISSING });
        for key in found {
            self.record(KeyVersion { state, key, value: Bytes::new(), lease: None });
        }
        count as u64
    }

    fn record(&mut self, version: KeyVersion) {
        self.versions.entry(version.key.clone()).or_default().push(self.changes.len());
        let key = version.key.clone();
        self.changes.push((version, self.minute));
        self.update_live(key);
    }

    fn update_live(&mut self, key: Bytes) {
        match self.versions[&key].last().filter(|it| self.changes[**it].0.state.version > 0) {
            Some(place) => self.live.insert(key, *place),
            None => self.live.remove(&key),
        };
    }
}

/// Why a session or a full store has refused a command, if one has.
#[must_use]
pub fn refusal_of(applied: Applied) -> Option<Refusal> {
    match applied.reply()?.outcome {
        Outcome::Refused(refusal) => Some(refusal),
        _ => None,
    }
}

fn lowest(keys: &Keys) -> &Bytes {
    match keys {
        Keys::Key(key) | Keys::Prefix(key) | Keys::Range(key, _) => key,
        _ => unreachable!("no client selects keys in another way"),
    }
}

fn selects(keys: &Keys, key: &Bytes) -> bool {
    match keys {
        Keys::Key(only) => key == only,
        Keys::Prefix(prefix) => key.starts_with(prefix),
        Keys::Range(from, to) => from <= key && to.iter().all(|to| key < to),
        _ => unreachable!("no client selects keys in another way"),
    }
}
