//! What holders write. Their keys lie before those of the other clients, which read and watch them
//! but do not change them: the history that must be linearizable has no expiries.

use std::num::NonZeroU32;

use bytes::Bytes;
use kvstore::store::txn::{Comparison, Operand, Relation, Transaction, TxnOperation};
use kvstore::store::{Keys, LeaseId, SetLease, Ttl};
use wal::sim_disk::Random;

use crate::rng::RandomExt;
use model::StoreModel;

const BOUNDARY: Bytes = Bytes::from_static(b"e");

/// The keys of the lock, and `DATA_KEYS`.
pub(crate) const HOLDER_KEYS: Keys = Keys::Range(Bytes::from_static(b"a"), Some(BOUNDARY));
/// The keys of all other clients.
pub(crate) const OTHER_KEYS: Keys = Keys::Range(BOUNDARY, None);

/// They are short, so that some fit into a small store.
pub(super) const DATA_KEYS: [&[u8]; 5] = [b"d0", b"d1", b"d2", b"d3", b"d4"];

pub(super) fn draw_ttl(rng: &mut Random) -> Ttl {
    Ttl(NonZeroU32::MIN.saturating_add(rng.pick(&[0, 0, 0, 1])))
}

/// A TTL that is longer than the grace period after a leader change, so that checkpoints matter.
pub(super) const LONG_TTL: Ttl = Ttl(NonZeroU32::new(5).unwrap());

/// A transaction that moves keys between leases, mostly to the holder's own.
pub(super) fn draw_txn(rng: &mut Random, model: &StoreModel, own: LeaseId) -> Transaction {
    let ids: Vec<LeaseId> = model.leases.live.keys().copied().chain([own]).collect();
    let list = |rng: &mut Random| {
        let first = rng.place(DATA_KEYS.len());
        let keys = DATA_KEYS.into_iter().cycle().skip(first).take(1 + rng.place(3));
        let operation = |key: Bytes| {
            let lease = match rng.below(12) {
                0 => return TxnOperation::Delete(Keys::Key(key)),
                1 => SetLease::None,
                2 => SetLease::Keep,
                3 => SetLease::Existing(rng.pick(&ids)),
                4..=5 => SetLease::New(draw_ttl(rng)),
                _ => SetLease::Existing(own),
            };
            TxnOperation::Set { key, value: rng.below(10).to_string().into(), lease }
        };
        keys.map(Bytes::from_static).map(operation).collect()
    };
    let mut txn = Transaction { then: list(rng), ..Transaction::default() };
    if rng.permille(300) {
        use Relation::{Equal, Greater, Less, NotEqual};
        txn.comparisons.push(Comparison {
            keys: Keys::Key(rng.pick(&DATA_KEYS).into()),
            relation: rng.pick(&[Equal, NotEqual, Less, Greater]),
            operand: Operand::Lease(if rng.permille(200) { 0 } else { rng.pick(&ids).get() }),
        });
        txn.otherwise = list(rng);
    }
    txn
}
