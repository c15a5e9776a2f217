//! What transactions, reads of the past and compactions say. A script names each by a number; the
//! rest is drawn from that number and from the model, so that comparisons are close and revisions
//! lie at the ends of the history.

use bytes::Bytes;
use kvstore::store::txn::{Comparison, Operand, Relation, Transaction, TxnOperation};
use kvstore::store::watch::WatchFilter;
use kvstore::store::{Action, Keys, Revision, SetLease};
use kvstore::wire::request::{Content, Order};
use wal::sim_disk::Random;

use crate::check::past::Query;
use model::ALL_KEYS;
use model::{Bounds, StoreModel};

use super::client::{Details, key_bytes, value_bytes};
use super::history::ClientRequest;
use super::holders::{HOLDER_KEYS, OTHER_KEYS};
use super::rng::{RandomExt, Single};
use super::world::World;

const ORDERS: [Order; 2] = [Order::Ascending, Order::Descending];

impl World {
    /// Draws whether a client wants something that needs the feature level, and what.
    pub(super) fn choose_with_level(&mut self, client: usize, name: u64) -> Option<ClientRequest> {
        let mut rng = self.rng.single(Single::Request, [name, 0, 0]);
        if self.clients[client].unfinished.is_some() && rng.permille(500) {
            return Some(ClientRequest::Query(name));
        }
        // Below the level servers refuse all of these, so clients seldom try.
        let divisor = if self.checks.model.bounds().raised_at.is_some() { 1 } else { 20 };
        rng.permille(self.plan.store.requests_permille / divisor).then(|| match rng.below(100) {
            0..=59 => ClientRequest::Txn(name),
            60..=97 => ClientRequest::Query(name),
            _ => ClientRequest::Compact(name),
        })
    }

    /// Draws what a request says beside its name. A query that has more pages comes first.
    pub(super) fn details(&mut self, client: usize, ask: ClientRequest) -> Option<Details> {
        let draw = |name| Draw {
            rng: self.rng.single(Single::Request, [name, 1, 0]),
            model: &self.checks.model,
            key_count: self.plan.keys,
        };
        Some(match ask {
            ClientRequest::Txn(name) => Details::Action(Action::Txn(draw(name).txn(name))),
            ClientRequest::Compact(name) => Details::Action(Action::Compact(draw(name).revision())),
            ClientRequest::Query(name) => {
                let unfinished = self.clients[client].unfinished.take();
                Details::Query(unfinished.unwrap_or_else(|| Box::new(draw(name).query())))
            }
            _ => return None,
        })
    }

    /// Draws a transaction that only reads.
    pub(super) fn draw_read_txn(&self, name: u64) -> Transaction {
        let rng = self.rng.single(Single::Request, [name, 9, 0]);
        let mut txn = Draw { rng, model: &self.checks.model, key_count: self.plan.keys }.txn(0);
        for list in [&mut txn.then, &mut txn.otherwise] {
            list.retain(|operation| matches!(operation, TxnOperation::Get { .. }));
        }
        txn
    }

    /// Draws what a watch selects, and its first revision; `None` is now.
    pub(super) fn draw_watch(&self, mut rng: Random) -> (WatchFilter, Option<Revision>) {
        let (puts, deletes) = rng.pick(&[(true, true), (true, true), (true, false), (false, true)]);
        let previous = rng.permille(500);
        let mut draw = Draw { rng, model: &self.checks.model, key_count: self.plan.keys };
        let first = match draw.rng.below(8) {
            0..=2 => None,
            3 => Some(Revision(draw.model.bounds().current.0 + draw.rng.between(2, 10))),
            _ => Some(draw.revision().max(Revision(1))),
        };
        let follows_holders = self.plan.store.holders > 0 && draw.rng.permille(300);
        let keys = if follows_holders { HOLDER_KEYS } else { draw.keys() };
        (WatchFilter { keys, puts, deletes, previous }, first)
    }
}

/// Draws the parts of one request.
struct Draw<'a> {
    rng: Random,
    model: &'a StoreModel,
    key_count: u64,
}

