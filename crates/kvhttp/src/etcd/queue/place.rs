//! A contender's place in the queue: joining, waiting for its turn, and leaving if it gives up.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvstore::frontend::Handle;
use kvstore::service::Caller;
use kvstore::store::nested::{Block, Condition, NestedTxn, SignedOperand};
use kvstore::store::txn::Relation;
use kvstore::store::{KeyVersion, Keys, Revision, Unloaded, View};
use tokio::runtime;
use tonic::Status;

use super::wait::{KeyWatch, read_patiently};
use super::{Written, delete, if_created_at, last_before, prefix, put, write_and_read};
use crate::errors;
use crate::pb::etcdserverpb::ResponseHeader;
use crate::rpc::Call;

/// How long a server tries to delete the key of a contender that has given up.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(7);

/// A key in the queue. If the place is dropped while the key is waiting, the key is deleted.
pub(in crate::etcd) struct Place {
    pub(in crate::etcd) key: Bytes,
    /// The create revision of the key, or 0 if it was deleted right after joining.
    pub(in crate::etcd) revision: i64,
    /// The header of the transaction that joined the queue.
    pub(in crate::etcd) header: Option<ResponseHeader>,
    /// The key, if it existed already.
    pub(in crate::etcd) earlier: Option<Unloaded<KeyVersion>>,
    prefix: Bytes,
    /// The store after joining, until it has been looked at.
    view: Option<Arc<View>>,
    /// Set while giving up must delete the key.
    leave: Option<(Handle, Caller)>,
}

impl Place {
    /// Creates the contender's key, unless it exists.
    pub(in crate::etcd) async fn join(
        call: &Call,
        name: &[u8],
        lease: i64,
        value: Bytes,
    ) -> Result<Place, Status> {
        let prefix = prefix(name);
        let sign = if lease < 0 { "-" } else { "" };
        let id = format!("{sign}{:x}", lease.unsigned_abs());
        let key = Bytes::from([&prefix, id.as_bytes()].concat());
        let call = call.clone();
        // If the call is cancelled during the write, the task finishes it and drops the place.
        let joined = tokio::task::spawn_local(async move {
            let block = if_created_at(&key, 0, put(&key, value, lease));
            let reads = vec![Keys::Prefix(prefix.clone())];
            let Written { header, outcome, view } =
                write_and_read(&call, &key, block, reads).await?;
            let earlier = view.record(&key).filter(|_| !outcome.wrote);
            let created = outcome.wrote.then_some(outcome.revision);
            let revision = created.or(earlier.map(|record| record.state().create_revision));
            Ok(Place {
                revision: revision.map_or(0, |revision| revision.0.cast_signed()),
                earlier: earlier.map(Unloaded::version),
                leave: outcome.wrote.then(|| (call.handle().clone(), call.caller())),
                view: Some(view),
                key,
                header,
                prefix,
            })
        });
        joined.await.map_err(|_| errors::stopped())?
    }

    /// Waits until no earlier key is left. Returns the revision at which that was seen, or `None`
    /// if the contender's own key is gone by then.
    pub(in crate::etcd) async fn wait_until_first(
        &mut self,
        call: &Call,
    ) -> Result<Option<Revision>, Status> {
        loop {
            let view = match self.view.take() {
                Some(view) => view,
                None => read_patiently(call, &self.prefix).await?,
            };
            let (own, seen) = (self.revision.cast_unsigned(), view.revision());
            let exists =
                view.record(&self.key).is_some_and(|it| it.state().create_revision.0 == own);
            let Some(predecessor) = last_before(call, view, &self.prefix, own).await? else {
                self.leave = None;
                return Ok(exists.then_some(seen));
            };
            self.leave = Some((call.handle().clone(), call.caller()));
            let keys = Keys::Key(Bytes::copy_from_slice(predecessor.key()));
            drop(predecessor);
            KeyWatch::deletes(keys, seen).next(call).await?;
        }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let (Some((handle, caller)), Ok(runtime)) =
            (self.leave.take(), runtime::Handle::try_current())
        else {
            return;
        };
        let command = leave(&self.prefix, &self.key, self.revision).to_command();
        // If the write fails, the key is deleted when its lease ends.
        runtime.spawn(async move { handle.write(caller, command, LEAVE_TIMEOUT).await.is_ok() });
    }
}

/// Deletes a contender's key unless it holds the lock. The client may have repeated the call with
/// the same lease, on any server, and that call may have returned the lock already.
fn leave(prefix: &Bytes, key: &Bytes, revision: i64) -> NestedTxn {
    let is_first = Condition {
        keys: Keys::Prefix(prefix.clone()),
        relation: Relation::Greater,
        operand: SignedOperand::CreateRevision(revision - 1),
    };
    let mut txn = NestedTxn::new(Block { conditions: vec![is_first], ..Block::default() });
    txn.root.otherwise = vec![txn.nest(if_created_at(key, revision, delete(key)))];
    txn
}

#[cfg(test)]
mod tests {
    use kvstore::store::{Action, FeatureLevel, Store, StoreLimits};

    use super::*;

    #[test]
    fn a_late_leave_removes_a_waiter_but_never_the_holder() {
        let keys = ["lock/b", "lock/c", "lock/a"].map(Bytes::from);
        let join = |key| NestedTxn::new(if_created_at(key, 0, put(key, Bytes::new(), 0)));
        let leave = |at: usize, revision| leave(&prefix(b"lock"), &keys[at], revision);
        let mut store = Store::new(StoreLimits::default());
        store.execute(1, &Action::RaiseLevel(FeatureLevel::ETCD).to_bytes(None)).unwrap().unwrap();
        // The last one is the leave of an earlier contender with the same key.
        for txn in keys.iter().map(join).chain([leave(0, 2), leave(1, 3), leave(2, 3)]) {
            store.execute(store.applied() + 1, &txn.to_command()).unwrap().unwrap();
        }
        assert_eq!(keys.each_ref().map(|key| store.record(key).is_some()), [true, false, true]);
    }
}
