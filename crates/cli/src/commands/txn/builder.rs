//! What the text form and the JSON form share: a transaction that is checked entry by entry, so
//! that each mistake has a place in the input.

use kvstore::store::command::{CommandLimits, Invalid};
use kvstore::store::txn::{Branch, Comparison, TXN_LIST_MAX, Transaction, TxnOperation};
use kvstore::store::{LeaseId, SetLease, Ttl};
use kvstore::wire::request::{Content, Order};
use kvstore::{Keys, Relation};

use super::scanner::Word;
use crate::output::visible_short;
use crate::quoting_mistakes;

/// What is wrong with the input, and what to write instead.
#[derive(Debug)]
pub(super) struct Mistake {
    /// In bytes from the beginning of the text.
    pub(super) offset: usize,
    pub(super) text: String,
}

impl Mistake {
    pub(super) fn new(offset: usize, text: impl Into<String>) -> Mistake {
        Mistake { offset, text: text.into() }
    }
}

/// A transaction that is valid as far as it has been read.
#[derive(Default)]
pub(super) struct Builder {
    txn: Transaction,
    /// Where the first delete of an empty prefix stands.
    deletes_all_at: Option<usize>,
    first_else_at: Option<usize>,
    warnings: Vec<Mistake>,
}

impl Builder {
    /// Records a warning if the quoting of this word is probably a mistake.
    pub(super) fn check_quoting(&mut self, word: &Word<'_>) {
        let warning = quoting_mistakes::warning(word.typed, &word.text);
        self.warnings.extend(warning.map(|text| Mistake::new(word.offset, text)));
    }

    pub(super) fn warnings(&self) -> &[Mistake] {
        &self.warnings
    }

    pub(super) fn compare(&mut self, offset: usize, comparison: Comparison) -> Result<(), Mistake> {
        self.txn.comparisons.push(comparison);
        self.check(offset)
    }

    pub(super) fn push(
        &mut self,
        offset: usize,
        branch: Branch,
        operation: TxnOperation,
    ) -> Result<(), Mistake> {
        if operation == TxnOperation::Delete(Keys::prefix("")) {
            self.deletes_all_at.get_or_insert(offset);
        }
        match branch {
            Branch::Then => self.txn.then.push(operation),
            Branch::Else => {
                self.first_else_at.get_or_insert(offset);
                self.txn.otherwise.push(operation);
            }
        }
        self.check(offset)
    }

    fn check(&self, offset: usize) -> Result<(), Mistake> {
        let text = match self.txn.validate(&CommandLimits::default()) {
            Ok(()) => return Ok(()),
            Err(Invalid::ListTooLong { list, .. }) => {
                format!(
                    "`{list}` has more than {TXN_LIST_MAX} entries\nhint: split the transaction"
                )
            }
            Err(invalid) => invalid.to_string(),
        };
        Err(Mistake::new(offset, text))
    }

    /// In a script an empty prefix is more often a variable that was not set.
    pub(super) fn refuse_deleting_all(&self) -> Result<(), Mistake> {
        let text = "an empty prefix matches every key\nhint: add --yes to delete all keys";
        self.deletes_all_at.map_or(Ok(()), |offset| Err(Mistake::new(offset, text)))
    }

    pub(super) fn finish(self) -> Result<Transaction, Mistake> {
        if self.txn == Transaction::default() {
            let text = "the transaction is empty\nhint: add an operation, such as: set KEY VALUE";
            return Err(Mistake::new(0, text));
        }
        match self.first_else_at.filter(|_| self.txn.comparisons.is_empty()) {
            Some(offset) => Err(Mistake::new(offset, "`else` can never run\nhint: add an `if`")),
            None => Ok(self.txn),
        }
    }
}

/// The options of a get, as the single command has them.
#[derive(Default, PartialEq)]
pub(super) struct GetOptions {
    pub(super) limit: Option<u64>,
    pub(super) keys_only: bool,
    pub(super) count: bool,
    pub(super) reverse: bool,
}

impl GetOptions {
    pub(super) fn into_operation(self, keys: Keys) -> Result<TxnOperation, &'static str> {
        if matches!(keys, Keys::Key(_)) && self != GetOptions::default() {
            return Err("a single-key get takes no options\nhint: specify a prefix or a range");
        }
        let content = match self {
            GetOptions { limit: Some(0), .. } => {
                return Err("the limit must be at least 1\nhint: omit it to read all keys");
            }
            GetOptions { count: true, limit: None, keys_only: false, reverse: false } => {
                Content::CountOnly
            }
            GetOptions { count: true, .. } => {
                return Err("count cannot be combined with other options");
            }
            GetOptions { keys_only: true, .. } => Content::KeysOnly,
            GetOptions { .. } => Content::KeysAndValues,
        };
        let order = if self.reverse { Order::Descending } else { Order::Ascending };
        Ok(TxnOperation::Get { keys, order, content, limit: self.limit })
    }
}

pub(super) fn relation(sign: &str) -> Result<Relation, String> {
    let remedy = match sign {
        "=" | "==" => return Ok(Relation::Equal),
        "!=" => return Ok(Relation::NotEqual),
        "<" => return Ok(Relation::Less),
        ">" => return Ok(Relation::Greater),
        "" => return Err("expected one of = != < >".to_owned()),
        ">=" | "=>" | "≥" => {
            "for a version or revision, write `> 4` instead of `>= 5`; values are compared as \
             bytes, so this does not work for them"
        }
        "<=" | "=<" | "≤" => {
            "for a version or revision, write `< 6` instead of `<= 5`; values are compared as \
             bytes, so this does not work for them"
        }
        _ => "use one of these operators",
    };
    Err(format!(
        "unknown operator `{}`, expected one of = != < >\nhint: {remedy}",
        visible_short(sign.as_bytes())
    ))
}

pub(super) fn lease_id(text: &str) -> Result<u64, &'static str> {
    u64::from_str_radix(text, 16).map_err(|_| "a lease id must be hexadecimal, or 0 for no lease")
}

/// The options of a set about its lease, as they were written.
pub(super) struct LeaseOptions {
    pub(super) ttl: Option<String>,
    pub(super) lease: Option<String>,
    pub(super) keep_lease: bool,
}

impl LeaseOptions {
    pub(super) fn parse(self) -> Result<SetLease, String> {
        match (self.ttl, self.lease, self.keep_lease) {
            (None, None, false) => Ok(SetLease::None),
            (None, None, true) => Ok(SetLease::Keep),
            (None, Some(id), false) => {
                id.parse::<LeaseId>().map(SetLease::Existing).map_err(|it| it.to_string())
            }
            (Some(ttl), None, false) => {
                let ttl = Ttl::at_least(crate::args::parse_ttl(&ttl)?);
                Ok(SetLease::New(ttl.ok_or("the TTL is out of range")?))
            }
            _ => Err("a set accepts only one lease option: a TTL, a lease id, or keeping the \
                current lease"
                .to_owned()),
        }
    }
}
