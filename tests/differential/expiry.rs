//! A lease that really expires. To the model, which knows no time, that is a revoke.

use kvstore::store::SetLease;
use kvstore::store::txn::TxnOperation;
use kvstore::store::watch::WatchFilter;
use kvstore::wire::request::{Content, Order};
use kvstore::{Keys, LeaseId};

use crate::program::Program;
use crate::step::{Answer, LeaseStep, Step, WatchStep};
use crate::{Checker, System};

/// Its keys are deleted in one revision, in ascending order, and the other keys stay.
pub(crate) fn check(checker: &mut Checker<impl System>, program: &mut Program) {
    let (watch, keys) = (program.new_watch(), Keys::range("a"..));
    let filter = WatchFilter { keys: keys.clone(), puts: true, deletes: true, previous: true };
    checker.check(&Step::Watch(watch, WatchStep::Begin(filter, None)));
    let lease = short_lease_with_keys(checker, program);

    checker.model.run(&Step::Lease(lease, LeaseStep::Revoke));
    checker.check(&Step::Watch(watch, WatchStep::ReadThrough(*checker.model.readable().end())));

    let (order, content) = (Order::Ascending, Content::KeysAndValues);
    checker.check(&Step::Read(TxnOperation::Get { keys, order, content, limit: None }, None));
    for step in [LeaseStep::KeepAlive, LeaseStep::Show, LeaseStep::Revoke] {
        checker.check(&Step::Lease(lease, step));
    }
    checker.check(&put_keys(lease));
    checker.check(&Step::ListLeases);
}

/// On a busy machine a lease may expire before it has keys. That changes no revision, and a longer
/// lease is tried.
fn short_lease_with_keys(checker: &mut Checker<impl System>, program: &mut Program) -> LeaseId {
    for ttl_seconds in [1, 5, 25] {
        let lease = program.new_lease();
        checker.check(&Step::Lease(lease, LeaseStep::Grant { ttl_seconds }));
        let answer = checker.system.run(&put_keys(lease));
        if answer != Answer::NoSuchLease {
            assert_eq!(answer, checker.model.run(&put_keys(lease)));
            return lease;
        }
        checker.model.run(&Step::Lease(lease, LeaseStep::Revoke));
    }
    panic!("every lease was gone right after its grant");
}

fn put_keys(lease: LeaseId) -> Step {
    let lease = SetLease::Existing(lease);
    let set = |key: &'static str| TxnOperation::Set { key: key.into(), value: key.into(), lease };
    Step::all(["c", "a", "new", "ba", "b"].map(set))
}
