//! Transactions that can contain transactions, read earlier revisions, and keep the value of a key,
//! as in etcd. The flat ones of the binary protocol are lowered to these. This file defines them,
//! `check` validates them, `apply` executes them, and `results` reads their results.
//!
//! Nested blocks are stored in a list and referenced by position, so decoding does not recurse.

#[cfg(feature = "service")]
mod apply;
mod check;
#[cfg(feature = "service")]
mod path;
#[cfg(feature = "service")]
mod results;

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

#[cfg(feature = "service")]
pub use self::results::{BlockResult, StepResult};
use super::codec;
use super::command::Words;
use super::extension::Extension;
use super::lease::SetLease;
use super::range::Keys;
use super::txn::{Branch, Relation};

/// The maximum number of conditions and steps in a transaction that is one log entry, at all depths
/// together. Each of its lists has at most [`TXN_LIST_MAX`](super::txn::TXN_LIST_MAX).
pub const NESTED_ITEMS_MAX: usize = 8192;

/// The same for a transaction that only reads, or is [uploaded](super::upload) in parts.
pub const LARGE_ITEMS_MAX: usize = 300_000;

/// The maximum number of blocks that enclose a step, in a transaction that is one log entry.
pub const NESTED_DEPTH_MAX: usize = 32;

/// The same for a transaction that only reads, or is uploaded. etcd's default for the length of a
/// list allows this depth.
pub const LARGE_DEPTH_MAX: usize = 129;

/// The maximum number of keys that the conditions of a write may cover, from
/// [`FeatureLevel::LARGE`](super::FeatureLevel::LARGE) on. Every later write waits for them.
pub const NESTED_COMPARED_KEYS_MAX: u64 = 32_000_000;

/// A transaction. The conditions at every depth see the state before the transaction. A step sees
/// the writes of the steps before it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NestedTxn {
    /// The outermost block.
    pub root: Block,
    /// The other blocks. Each is referenced once, by the root or by a later block.
    #[serde(deserialize_with = "codec::at_most::<LARGE_ITEMS_MAX, _, _>")]
    pub nested: Vec<Block>,
}

/// Conditions, and the two lists of steps that they choose between.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Block {
    /// What must hold for `then` to run.
    #[serde(deserialize_with = "codec::at_most::<LARGE_ITEMS_MAX, _, _>")]
    pub conditions: Vec<Condition>,
    /// The steps that run if all conditions hold.
    #[serde(deserialize_with = "codec::at_most::<LARGE_ITEMS_MAX, _, _>")]
    pub then: Vec<Step>,
    /// The steps that run otherwise.
    #[serde(deserialize_with = "codec::at_most::<LARGE_ITEMS_MAX, _, _>")]
    pub otherwise: Vec<Step>,
}

/// A comparison that must hold for each of some keys. If there is no such key, a number is compared
/// with 0, and a comparison of the value fails.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Condition {
    /// The keys. A reversed range is empty.
    pub keys: Keys,
    /// How the field of the key relates to the operand.
    pub relation: Relation,
    /// The field, and what it is compared with.
    pub operand: SignedOperand,
}

/// The right side of a comparison. Numbers are signed, as in etcd.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SignedOperand {
    /// For the value.
    Value(Bytes),
    /// For the version.
    Version(i64),
    /// For the create revision.
    CreateRevision(i64),
    /// For the mod revision.
    ModRevision(i64),
    /// For the lease ID, which is 0 for a key without a lease.
    Lease(i64),
}

/// One step of a block.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Reads keys. Sorting and limits do not affect the store, so they are not in the log.
    Get {
        /// The keys.
        keys: Keys,
        /// The revision, or 0 for the state that the earlier steps have left. As in etcd, a
        /// negative number counts as compacted, except that -1 acts as 0 until the first
        /// compaction.
        revision: i64,
    },
    /// Writes a key.
    Put {
        /// The key.
        key: Bytes,
        /// The value, or `None` to keep the value of an existing key.
        value: Option<Bytes>,
        /// The lease. Only a transaction that was lowered from a flat one may create a lease.
        lease: SetLease,
    },
    /// Deletes keys.
    Delete(Keys),
    /// Runs the block at this position of [`NestedTxn::nested`].
    Txn(u32),
}

