//! Leases and fences in the store, and the leader's timers for them.

use super::history::{put, tag, txn};
use super::*;
use crate::api::holder::LeaseValidity;
use crate::inline::{InlineStore, InlineView};
use crate::leader::lease_timers::{LeaseTimers, Renewal};
use crate::store::txn::*;
use std::time::Duration;

const HEARTBEAT: Duration = Duration::from_millis(50);

fn id(number: u64) -> LeaseId {
    LeaseId::new(number).unwrap()
}

fn ttl(seconds: u64) -> Ttl {
    Ttl::at_least(Duration::from_secs(seconds)).unwrap()
}

fn put_on(key: &'static str, lease: SetLease) -> TxnOperation {
    TxnOperation::Set { key: key.into(), value: "v".into(), lease }
}

impl Log {
    /// With lease 7, of one second, which has the keys `b` and `a`.
    fn with_lease() -> Log {
        let mut log = Log::new(StoreLimits { live_bytes_max: 12, ..StoreLimits::default() });
        log.act(None, &Action::RaiseLevel(FeatureLevel::LEASES));
        assert_eq!(log.act(None, &Action::Grant(Some(id(7)), ttl(1))), Applied::Granted(id(7)));
        log.then(&["b", "a"].map(|key| put_on(key, SetLease::Existing(id(7)))));
        log
    }

    fn then(&mut self, operations: &[TxnOperation]) -> Applied {
        self.act(None, &Action::Txn(txn(operations)))
    }

    fn lease_of(&self, key: &str) -> Option<LeaseId> {
        self.store.get(key.as_bytes()).unwrap().lease
    }

    /// Takes turns from `from_ms` on, and says when the first lease expires.
    fn expiry_ms(&self, timers: &mut LeaseTimers, from_ms: u64) -> Option<u64> {
        (from_ms..from_ms + 5000).find(|now| {
            timers.advance(self.store.leases(), Duration::from_millis(*now));
            !timers.take_expired(self.store.leases()).is_empty()
        })
    }
}

#[test]
fn the_keys_of_a_lease_go_in_one_revision_in_ascending_order_on_every_server() {
    let log = Log::with_lease();
    for mut log in [log.restored(), log] {
        let revision = Revision(3);
        assert_eq!(log.act(None, &Action::Revoke(id(7))), Applied::Revoked { revision, keys: 2 });
        let (view, from) = (log.restored().store.view(), HistoryPosition::start_of(revision));
        let page = view.changes(&Keys::prefix(""), Some(from), PageBudget::default()).unwrap();
        assert_eq!(Vec::from_iter(page.changes.iter().map(|it| &it.0.key)), ["a", "b"]);
        assert_eq!(view.at(Revision(2)).unwrap().get(b"a").unwrap().lease, Some(id(7)));
    }
}

#[test]
fn an_expiry_spares_a_later_lease_with_the_same_id() {
    let mut log = Log::with_lease();
    let first = log.store.leases().get(id(7)).unwrap().grant;
    let again = Action::Grant(Some(id(7)), ttl(9));
    assert_eq!(log.act(None, &again), Applied::Rejected(Rejection::LeaseExists(id(7))));
    log.act(None, &Action::Revoke(id(7)));
    log.act(None, &again);
    log.act(None, &Action::Expire(first));
    assert_eq!(log.store.leases().get(id(7)).unwrap().ttl, ttl(9));
}

#[test]
fn a_plain_set_takes_a_key_off_its_lease_and_keep_leaves_it_there() {
    let mut log = Log::with_lease();
    log.set("a", "1");
    log.then(&[put_on("b", SetLease::Keep)]);
    log.act(None, &Action::Revoke(id(7)));
    assert_eq!((log.lease_of("a"), log.store.get(b"b")), (None, None));
    let refused = log.then(&[put_on("b", SetLease::Keep)]);
    assert_eq!(refused, Applied::Rejected(Rejection::NoLeaseToKeep));
}

#[test]
fn sets_with_a_ttl_leave_one_lease_which_ends_with_its_last_key() {
    let mut log = Log::with_lease();
    let set = Action::Txn(txn(&["c", "d"].map(|key| put_on(key, SetLease::New(ttl(5))))));
    for sequence in [0, 0, 1, 2] {
        log.act(tag(sequence), &set);
        assert_eq!((log.store.leases().count(), log.lease_of("c")), (2, log.lease_of("d")));
    }
    let (lease, all) = (log.lease_of("c").unwrap(), TxnOperation::Delete(Keys::range("a".."e")));
    log.then(&[all, put_on("e", SetLease::Existing(lease))]);
    assert_eq!(log.restored().lease_of("e"), Some(lease));
    log.set("e", "1");
    let left = log.store.leases().granted_after(None).map(|lease| lease.grant.id);
    assert_eq!(Vec::from_iter(left), [id(7)], "a granted lease needs no key");
}

