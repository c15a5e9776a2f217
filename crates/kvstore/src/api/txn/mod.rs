//! The call that compares, reads and writes several keys at once.

mod parts;

pub use self::parts::{Compare, GetOp, Op, SetOp};

use super::client::{Client, Pending};
use super::error::{Error, ErrorKind};
use super::holder::keep_fences_on_their_leases;
use super::read::{KeyValue, Page};
use super::results::{Deleted, Written, store_answer};
use crate::client::{RequestId, Transport, WriteOptions};
use crate::store::command::CommandLimits;
use crate::store::txn::{
    Branch, OperationResult, ResultsPage, Transaction, TxnOperation, TxnOutcome,
};
use crate::store::{KeyState, Keys, Rejection, Revision};
use crate::wire::query::{QuerySubject, StoreAnswer};
use crate::wire::request::Content;
use crate::wire::{Consistency, Response};
use std::time::Duration;

/// Transactions.
impl Client {
    /// Starts a transaction, which compares, reads and writes several keys atomically.
    pub fn txn(&self) -> Txn {
        Txn::new(self)
    }
}

/// A transaction. Created by [`Client::txn`].
///
/// If all comparisons are true, the [`then`](Txn::then) operations run; if not, the
/// [`otherwise`](Txn::otherwise) operations run. They run atomically, at one revision. Each of the
/// three lists holds at most 128 entries.
///
/// A transaction that only reads in both branches, and has no [request ID](Txn::request_id), is a
/// linearizable read: any server can serve it, and it writes no log entry.
///
/// ```no_run
/// use kvstore::{Compare, Op, OpResult, Relation};
///
/// # async fn example(kv: kvstore::Client) -> Result<(), kvstore::Error> {
/// let done = kv
///     .txn()
///     .when(Compare::value("app/lock", Relation::Equal, "free"))
///     .then(Op::set("app/lock", "taken"))
///     .then(Op::set("app/port", "8081"))
///     .otherwise(Op::get("app/lock"))
///     .await?;
/// if done.succeeded {
///     println!("taken at revision {}", done.revision);
/// } else if let [OpResult::Get(Some(lock))] = done.results()? {
///     println!("the lock is {:?}", lock.value);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "a call does nothing until it is awaited"]
pub struct Txn {
    client: Transport,
    txn: Transaction,
    /// What is wrong with one of the operations.
    mistake: Option<Error>,
    pub(super) options: WriteOptions,
}

/// The result of a [`Txn`]. A false comparison is not an error.
#[derive(Clone, Debug)]
#[must_use = "`succeeded` says whether the comparisons held"]
pub struct TxnResponse {
    /// Whether all comparisons were true, so that `then` ran.
    pub succeeded: bool,
    /// The store revision after the transaction. All its changes have this revision.
    pub revision: Revision,
    /// Whether the transaction has changed a key.
    pub(super) wrote: bool,
    results: Result<Vec<OpResult>, Error>,
}

/// The result of one operation in a transaction. It matches the result of the equivalent call.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OpResult {
    /// A get of one key.
    Get(Option<KeyValue>),
    /// A get of many keys. The page has no cursor.
    List(Page),
    /// A get that counts.
    Count(u64),
    /// A set.
    Set(Written),
    /// A delete.
    Delete(Deleted),
}

impl TxnResponse {
    /// Returns one result for each operation that ran.
    ///
    /// # Errors
    /// The transaction committed, but its results were compacted before they were read, or a later
    /// page of them could not be fetched.
    pub fn results(&self) -> Result<&[OpResult], Error> {
        self.results.as_deref().map_err(Error::clone)
    }

    /// Returns the results by value.
    ///
    /// # Errors
    /// See [`results`](Self::results).
    pub fn into_results(self) -> Result<Vec<OpResult>, Error> {
        self.results
    }
}

impl Txn {
    fn new(client: &Client) -> Txn {
        let txn = Transaction { fences: client.fences.clone(), ..Transaction::default() };
        Txn {
            client: client.transport.clone(),
            txn,
            mistake: None,
            options: WriteOptions::default(),
        }
    }

    /// Takes all three lists in the form of the protocol.
    #[doc(hidden)]
    pub fn with_transaction(self, txn: Transaction) -> Txn {
        Txn { txn: Transaction { fences: self.txn.fences, ..txn }, ..self }
    }

