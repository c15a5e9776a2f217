//! A nested transaction with every variant of its parts, and the state of a strict compaction.

use super::Golden;
use crate::inline::InlineStore;
use crate::store::SetLease;
use crate::store::nested::{Block, Condition, NestedTxn, SignedOperand, Step};
use crate::store::txn::Relation;
use crate::store::upload::{TxnPayload, UploadId};
use crate::store::{Action, Extension, FeatureLevel, Keys, LeaseId, Revision, Store, StoreLimits};

pub(super) fn txn() -> NestedTxn {
    let targets = [
        SignedOperand::Value("1".into()),
        SignedOperand::Version(2),
        SignedOperand::CreateRevision(3),
        SignedOperand::ModRevision(-4),
        SignedOperand::Lease(-5),
    ];
    let compare =
        |target| Condition { keys: Keys::from("a"), relation: Relation::Less, operand: target };
    let put = |key: &'static str, value, lease| Step::Put { key: key.into(), value, lease };
    let mut txn = NestedTxn::default();
    let nested = txn.nest(Block {
        conditions: targets.map(compare).into(),
        then: vec![put("a", Some("1".into()), SetLease::None), put("b", None, SetLease::Keep)],
        otherwise: vec![put("a", None, SetLease::Existing(LeaseId::new(6).unwrap()))],
    });
    txn.root.then = vec![nested, Step::Delete(Keys::Range("c".into(), None))];
    txn.root.otherwise = vec![Step::Get { keys: Keys::Prefix("d".into()), revision: 7 }];
    txn
}

pub(super) fn add_snapshot(golden: &mut Golden) {
    let mut store = Store::new(StoreLimits::default());
    store.apply(1, &Action::RaiseLevel(FeatureLevel::ETCD).to_bytes(None)).unwrap();
    store.apply(2, &Extension::Compact(Revision(1)).to_bytes(None)).unwrap();
    let mut state = Vec::new();
    store.write_snapshot(&mut state).unwrap();
    let restored = Store::from_snapshot(&mut &state[..]).unwrap();
    assert_eq!(restored.view().last_compaction(), Some(Revision(1)));
    golden.add("level-3/snapshot-after-empty-compaction".to_string(), &state);
}

/// The parts and the last command of a large transaction.
pub(super) fn uploaded() -> (Vec<Extension>, Extension) {
    TxnPayload { txn: txn(), reads: vec!["a".into()] }.split(UploadId([9; 16]), 32)
}

pub(super) fn add_snapshot_with_upload(golden: &mut Golden) {
    let mut commands = vec![Action::RaiseLevel(FeatureLevel::LARGE).to_bytes(None)];
    commands.extend(uploaded().0.iter().map(|part| part.to_bytes(None)));
    commands.push(Action::MarkMinute(5).to_bytes(None));
    let mut store = Store::new(StoreLimits::default());
    for (index, command) in (1..).zip(&commands) {
        store.apply(index, command).unwrap();
    }
    let mut state = Vec::new();
    store.write_snapshot(&mut state).unwrap();
    golden.add("level-4/snapshot-with-upload", &state);
}