#[test]
fn a_transaction_that_is_refused_leaves_no_lease() {
    let mut log = Log::with_lease();
    for last in [put_on("d", SetLease::Existing(id(8))), put("d", "more than fits")] {
        let applied = log.then(&[put_on("c", SetLease::New(ttl(5))), last]);
        assert!(!matches!(applied, Applied::Txn(_)), "{applied:?}");
        assert_eq!((log.store.leases().count(), log.store.size().keys), (1, 2));
    }
}

#[test]
fn leases_need_their_level() {
    let mut log = Log::with_history(StoreLimits::default());
    let too_low = Applied::Rejected(Rejection::LevelTooLow);
    assert_eq!(log.act(None, &Action::Grant(None, ttl(1))), too_low);
    assert_eq!(log.then(&[put_on("a", SetLease::New(ttl(1)))]), too_low);
    log.set("a", "1");
    log.act(None, &Action::RaiseLevel(FeatureLevel::LEASES));
    assert!(log.restored().store.view().at(Revision(1)).is_ok(), "the history stays");
}

#[test]
fn a_backup_has_the_leases_and_their_keys() {
    let store = Log::with_lease().store.into_backup(FeatureLevel::SUPPORTED);
    let saved = Log { store, next: 0 }.restored().store;
    assert_eq!((saved.size().keys, saved.leases().count()), (2, 1));
}

#[test]
fn a_fence_stops_both_branches_once_its_key_was_created_anew() {
    let mut log = Log::with_lease();
    let fences = vec![Fence::new("a", Revision(2)), Fence::new("b", Revision(2))];
    let write = Action::Txn(Transaction {
        fences,
        otherwise: vec![put("c", "2")],
        ..txn(&[put("c", "1")])
    });
    log.set("b", "2");
    assert!(matches!(log.act(None, &write), Applied::Txn(_)));
    log.then(&[TxnOperation::Delete("b".into())]);
    let revision = log.set("b", "3").revision;
    assert_eq!(log.act(None, &write), Applied::Rejected(Rejection::FenceFailed(1)));
    assert_eq!(log.store.revision(), revision);
}

#[test]
fn the_time_before_a_keep_alive_does_not_count_against_it() {
    let (log, mut timers) = (Log::with_lease(), LeaseTimers::new(HEARTBEAT));
    timers.advance(log.store.leases(), Duration::ZERO);
    timers.renew(log.store.leases(), id(7), Duration::from_millis(150));
    assert_eq!(log.expiry_ms(&mut timers, 150), Some(150 + 1000 + 55));
}

#[test]
fn a_stall_lengthens_a_lease() {
    let (log, mut timers) = (Log::with_lease(), LeaseTimers::new(HEARTBEAT));
    timers.advance(log.store.leases(), Duration::ZERO);
    assert_eq!(log.expiry_ms(&mut timers, 5000), Some(5000 - 200 + 1055));
}

#[test]
fn an_expiry_is_proposed_until_it_is_applied_and_no_keep_alive_is_answered_meanwhile() {
    let (mut log, mut timers) = (Log::with_lease(), LeaseTimers::new(HEARTBEAT));
    let now = Duration::from_millis(log.expiry_ms(&mut timers, 0).unwrap());
    assert_eq!(timers.renew(log.store.leases(), id(7), now), Renewal::Expiring);
    let again = timers.take_expired(log.store.leases());
    log.act(None, &Action::Expire(again[0]));
    assert_eq!(timers.renew(log.store.leases(), id(7), now), Renewal::NoSuchLease);
    assert_eq!(timers.take_expired(log.store.leases()), []);
}

#[test]
fn a_holder_allows_for_a_faster_leader_and_takes_no_answer_that_is_too_late() {
    let second = Duration::from_secs(1);
    let mut validity = LeaseValidity::new(ttl(100), Duration::ZERO);
    validity.on_renewed(20 * second, 50 * second);
    assert_eq!(validity.remaining(50 * second), 69 * second);
    validity.on_renewed(110 * second, 119 * second);
    assert_eq!(validity.remaining(119 * second), Duration::ZERO);
}