impl Draw<'_> {
    fn keys(&mut self) -> Keys {
        let first = self.rng.below(self.key_count);
        let key = |number| Bytes::from(key_bytes(number));
        match self.rng.below(10) {
            0..=4 => Keys::Key(key(first)),
            5..=6 => Keys::Range(key(first), Some(key(self.rng.between(first, self.key_count)))),
            7 => Keys::Range(key(first), None),
            8 => Keys::Prefix(Bytes::from_static(b"key")),
            _ => ALL_KEYS,
        }
    }

    fn near(&mut self, number: u64) -> u64 {
        number.saturating_add_signed(self.rng.pick(&[-1, 0, 0, 1]))
    }

    fn revision(&mut self) -> Revision {
        let Bounds { compacted, current, .. } = self.model.bounds();
        Revision(match self.rng.below(4) {
            0 => self.near(compacted.0),
            1 => self.near(current.0),
            _ => self.rng.between(compacted.0, current.0),
        })
    }

    fn query(&mut self) -> Query {
        let (keys, revision) = (self.keys(), self.revision());
        if self.rng.permille(600) {
            return Query::range(keys, self.rng.pick(&ORDERS), revision);
        }
        // A few revisions, or the client would do little else than ask for pages.
        let since = Revision((revision.0 + 2).saturating_sub(self.rng.below(10)));
        let is_from_oldest = since < self.model.bounds().compacted && self.rng.permille(700);
        Query::changes(keys, (!is_from_oldest).then_some(since), revision)
    }

    fn txn(&mut self, value: u64) -> Transaction {
        let comparisons = (0..self.rng.below(3)).map(|_| self.comparison()).collect();
        Transaction {
            comparisons,
            then: self.list(4, value),
            otherwise: self.list(2, value),
            fences: Vec::new(),
        }
    }

    fn comparison(&mut self) -> Comparison {
        use Relation::{Equal, Greater, Less, NotEqual};
        let keys = self.keys();
        let found = self.model.range(&keys, self.model.bounds().current).next().cloned();
        let (value, state) = found.map(|it| (it.value, it.state)).unzip();
        let [version, created, modified] =
            state.map_or([0; 3], |it| [it.version, it.create_revision.0, it.mod_revision.0]);
        let operand = match self.rng.below(9) {
            0..=2 => Operand::Value(value.unwrap_or_default()),
            3..=4 => Operand::Version(self.near(version)),
            5 => Operand::CreateRevision(Revision(self.near(created))),
            6..=7 => Operand::ModRevision(Revision(self.near(modified))),
            _ => Operand::Lease(self.near(0)),
        };
        let relation = self.rng.pick(&[Equal, Equal, Equal, NotEqual, Less, Greater]);
        Comparison { keys, relation, operand }
    }

    /// The operations of a branch, which may set a key once and not also delete it.
    fn list(&mut self, length_max: u64, value: u64) -> Vec<TxnOperation> {
        let overwrites = |one: &TxnOperation, other: &TxnOperation| match other {
            TxnOperation::Set { key, .. } => one.writes(key),
            _ => false,
        };
        let mut list = Vec::new();
        for _ in 0..self.rng.between(length_max - 2, length_max) {
            let new = self.operation(value);
            if !list.iter().any(|old| overwrites(old, &new) || overwrites(&new, old)) {
                list.push(new);
            }
        }
        list
    }

    fn operation(&mut self, value: u64) -> TxnOperation {
        use Content::{CountOnly, KeysAndValues, KeysOnly};
        match self.rng.below(7) {
            0..=2 => {
                let key = key_bytes(self.rng.below(self.key_count)).into();
                TxnOperation::Set { key, value: value_bytes(value).into(), lease: SetLease::None }
            }
            3 => TxnOperation::Delete(match self.keys() {
                keys if keys == ALL_KEYS => OTHER_KEYS,
                keys => keys,
            }),
            _ => TxnOperation::Get {
                keys: self.keys(),
                order: self.rng.pick(&ORDERS),
                content: self.rng.pick(&[KeysAndValues, KeysAndValues, KeysOnly, CountOnly]),
                limit: self.rng.pick(&[None, None, None, Some(0), Some(1), Some(3)]),
            },
        }
    }
}
