//! Keys with a lease, which a copy cannot keep attached to their owner.

use kvstore::LeaseId;

use crate::exit::Exit;
use crate::failure::Failure;

/// The key of a contender is `NAME/LEASE`. It is never data: a copy would block the lock.
pub(super) fn is_lock_key(key: &[u8], lease: LeaseId) -> bool {
    key.ends_with(format!("/{lease}").as_bytes())
}

/// The failure of an `export` or `import` that has skipped keys which may be data.
pub(super) fn not_copied(what: String) -> Failure {
    Failure::new(Exit::ConditionFailed, what)
        .hint("to accept that, add --skip-leased; to copy leases, restore a snapshot instead")
        .hint("to undo the delete of such keys, use `kvctl revert` with --ttl")
}
