//! Transactions: if all comparisons hold, one list of operations runs, else another; atomically,
//! at one revision. This file defines the flat transactions of the binary protocol, and `results`
//! reads their results. The store executes them as nested transactions.

#[cfg(feature = "service")]
mod results;

use super::command::{CommandLimits, Invalid, Words, check_size};
use super::fence::Fence;
use super::lease::{LeaseId, SetLease};
use super::range::Keys;
use super::reply::{KeyState, Revision};
use super::version::KeyVersion;
use crate::store::codec;
use crate::store::{Content, Order};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The most entries in each of the lists of a transaction.
pub const TXN_LIST_MAX: usize = 128;

/// The most keys that the comparisons of one transaction may look at. Every server waits for them.
/// All must reject the same transactions, so another limit needs another feature level.
pub const COMPARED_KEYS_MAX: u64 = 10_000;

/// A transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transaction {
    /// What must hold for `then` to run.
    #[serde(deserialize_with = "codec::at_most::<TXN_LIST_MAX, _, _>")]
    pub comparisons: Vec<Comparison>,
    /// What is done if all comparisons hold.
    #[serde(deserialize_with = "codec::at_most::<TXN_LIST_MAX, _, _>")]
    pub then: Vec<TxnOperation>,
    /// What is done if one does not.
    #[serde(deserialize_with = "codec::at_most::<TXN_LIST_MAX, _, _>")]
    pub otherwise: Vec<TxnOperation>,
    /// What must hold for either branch to run.
    #[serde(deserialize_with = "codec::at_most::<TXN_LIST_MAX, _, _>")]
    pub fences: Vec<Fence>,
}

/// Holds if it holds of each of the keys. If there is none, it is made with a missing key: that has
/// version, revisions and lease 0, and no comparison of its value holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Comparison {
    /// Which keys.
    pub keys: Keys,
    /// How what the key has relates to the operand.
    pub relation: Relation,
    /// What is compared, and with what.
    pub operand: Operand,
}

/// How two things are compared. Values are compared as byte strings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Relation {
    /// `=`
    Equal,
    /// `!=`
    NotEqual,
    /// `<`
    Less,
    /// `>`
    Greater,
}

/// The right side of a comparison.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operand {
    /// For the key's value.
    Value(Bytes),
    /// For its version.
    Version(u64),
    /// For its create revision.
    CreateRevision(Revision),
    /// For its mod revision.
    ModRevision(Revision),
    /// For its lease, which is 0 for a key that has none.
    Lease(u64),
}

/// One step of a transaction. It sees what the steps before it wrote.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TxnOperation {
    /// Reads keys.
    Get {
        /// Which.
        keys: Keys,
        /// In which order.
        order: Order,
        /// How much of each.
        content: Content,
        /// At most so many.
        limit: Option<u64>,
    },
    /// Gives a key a value.
    Set {
        /// The key.
        key: Bytes,
        /// The value.
        value: Bytes,
        /// The lease that the key is put on.
        lease: SetLease,
    },
    /// Deletes keys.
    Delete(Keys),
}

/// Which list of operations ran.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Branch {
    /// All comparisons held.
    Then,
    /// One did not.
    Else,
}

/// What a transaction did. Its results follow from this and the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnOutcome {
    /// The revision of the store right after it.
    pub revision: Revision,
    /// Which list ran.
    pub branch: Branch,
    /// Whether it changed a key: then it has raised the revision.
    pub wrote: bool,
}

/// The results of some operations of a transaction, as many as fit into one answer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResultsPage {
    /// One for each operation, from the one at which the page begins.
    #[serde(deserialize_with = "codec::at_most::<TXN_LIST_MAX, _, _>")]
    pub results: Vec<OperationResult>,
    /// Where the next page begins, which is within the last operation of this one.
    pub next: Option<ResultsPosition>,
}

/// Where a page of results begins.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResultsPosition {
    /// The operation, from 0.
    pub operation: u32,
    /// Its keys up to this one were looked at.
    pub after: Option<Bytes>,
    /// So many of them were found.
    pub count: u64,
}

/// The result of an operation, as far as a page has it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperationResult {
    /// The numbers of the key that was set, and its lease.
    Set(KeyState, Option<LeaseId>),
    /// The keys that were read or deleted.
    Keys {
        /// Those of this page; none for a delete or a count.
        entries: Vec<KeyVersion>,
        /// How many were found, on earlier pages too.
        count: u64,
        /// Whether there are more than the limit allowed.
        has_more: bool,
    },
}

impl Relation {
    /// Whether it holds if the left side has this ordering relative to the right side.
    #[cfg(feature = "service")]
    pub(super) fn accepts(self, ordering: std::cmp::Ordering) -> bool {
        match self {
            Relation::Equal => ordering.is_eq(),
            Relation::NotEqual => ordering.is_ne(),
            Relation::Less => ordering.is_lt(),
            Relation::Greater => ordering.is_gt(),
        }
    }

    pub(super) fn symbol(self) -> &'static str {
        match self {
            Relation::Equal => "=",
            Relation::NotEqual => "!=",
            Relation::Less => "<",
            Relation::Greater => ">",
        }
    }
}

impl ResultsPage {
    /// Adds the next page, whose first result goes on with the last one of this.
    pub fn append(&mut self, mut page: ResultsPage) {
        if let Some(OperationResult::Keys { entries: mut all, .. }) = self.results.pop()
            && let Some(OperationResult::Keys { entries, .. }) = page.results.first_mut()
        {
            all.append(entries);
            *entries = all;
        }
        self.results.append(&mut page.results);
        self.next = page.next;
    }
}

