//! The permissions that etcd checks when it applies a request. Patch releases have added checks,
//! and a log does not tell which release has applied it.

use bytes::Bytes;
use kvstore::store::auth::{Caller, Need, User};
use kvstore::store::{Keys, LeaseId, Store};

use super::entry::Header;
use crate::etcd::kv::request::keys;
use crate::pb::etcdserverpb::request_op::Request as Op;
use crate::pb::etcdserverpb::{DeleteRangeRequest, PutRequest, TxnRequest};

/// The checks of some releases.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Checks {
    /// What every release checks. It leaves out nested transactions, and the lease and the previous
    /// value of a put in a transaction.
    Fewest,
    /// What etcd 3.7 checks.
    Current,
    /// What any release checks. With an outdated auth revision, even root may not use a lease.
    Most,
}

pub(super) struct Permissions<'a> {
    pub(super) store: &'a Store,
    pub(super) header: &'a Header,
    pub(super) checks: Checks,
}

impl Permissions<'_> {
    pub(super) fn is_admin(&self) -> bool {
        let auth = self.store.auth();
        !auth.is_enabled() || auth.user(&self.header.username).is_some_and(User::is_root)
    }

    pub(super) fn may_put(&self, put: &PutRequest) -> bool {
        let key = Keys::Key(put.key.clone());
        self.may_write(&key)
            && self.may_use_lease(put.lease)
            && (!put.prev_kv || self.may_read(key))
    }

    pub(super) fn may_delete(&self, delete: &DeleteRangeRequest) -> bool {
        let keys = keys(&delete.key, &delete.range_end);
        self.may_write(&keys) && (!delete.prev_kv || self.may_read(keys))
    }

    pub(super) fn may_transact(&self, txn: &TxnRequest) -> bool {
        let is_lenient = self.checks == Checks::Fewest;
        let mut operations = txn.success.iter().chain(&txn.failure);
        txn.compare.iter().all(|it| self.may_read(keys(&it.key, &it.range_end)))
            && operations.all(|operation| match &operation.request {
                Some(Op::RequestRange(it)) => self.may_read(keys(&it.key, &it.range_end)),
                Some(Op::RequestPut(it)) if is_lenient => {
                    self.may_write(&Keys::Key(it.key.clone()))
                }
                Some(Op::RequestPut(it)) => self.may_put(it),
                Some(Op::RequestDeleteRange(it)) => self.may_delete(it),
                Some(Op::RequestTxn(it)) => is_lenient || self.may_transact(it),
                None => true,
            })
    }

    /// Attaching a key to a lease or revoking it requires write access to all of its keys.
    pub(super) fn may_use_lease(&self, id: i64) -> bool {
        let Some(id) = LeaseId::new(id.cast_unsigned()) else { return true };
        let mut keys = self.store.leases().keys_after(id, Bytes::new());
        !self.store.auth().is_enabled()
            || self.checks != Checks::Most && self.is_admin()
            || keys.all(|key| self.may_write(&Keys::Key(key.clone())))
    }

    fn may_read(&self, keys: Keys) -> bool {
        self.allows(Need::Read(&[keys]))
    }

    fn may_write(&self, keys: &Keys) -> bool {
        self.allows(Need::Write(keys))
    }

    fn allows(&self, need: Need<'_>) -> bool {
        let (auth, Header { username, auth_revision }) = (self.store.auth(), self.header);
        !auth.is_enabled()
            || *auth_revision >= auth.revision()
                && self.store.authorize(&Caller::certificate(username), need).is_ok()
    }
}