impl NestedTxn {
    /// A transaction without nested blocks.
    #[must_use]
    pub fn new(root: Block) -> NestedTxn {
        NestedTxn { root, nested: Vec::new() }
    }

    /// Adds a block, and returns the step that runs it.
    pub fn nest(&mut self, block: Block) -> Step {
        let position = u32::try_from(self.nested.len()).unwrap_or(u32::MAX);
        self.nested.push(block);
        Step::Txn(position)
    }

    /// The command that executes it.
    #[must_use]
    pub fn to_command(&self) -> Bytes {
        Extension::Txn(self.clone()).to_bytes(None)
    }

    /// The block that a step runs, if it is a [`Step::Txn`].
    #[must_use]
    pub fn block_of(&self, step: &Step) -> Option<&Block> {
        let Step::Txn(position) = step else { return None };
        self.nested.get(*position as usize)
    }

    /// The conditions of all blocks.
    pub fn conditions(&self) -> impl Iterator<Item = &Condition> {
        self.blocks().flat_map(|block| &block.conditions)
    }

    /// The steps of all blocks, in both branches.
    pub fn steps(&self) -> impl Iterator<Item = &Step> {
        self.blocks().flat_map(Block::all_steps)
    }

    /// Whether no branch writes.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        !self.steps().any(Step::is_write)
    }

    /// Whether it may delete keys, and puts none.
    #[must_use]
    pub fn only_deletes(&self) -> bool {
        !self.is_read_only() && !self.steps().any(|step| matches!(step, Step::Put { .. }))
    }

    fn blocks(&self) -> impl Iterator<Item = &Block> {
        self.nested.iter().chain([&self.root])
    }

    fn fmt_block(&self, block: &Block, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, condition) in block.conditions.iter().enumerate() {
            write!(out, " {} {condition}", if at == 0 { "if" } else { "and" })?;
        }
        for (word, steps) in [(" then", &block.then), (" else", &block.otherwise)] {
            for (at, step) in steps.iter().enumerate() {
                write!(out, "{} {step}", if at == 0 { word } else { ";" })?;
                if let Some(nested) = self.block_of(step) {
                    self.fmt_block(nested, out)?;
                    out.write_str(" end")?;
                }
            }
        }
        Ok(())
    }
}

impl Block {
    /// The steps of a branch.
    #[must_use]
    pub fn steps(&self, branch: Branch) -> &[Step] {
        match branch {
            Branch::Then => &self.then,
            Branch::Else => &self.otherwise,
        }
    }

    fn all_steps(&self) -> impl Iterator<Item = &Step> {
        self.then.iter().chain(&self.otherwise)
    }
}

impl Step {
    fn is_write(&self) -> bool {
        matches!(self, Step::Put { .. } | Step::Delete(_))
    }
}

/// One line, as `kvctl log` shows it. The transaction must be valid.
impl fmt::Display for NestedTxn {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("txn")?;
        self.fmt_block(&self.root, formatter)
    }
}

impl fmt::Display for Condition {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (field, operand): (_, &dyn fmt::Display) = match &self.operand {
            SignedOperand::Value(value) => ("value", &Words(value)),
            SignedOperand::Version(version) => ("version", version),
            SignedOperand::CreateRevision(revision) => ("create_revision", revision),
            SignedOperand::ModRevision(revision) => ("mod_revision", revision),
            SignedOperand::Lease(lease) => ("lease", &format!("{lease:x}")),
        };
        write!(formatter, "{field}({}) {} {operand}", self.keys, self.relation.symbol())
    }
}

impl fmt::Display for Step {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Step::Get { keys, revision: 0 } => write!(formatter, "get {keys}"),
            Step::Get { keys, revision } => write!(formatter, "get {keys} --rev {revision}"),
            Step::Put { key, value, lease } => match value {
                Some(value) => write!(formatter, "set {} {}{lease}", Words(key), Words(value)),
                None => write!(formatter, "set {} (same value){lease}", Words(key)),
            },
            Step::Delete(keys) => write!(formatter, "del {keys}"),
            Step::Txn(_) => formatter.write_str("txn"),
        }
    }
}
