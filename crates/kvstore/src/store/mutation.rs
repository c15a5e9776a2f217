//! The one form in which the store and the service see a command.
//!
//! The log has three encodings, one for each release that added commands. Each is lowered to a
//! [`Mutation`] when it is decoded. Afterwards the encoding matters only to sessions, and as the
//! [`Dialect`] of a transaction.

use super::alarm::Alarm;
use super::auth::{AuthChange, Envelope};
use super::command::{Condition, EncodedBody, EncodedCommand, Operation, SessionTag, Undecodable};
use super::nested::{self, Block, NestedTxn, SignedOperand, Step};
use super::prefix_quota::QuotaChange;
use super::txn::{Comparison, Operand, Transaction, TxnOperation};
use super::upload::{LargeTxn, UploadPart};
use super::{
    Action, Extension, FeatureLevel, Fence, Grant, LeaseCheckpoint, LeaseId, MemberAttributes,
    MemberKey, Revision, Ttl,
};

/// A decoded log entry.
#[derive(Clone, Debug)]
pub struct LogCommand<'a> {
    /// Who has requested the command, unless that was an anonymous client.
    pub envelope: Option<Box<Envelope>>,
    /// The session and sequence number of the request.
    pub session: Option<SessionTag>,
    /// What the command does.
    pub mutation: Mutation<'a>,
    /// The lowest feature level at which the store executes it.
    pub level: FeatureLevel,
    /// The version of its encoding.
    pub version: u8,
    /// The encoded mutation, by which a session recognizes a retry.
    pub body_bytes: &'a [u8],
    /// The digest of `body_bytes`, if it was computed ahead.
    pub body_digest: Option<u64>,
}

/// What a command does. The variants that a busy server applies most often do not allocate.
#[derive(Clone, Debug)]
pub enum Mutation<'a> {
    /// Writes a key and a value without a lease, if the condition holds.
    Put(&'a [u8], &'a [u8], Condition<'a>),
    /// Deletes a key, if the condition holds.
    Delete(&'a [u8], Condition<'a>),
    /// Deletes all keys with a prefix.
    DeletePrefix(&'a [u8]),
    /// Executes a transaction.
    Txn(Box<Txn>),
    /// Stores a piece of a large transaction.
    UploadPart(Box<UploadPart>),
    /// Ends an upload. The store replaces it with its transaction if no part is missing.
    LargeTxn(Box<LargeTxn>),
    /// Grants a lease with this ID, or with one that the store chooses.
    Grant(Option<LeaseId>, Ttl),
    /// Ends a lease and deletes its keys, if the fences hold.
    Revoke(LeaseId, Vec<Fence>),
    /// Ends a lease whose time is over.
    Expire(Grant),
    /// Records the remaining time of leases.
    CheckpointLeases(Box<LeaseCheckpoint>),
    /// Discards the history below a revision, if the fences hold.
    Compact(Revision, Compaction, Vec<Fence>),
    /// Raises the feature level.
    RaiseLevel(FeatureLevel),
    /// Records the minute in which the following changes were proposed.
    MarkMinute(u32),
    /// Replaces the attributes of a member.
    SetAttributes(Box<(MemberKey, MemberAttributes)>),
    /// Changes users or roles.
    Auth(Box<AuthChange>),
    /// Activates an alarm.
    RaiseAlarm(Alarm),
    /// Deactivates an alarm.
    ClearAlarm(Alarm),
    /// Changes the quota of a prefix.
    Quota(Box<QuotaChange>),
    /// Raises the revision past those of lost writes, and begins a new history there.
    SkipTo(Revision),
}

/// The kinds of compactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compaction {
    /// It succeeds even if the history starts later already.
    Idempotent,
    /// As in etcd, it is rejected unless its revision is above that of the last compaction.
    /// From feature level 5, it also drops the versions that its revision has replaced.
    Strict,
    /// It also discards the changes of its own revision.
    Through,
}

/// A transaction of any encoding.
#[derive(Clone, Debug)]
pub struct Txn {
    /// Its conditions and steps.
    pub tree: NestedTxn,
    /// What must hold for any branch to run.
    pub fences: Vec<Fence>,
    /// The rules by which it is evaluated.
    pub dialect: Dialect,
}

