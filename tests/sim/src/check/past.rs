//! The past does not change: every server answers a read at a revision as the model does, before
//! and after a restart, a snapshot or a compaction. A server says *compacted* only of what the log
//! has compacted, as far as that server has applied it.

use std::fmt::Debug;
use std::sync::Arc;

use bytes::Bytes;
use kvstore::store::txn::{
    Branch, OperationResult, ResultsPage, Transaction, TxnOperation, TxnOutcome,
};
use kvstore::store::{HistoryPosition, KeyVersion, Keys, PageBudget, Rejection, Revision, View};
use kvstore::wire::request::{Content, Order};
use model::InlineView;
use raft::node::Index;

use super::Broken;
use crate::stored_values::loaded;
use model::{ALL_KEYS, Bounds, Change, StoreModel};

const UNCHANGED: &str = "the past does not change";
const COMPACTED: &str = "compacted only if it is";

/// A read at a pinned revision, with what its pages have given so far.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Query {
    revision: Revision,
    subject: Subject,
    /// The server that has answered the last page.
    server: Option<usize>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Subject {
    Range {
        keys: Keys,
        order: Order,
        after: Option<Bytes>,
        read: Vec<KeyVersion>,
    },
    Changes {
        keys: Keys,
        since: Option<Revision>,
        next: Option<HistoryPosition>,
        read: Vec<Change>,
    },
    Results {
        txn: Transaction,
        outcome: TxnOutcome,
        due: Arc<[OperationResult]>,
        read: ResultsPage,
    },
}

impl Query {
    /// The keys as they were at a revision.
    pub(crate) fn range(keys: Keys, order: Order, revision: Revision) -> Query {
        let subject = Subject::Range { keys, order, after: None, read: Vec::new() };
        Query { revision, subject, server: None }
    }

    /// The changes up to a revision: since another, or all that are kept.
    pub(crate) fn changes(keys: Keys, since: Option<Revision>, revision: Revision) -> Query {
        let next = since.map(|revision| HistoryPosition { revision, offset: 0 });
        let subject = Subject::Changes { keys, since, next, read: Vec::new() };
        Query { revision, subject, server: None }
    }

    /// The results of a transaction, which must be those that are `due`.
    pub(crate) fn results(
        txn: Transaction,
        outcome: TxnOutcome,
        due: Arc<[OperationResult]>,
    ) -> Query {
        let subject = Subject::Results { txn, outcome, due, read: ResultsPage::default() };
        Query { revision: outcome.revision, subject, server: None }
    }

    /// Reads the next page as a server does. True if it was the last.
    fn read_page(&mut self, view: &View, budget: PageBudget) -> Result<bool, Rejection> {
        let pinned = || view.clone().at(self.revision);
        match &mut self.subject {
            Subject::Range { keys: Keys::Key(key), read, .. } => {
                read.extend(pinned()?.record(key).map(loaded));
                Ok(true)
            }
            Subject::Range { keys, order, after, read } => {
                let (view, mut range) = (pinned()?, keys.to_range());
                if let Some(key) = after.take() {
                    range = range.after(key, *order);
                }
                let mut steps = view.scan_records(&range, *order);
                for step in steps.by_ref().take(budget.steps as usize) {
                    read.extend(step.record.map(loaded));
                    *after = Some(Bytes::copy_from_slice(step.key));
                }
                Ok(steps.next().is_none())
            }
            Subject::Changes { keys, next, read, .. } => {
                let page = pinned()?.changes(keys, *next, budget)?;
                read.extend(page.changes);
                *next = page.next;
                Ok(next.is_none())
            }
            Subject::Results { txn, outcome, read, .. } => {
                let from = read.next.take().unwrap_or_default();
                read.append(view.txn_results(txn, *outcome, from, budget)?);
                Ok(read.next.is_none())
            }
        }
    }

    /// Why a store with these bounds must refuse the next page, if it must.
    fn due_rejection(&self, bounds: Bounds) -> Option<Rejection> {
        let (Bounds { current, compacted, changes_from, .. }, revision) = (bounds, self.revision);
        if revision > current {
            return Some(Rejection::Future { revision, current });
        }
        if revision < compacted {
            return Some(Rejection::Compacted { revision, oldest: compacted });
        }
        let revision = match &self.subject {
            Subject::Changes { next: Some(next), .. } => next.revision,
            Subject::Results { outcome, .. } if outcome.wrote => revision,
            _ => return None,
        };
        if revision.0 > current.0 + 1 {
            return Some(Rejection::Future { revision, current });
        }
        let needs_replaced = matches!(self.subject, Subject::Results { .. });
        let oldest = if needs_replaced { bounds.replaced_from() } else { changes_from };
        (revision < oldest).then_some(Rejection::Compacted { revision, oldest })
    }