impl Transaction {
    /// The operations of a branch.
    pub fn operations(&self, branch: Branch) -> &[TxnOperation] {
        match branch {
            Branch::Then => &self.then,
            Branch::Else => &self.otherwise,
        }
    }

    /// The keys and values that it sets, in either branch.
    fn sets(&self) -> impl Iterator<Item = (&Bytes, &Bytes)> {
        self.then.iter().chain(&self.otherwise).filter_map(TxnOperation::as_set)
    }

    /// Whether it may put a key on a lease.
    pub fn sets_leases(&self) -> bool {
        let mut operations = self.then.iter().chain(&self.otherwise);
        operations
            .any(|it| matches!(it, TxnOperation::Set { lease, .. } if *lease != SetLease::None))
    }

    /// Whether it may delete keys, and sets none.
    pub fn only_deletes(&self) -> bool {
        let mut operations = self.then.iter().chain(&self.otherwise);
        self.sets().next().is_none() && operations.any(|it| matches!(it, TxnOperation::Delete(_)))
    }

    /// Whether neither branch sets or deletes a key.
    pub fn is_read_only(&self) -> bool {
        self.then.iter().chain(&self.otherwise).all(|it| matches!(it, TxnOperation::Get { .. }))
    }

    /// What its results depend on: neither comparisons nor values, which the history has.
    pub fn for_results(&self) -> Transaction {
        let mut txn = Transaction { comparisons: Vec::new(), fences: Vec::new(), ..self.clone() };
        for operation in txn.then.iter_mut().chain(&mut txn.otherwise) {
            if let TxnOperation::Set { value, .. } = operation {
                value.clear();
            }
        }
        txn
    }

    /// Checks it whole. What passes can be applied.
    pub fn validate(&self, limits: &CommandLimits) -> Result<(), Invalid> {
        let Transaction { comparisons, then, otherwise, fences } = self;
        for (list, entries) in [
            ("if", comparisons.len()),
            ("then", then.len()),
            ("else", otherwise.len()),
            ("fence", fences.len()),
        ] {
            if entries > TXN_LIST_MAX {
                return Err(Invalid::ListTooLong { list, entries: entries as u64 });
            }
        }
        for comparison in comparisons {
            comparison.keys.validate(limits)?;
            if let Operand::Value(value) = &comparison.operand {
                check_size("comparison value", value, limits.value_bytes_max)?;
            }
        }
        fences.iter().try_for_each(|it| Keys::Key(it.key.clone()).validate(limits))?;
        then.iter().chain(otherwise).try_for_each(|it| it.keys().validate(limits))?;
        self.sets()
            .try_for_each(|(_, value)| check_size("value", value, limits.value_bytes_max))?;
        self.check_written_once()
    }

    /// A key that a list sets is neither set again nor deleted in it. The history relies on that:
    /// it has at most one change of a key in each revision.
    pub(super) fn check_written_once(&self) -> Result<(), Invalid> {
        for list in [&self.then, &self.otherwise] {
            for (key, _) in list.iter().filter_map(TxnOperation::as_set) {
                if list.iter().filter(|operation| operation.writes(key)).count() > 1 {
                    return Err(Invalid::WrittenTwice { key: Words(key).to_string() });
                }
            }
        }
        Ok(())
    }
}

impl TxnOperation {
    /// The keys that it is about.
    pub fn keys(&self) -> Keys {
        match self {
            TxnOperation::Get { keys, .. } | TxnOperation::Delete(keys) => keys.clone(),
            TxnOperation::Set { key, .. } => Keys::Key(key.clone()),
        }
    }

    /// Whether it sets this key, or would delete it.
    pub fn writes(&self, key: &[u8]) -> bool {
        match self {
            TxnOperation::Get { .. } => false,
            TxnOperation::Set { key: own, .. } => own == key,
            TxnOperation::Delete(keys) => keys.contains(key),
        }
    }

    fn as_set(&self) -> Option<(&Bytes, &Bytes)> {
        match self {
            TxnOperation::Set { key, value, .. } => Some((key, value)),
            TxnOperation::Get { .. } | TxnOperation::Delete(_) => None,
        }
    }
}

/// On one line, with a space before each part.
impl fmt::Display for Transaction {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.fences.iter().try_for_each(|fence| write!(formatter, " --fence {fence}"))?;
        for (at, comparison) in self.comparisons.iter().enumerate() {
            write!(formatter, " {} {comparison}", if at == 0 { "if" } else { "and" })?;
        }
        for (word, list) in [(" then", &self.then), (" else", &self.otherwise)] {
            for (at, operation) in list.iter().enumerate() {
                write!(formatter, "{} {operation}", if at == 0 { word } else { ";" })?;
            }
        }
        Ok(())
    }
}

impl fmt::Display for Comparison {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let relation = self.relation.symbol();
        let (name, operand): (_, &dyn fmt::Display) = match &self.operand {
            Operand::Value(value) => ("value", &Words(value)),
            Operand::Version(version) => ("version", version),
            Operand::CreateRevision(revision) => ("create_revision", revision),
            Operand::ModRevision(revision) => ("mod_revision", revision),
            Operand::Lease(lease) => ("lease", &format!("{lease:x}")),
        };
        write!(formatter, "{name}({}) {relation} {operand}", self.keys)
    }
}

impl fmt::Display for TxnOperation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TxnOperation::Get { keys, .. } => write!(formatter, "get {keys}"),
            TxnOperation::Set { key, value, lease } => {
                write!(formatter, "set {} {}{lease}", Words(key), Words(value))
            }
            TxnOperation::Delete(keys) => write!(formatter, "del {keys}"),
        }
    }
}