/// The effect of a released command never changes, so the store keeps the small differences between
/// the transactions of its two APIs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// Numbers are unsigned, the limit on compared keys is the same at every level, and all keys
    /// are authorized before any lease.
    Native,
    /// The rules of etcd.
    Etcd,
}

/// Who proposes a command, and what it changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// A client changes keys, leases or the history. The alarm CORRUPT stops it.
    Data,
    /// A client changes something else.
    Control,
    /// Only a leader proposes it, without a caller. Validation rejects it in every request.
    Maintenance,
}

impl<'a> LogCommand<'a> {
    /// Expands and decodes a log entry, and passes its command to `read`.
    ///
    /// # Errors
    /// This program cannot apply the entry.
    pub fn with_entry<T>(
        entry: &[u8],
        read: impl FnOnce(&LogCommand<'_>) -> T,
    ) -> Result<T, Undecodable> {
        Ok(read(&LogCommand::from_bytes(&super::compression::expand(entry)?)?))
    }

    /// Decodes a command that is not compressed.
    ///
    /// # Errors
    /// This program cannot apply the entry.
    pub fn from_bytes(input: &'a [u8]) -> Result<LogCommand<'a>, Undecodable> {
        let EncodedCommand { envelope, session, body, body_bytes } =
            EncodedCommand::from_bytes(input)?;
        let (level, version, mutation) = (body.level(), body.version(), body.into());
        Ok(LogCommand {
            envelope,
            session,
            mutation,
            level,
            version,
            body_bytes,
            body_digest: None,
        })
    }

    /// Whether the command is in a session of a member.
    #[must_use]
    pub fn is_forwarded(&self) -> bool {
        self.envelope.as_ref().is_some_and(|envelope| envelope.is_forwarded)
    }
}

impl Mutation<'_> {
    /// Who proposes it, and what it changes.
    #[must_use]
    #[inline]
    pub fn class(&self) -> Class {
        match self {
            Mutation::Compact(_, Compaction::Through, _)
            | Mutation::Expire(_)
            | Mutation::CheckpointLeases(_)
            | Mutation::RaiseLevel(_)
            | Mutation::SkipTo(_)
            | Mutation::MarkMinute(_)
            | Mutation::SetAttributes(_) => Class::Maintenance,
            Mutation::Put(..)
            | Mutation::Delete(..)
            | Mutation::DeletePrefix(_)
            | Mutation::Txn(_)
            | Mutation::LargeTxn(_)
            | Mutation::Grant(..)
            | Mutation::Revoke(..)
            | Mutation::Compact(..) => Class::Data,
            Mutation::UploadPart(_)
            | Mutation::Auth(_)
            | Mutation::RaiseAlarm(_)
            | Mutation::ClearAlarm(_)
            | Mutation::Quota(_) => Class::Control,
        }
    }

    /// Whether a server whose disk is nearly full still accepts it. A put never qualifies, because
    /// its key may be gone by the time it is applied.
    #[must_use]
    pub fn gives_space_back(&self) -> bool {
        match self {
            Mutation::Put(..) | Mutation::UploadPart(_) | Mutation::Grant(..) => false,
            Mutation::Txn(txn) => txn.tree.only_deletes(),
            Mutation::LargeTxn(txn) => txn.only_deletes(),
            Mutation::Delete(..)
            | Mutation::DeletePrefix(_)
            | Mutation::Revoke(..)
            | Mutation::Expire(_)
            | Mutation::Compact(..)
            | Mutation::RaiseLevel(_)
            | Mutation::SkipTo(_)
            | Mutation::MarkMinute(_) => true,
            // Keep-alives wait for resets, and for the checkpoints before them in the log.
            Mutation::CheckpointLeases(_) => true,
            // A server is not ready for clients, who may delete keys, until it has published.
            Mutation::SetAttributes(_) => true,
            // Deleting keys may need a login, and a revocation must not wait for space.
            Mutation::Auth(_) => true,
            // An alarm can refuse deletes, so it must be possible to clear it.
            Mutation::RaiseAlarm(_) | Mutation::ClearAlarm(_) => true,
            // A quota stops the client that has filled the disk.
            Mutation::Quota(_) => true,
        }
    }
}

impl<'a> From<EncodedBody<'a>> for Mutation<'a> {
    #[inline]
    fn from(body: EncodedBody<'a>) -> Mutation<'a> {
        match body {
            EncodedBody::Operation(operation) => match operation {
                Operation::Set { key, value, condition } => Mutation::Put(key, value, condition),
                Operation::Delete { key, condition } => Mutation::Delete(key, condition),
                Operation::DeletePrefix { prefix } => Mutation::DeletePrefix(prefix),
            },
            EncodedBody::Action(action) => Mutation::from(*action),
            EncodedBody::Extension(extension) => Mutation::from(*extension),
        }
    }
}

impl From<Action> for Mutation<'_> {
    #[inline(never)]
    fn from(action: Action) -> Self {
        match action {
            Action::RaiseLevel(level) => Mutation::RaiseLevel(level),
            Action::Txn(txn) => Mutation::Txn(Box::new(txn.into())),
            Action::Compact(at) => Mutation::Compact(at, Compaction::Idempotent, Vec::new()),
            Action::FencedCompact(at, fences) => {
                Mutation::Compact(at, Compaction::Idempotent, fences)
            }
            Action::CompactThrough(at) => Mutation::Compact(at, Compaction::Through, Vec::new()),
            Action::MarkMinute(minute) => Mutation::MarkMinute(minute),
            Action::Grant(id, ttl) => Mutation::Grant(id, ttl),
            Action::Revoke(id) => Mutation::Revoke(id, Vec::new()),
            Action::FencedRevoke(id, fences) => Mutation::Revoke(id, fences),
            Action::Expire(grant) => Mutation::Expire(grant),
        }
    }
}