    /// Adds a comparison.
    pub fn when(mut self, comparison: Compare) -> Txn {
        self.txn.comparisons.push(comparison.0);
        self
    }

    /// Adds an operation that runs if all comparisons are true.
    pub fn then(mut self, operation: impl Into<Op>) -> Txn {
        self.txn.then.extend(operation.into().0.map_err(|error| self.mistake = Some(error)));
        self
    }

    /// Adds an operation that runs if any comparison is false.
    pub fn otherwise(mut self, operation: impl Into<Op>) -> Txn {
        self.txn.otherwise.extend(operation.into().0.map_err(|error| self.mistake = Some(error)));
        self
    }

    /// Sets the request ID. See [`Set::request_id`](crate::Set::request_id). A retry returns the
    /// results of the attempt that was applied.
    pub fn request_id(mut self, id: RequestId) -> Txn {
        self.options.request = Some(id);
        self
    }

    /// Sets the timeout of this call. Large results are fetched in pages, each with this timeout.
    pub fn timeout(mut self, timeout: Duration) -> Txn {
        self.options.timeout = Some(timeout);
        self
    }

    async fn run(mut self) -> Result<TxnResponse, Error> {
        self.mistake.clone().map_or(Ok(()), Err)?;
        keep_fences_on_their_leases(&mut self.txn).map_err(Error::usage)?;
        self.txn.validate(&CommandLimits::default()).map_err(Error::invalid)?;
        let answer = self.client.txn(&self.txn, self.options).await?;
        if let Response::Store(answer) = &answer
            && let StoreAnswer::Rejected(rejection @ Rejection::FenceFailed(place)) = **answer
            && let Some(fence) = self.txn.fences.get(place as usize)
        {
            return Err(Error::new(ErrorKind::LeaseLost, format!("fence {fence}: {rejection}")));
        }
        let StoreAnswer::Txn(outcome, first) = store_answer(answer)? else {
            return Err(Error::wrong_answer_to_write());
        };
        let results = match first {
            Ok(first) => self.read_results(outcome, first).await,
            Err(rejection) => Err(rejection.into()),
        };
        let TxnOutcome { revision, branch, wrote } = outcome;
        let results = results.map_err(|error| error.after_txn(revision));
        Ok(TxnResponse { succeeded: branch == Branch::Then, revision, wrote, results })
    }

    /// Fetches the pages after the first, if there are any.
    async fn read_results(
        &self,
        outcome: TxnOutcome,
        mut all: ResultsPage,
    ) -> Result<Vec<OpResult>, Error> {
        while let Some(from) = all.next.take() {
            let subject = QuerySubject::TxnResults { txn: self.txn.for_results(), outcome, from };
            let answer =
                self.client.query(subject, Consistency::Linearizable, self.options.timeout);
            match store_answer(answer.await?)? {
                StoreAnswer::TxnResults(page) => all.append(page),
                _ => return Err(Error::wrong_answer()),
            }
        }
        let operations = self.txn.operations(outcome.branch);
        if operations.len() != all.results.len() {
            return Err(Error::wrong_answer());
        }
        let results = operations.iter().zip(all.results);
        Ok(results.map(|(operation, it)| OpResult::new(operation, it, outcome.revision)).collect())
    }
}

impl IntoFuture for Txn {
    type Output = Result<TxnResponse, Error>;
    type IntoFuture = Pending<TxnResponse>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.run())
    }
}

impl OpResult {
    fn new(operation: &TxnOperation, result: OperationResult, revision: Revision) -> OpResult {
        let (entries, count, has_more) = match result {
            OperationResult::Set(KeyState { create_revision, version, .. }, lease) => {
                let written =
                    Written { revision, create_revision, version, lease, is_complete: true };
                return OpResult::Set(written);
            }
            OperationResult::Keys { entries, count, has_more } => (entries, count, has_more),
        };
        let mut entries = entries.into_iter().map(KeyValue::from);
        match operation {
            TxnOperation::Get { content: Content::CountOnly, .. } => OpResult::Count(count),
            TxnOperation::Get { keys: Keys::Key(_), .. } => OpResult::Get(entries.next()),
            TxnOperation::Get { .. } => OpResult::List(Page {
                entries: entries.collect(),
                revision,
                has_more,
                cursor: None,
            }),
            _ => OpResult::Delete(Deleted { keys: count, revision, is_complete: true }),
        }
    }
}