    /// Reads the next page, and compares all that was read so far with the model.
    fn check_page(
        &mut self,
        model: &StoreModel,
        view: &View,
        budget: PageBudget,
    ) -> Result<Result<bool, Rejection>, Broken> {
        let (applied, revision) = (view.applied(), self.revision);
        let bounds = model.bounds_at(Index(applied));
        let broken = |invariant, what: String| {
            Broken::new(invariant, format!("at index {applied}, revision {revision}: {what}"))
        };
        let due = self.due_rejection(bounds);
        let page = self.read_page(view, budget);
        if page.err() != due {
            let what = format!("the rejection is {:?}, not {due:?}; {bounds:?}", page.err());
            return Err(broken(COMPACTED, what));
        }
        let Ok(is_last) = page else { return Ok(page) };
        let pages = if is_last { Pages::All } else { Pages::First };
        let (invariant, difference) = match &mut self.subject {
            Subject::Range { keys, order, read, .. } => {
                let mut due: Vec<_> = model.range(keys, revision).collect();
                if *order == Order::Descending {
                    due.reverse();
                }
                (UNCHANGED, difference(read, due.into_iter(), pages))
            }
            Subject::Changes { keys, since, read, .. } => {
                let since = *since.get_or_insert(bounds.changes_from);
                (UNCHANGED, difference(read, model.changes(keys, since, revision), pages))
            }
            Subject::Results { due, read, .. } => {
                // The next page goes on with the last result.
                let whole = &read.results[..read.results.len() - usize::from(!is_last)];
                ("a transaction keeps its results", difference(whole, due.iter(), pages))
            }
        };
        difference.map_or(Ok(page), |what| Err(broken(invariant, what)))
    }
}

/// Which pages of a query were read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pages {
    First,
    All,
}

fn difference<'a, T: Debug + PartialEq>(
    read: &'a [T],
    mut due: impl Iterator<Item = &'a T>,
    pages: Pages,
) -> Option<String> {
    let read = read.iter().map(Some).chain((pages == Pages::All).then_some(None));
    let (read, due) = read.map(|read| (read, due.next())).find(|(read, due)| read != due)?;
    Some(format!("the store gives {read:?}, the model {due:?}"))
}

/// How often each kind of read was checked.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Past {
    pub(crate) old_reads: u64,
    pub(crate) changes: u64,
    pub(crate) results: u64,
    pub(crate) pages_elsewhere: u64,
    pub(crate) compacted_reads: u64,
    pub(crate) compacted_results: u64,
    pub(crate) future_reads: u64,
    pub(crate) beginnings: u64,
    pub(crate) deletes_at_compaction: u64,
    pub(crate) restored: u64,
}

impl Past {
    /// A server answers the next page of a query. True if the client has more to ask for.
    pub(crate) fn on_page(
        &mut self,
        model: &StoreModel,
        (server, view): (usize, &View),
        query: &mut Query,
        budget: PageBudget,
    ) -> Result<bool, Broken> {
        let page = query.check_page(model, view, budget)?;
        let has_moved = query.server.replace(server).is_some_and(|last| last != server);
        self.pages_elsewhere += u64::from(has_moved && page.is_ok());
        match (page, &query.subject) {
            (Ok(false), _) => return Ok(true),
            (Ok(true), Subject::Range { .. }) => {
                self.old_reads += u64::from(query.revision < view.revision());
            }
            (Ok(true), Subject::Changes { .. }) => self.changes += 1,
            (Ok(true), Subject::Results { .. }) => self.results += 1,
            (Err(Rejection::Future { .. }), _) => self.future_reads += 1,
            (Err(_), Subject::Results { .. }) => self.compacted_results += 1,
            (Err(_), _) => self.compacted_reads += 1,
        }
        Ok(false)
    }

    /// Reads a store at both ends of its history, and just before the oldest revision.
    pub(crate) fn on_state(&mut self, model: &StoreModel, view: &View) -> Result<(), Broken> {
        let Bounds { raised_at, current, compacted, changes_from, .. } =
            model.bounds_at(Index(view.applied()));
        let Some(raised_at) = raised_at else { return Ok(()) };
        let check = |mut query: Query, invariant: Option<&'static str>| {
            let page = query.check_page(model, view, PageBudget::default());
            page.map(drop).map_err(|it| Broken::new(invariant.unwrap_or(it.invariant), it.what))
        };
        let keys_at = |revision| Query::range(ALL_KEYS, Order::Ascending, revision);
        let before = Revision(compacted.0 - 1);
        self.beginnings += u64::from(compacted == raised_at);
        let invariant = match compacted == raised_at {
            true => Some("history begins with the level"),
            false => Some("compaction keeps its revision"),
        };
        check(keys_at(current), None)?;
        check(keys_at(compacted), None)?;
        check(keys_at(before), None)?;
        check(Query::changes(ALL_KEYS, Some(compacted), compacted), invariant)?;
        if changes_from > compacted {
            return Ok(());
        }
        let deletes =
            model.changes(&ALL_KEYS, compacted, compacted).any(|it| it.0.state.version == 0);
        self.deletes_at_compaction += u64::from(deletes);
        check(values_before(model, compacted), invariant)
    }
}

/// Only the results of a transaction show the values before the oldest revision. This asks for
/// those of a transaction that has read all keys and then made that revision.
fn values_before(model: &StoreModel, revision: Revision) -> Query {
    let (order, content) = (Order::Ascending, Content::KeysAndValues);
    let then = vec![TxnOperation::Get { keys: ALL_KEYS, order, content, limit: None }];
    let entries: Vec<_> = model.range(&ALL_KEYS, Revision(revision.0 - 1)).cloned().collect();
    let due = OperationResult::Keys { count: entries.len() as u64, entries, has_more: false };
    let outcome = TxnOutcome { revision, branch: Branch::Then, wrote: true };
    Query::results(Transaction { then, ..Transaction::default() }, outcome, Arc::new([due]))
}