impl From<Extension> for Mutation<'_> {
    #[inline(never)]
    fn from(extension: Extension) -> Self {
        let attributes = |member, it| Mutation::SetAttributes(Box::new((member, it)));
        match extension {
            Extension::CheckpointLeases(it) => Mutation::CheckpointLeases(Box::new(it)),
            Extension::Txn(tree) => Mutation::Txn(Box::new(tree.into())),
            Extension::Compact(at) => Mutation::Compact(at, Compaction::Strict, Vec::new()),
            Extension::SetClientUrls(member, urls) => attributes(member, urls.into()),
            Extension::SetAttributes(member, it) => attributes(member, it),
            Extension::Auth(change) => Mutation::Auth(Box::new(change)),
            Extension::UploadPart(part) => Mutation::UploadPart(Box::new(part)),
            Extension::LargeTxn(txn) => Mutation::LargeTxn(Box::new(txn)),
            Extension::RaiseAlarm(alarm) => Mutation::RaiseAlarm(alarm),
            Extension::ClearAlarm(alarm) => Mutation::ClearAlarm(alarm),
            Extension::Quota(change) => Mutation::Quota(Box::new(change)),
            Extension::SkipTo(revision) => Mutation::SkipTo(revision),
        }
    }
}

impl From<NestedTxn> for Txn {
    fn from(tree: NestedTxn) -> Txn {
        Txn { tree, fences: Vec::new(), dialect: Dialect::Etcd }
    }
}

impl From<Transaction> for Txn {
    fn from(Transaction { comparisons, then, otherwise, fences }: Transaction) -> Txn {
        let [then, otherwise] = [then, otherwise].map(|it| it.into_iter().map(step).collect());
        let conditions = comparisons.into_iter().map(condition).collect();
        let tree = NestedTxn::new(Block { conditions, then, otherwise });
        Txn { tree, fences, dialect: Dialect::Native }
    }
}

fn step(operation: TxnOperation) -> Step {
    match operation {
        TxnOperation::Get { keys, .. } => Step::Get { keys, revision: 0 },
        TxnOperation::Set { key, value, lease } => Step::Put { key, value: Some(value), lease },
        TxnOperation::Delete(keys) => Step::Delete(keys),
    }
}

/// The numbers keep their bits, which [`Dialect::Native`] compares as unsigned.
fn condition(Comparison { keys, relation, operand }: Comparison) -> nested::Condition {
    let operand = match operand {
        Operand::Value(value) => SignedOperand::Value(value),
        Operand::Version(version) => SignedOperand::Version(version.cast_signed()),
        Operand::CreateRevision(at) => SignedOperand::CreateRevision(at.0.cast_signed()),
        Operand::ModRevision(at) => SignedOperand::ModRevision(at.0.cast_signed()),
        Operand::Lease(id) => SignedOperand::Lease(id.cast_signed()),
    };
    nested::Condition { keys, relation, operand }
}
