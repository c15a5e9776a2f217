//! What the holder of a lease or a lock decides, without a clock or a socket, so that the simulator
//! runs the same code as a client.
//!
//! Locks have the keys of etcd's recipes: each contender creates `NAME/LEASE-ID` on its lease, and
//! the key below `NAME/` with the lowest create revision holds the lock.

use crate::store::command::Words;
use crate::store::txn::{Transaction, TxnOperation};
use crate::store::{Content, Fence, Keys, LeaseId, Order, Revision, SetLease, Ttl};
use bytes::Bytes;
use std::ffi::OsStr;
use std::time::Duration;

/// The variable that lists the fences of the locks that a process runs under, separated by spaces.
pub const FENCE_VARIABLE: &str = "KVCTL_FENCE";

/// A holder renews this many times within one TTL.
const RENEWALS_PER_TTL: u32 = 5;

/// A holder does not rely on the last hundredth of a TTL: the leader's clock may run faster.
const DRIFT_DIVISOR: u32 = 100;

/// How long a holder may rely on its lease. All times are of the holder's clock, which must go on
/// while its machine sleeps.
///
/// The time counts from when a request was first *sent*. Its answer may be of any age: the holder
/// may have been paused, and a repeated grant is answered from the session.
#[derive(Clone, Copy, Debug)]
pub struct LeaseValidity {
    ttl: Duration,
    /// When the latest request that was answered was first sent.
    sent: Duration,
}

impl LeaseValidity {
    /// A grant or a keep-alive that was first sent at `sent` has been answered.
    #[must_use]
    pub fn new(ttl: Ttl, sent: Duration) -> LeaseValidity {
        LeaseValidity { ttl: ttl.duration(), sent }
    }

    /// A keep-alive has been answered. If the time was over before, the lease stays lost: its
    /// holder may have acted on that.
    pub fn on_renewed(&mut self, sent: Duration, now: Duration) {
        if !self.remaining(now).is_zero() {
            self.sent = self.sent.max(sent);
        }
    }

    /// For how much longer no leader lets the lease expire.
    #[must_use]
    pub fn remaining(&self, now: Duration) -> Duration {
        (self.sent + self.ttl - self.ttl / DRIFT_DIVISOR).saturating_sub(now)
    }

    /// When the next keep-alive is due.
    #[must_use]
    pub fn renew_at(&self) -> Duration {
        self.sent + self.ttl / RENEWALS_PER_TTL
    }
}

/// What the keys of a lock or an election begin with.
#[must_use]
pub fn lock_prefix(name: &[u8]) -> Bytes {
    [name, b"/"].concat().into()
}

/// The key of the contender with this lease.
#[must_use]
pub fn lock_key(name: &[u8], lease: LeaseId) -> Bytes {
    [&lock_prefix(name), lease.to_string().as_bytes()].concat().into()
}

/// The lease that a contender's key is named after, or `None` if the key has another form.
pub(super) fn lease_of_lock_key(key: &[u8]) -> Option<LeaseId> {
    let name_end = key.iter().rposition(|byte| *byte == b'/')?;
    let (name, id) = (key.get(..name_end)?, key.get(name_end + 1..)?);
    let lease: LeaseId = str::from_utf8(id).ok()?.parse().ok()?;
    // Every ID that the store generates has 16 digits, so `jobs/17` is an ordinary key.
    (id.len() == 16 && lock_key(name, lease) == key).then_some(lease)
}

/// Makes each write to the key of a fence keep that key's lease. Otherwise the key would outlive
/// its holder, or expire while the holder still relies on the lock.
///
/// # Errors
/// A write moves the key of a lock to another lease. The error is the message for the user.
pub fn keep_fences_on_their_leases(txn: &mut Transaction) -> Result<(), String> {
    let Transaction { then, otherwise, fences, .. } = txn;
    for operation in then.iter_mut().chain(otherwise) {
        let TxnOperation::Set { key, lease, .. } = operation else { continue };
        if !fences.iter().any(|fence| fence.key == *key) {
            continue;
        }
        match (*lease, lease_of_lock_key(key)) {
            (SetLease::None, _) => *lease = SetLease::Keep,
            (SetLease::Keep, _) | (_, None) => {}
            (SetLease::Existing(id), Some(own)) if id == own => {}
            (SetLease::Existing(_) | SetLease::New(_), Some(_)) => {
                return Err(format!(
                    "the key `{}` holds a lock and must stay on the lock's lease; write it \
                     without a TTL or another lease",
                    Words(key)
                ));
            }
        }
    }
    Ok(())
}

/// Parses the value of [`FENCE_VARIABLE`].
///
/// # Errors
/// A word is not a fence. The error is the message for the user.
pub fn parse_fences(text: &OsStr) -> Result<Vec<Fence>, String> {
    let parse = |word: &str| {
        word.parse().map_err(|error| format!("invalid fence `{word}` in {FENCE_VARIABLE}: {error}"))
    };
    text.to_string_lossy().split_whitespace().map(parse).collect()
}

/// Creates a contender's key and reads the queue. The transaction's revision is the token.
#[must_use]
pub fn enqueue(name: &[u8], lease: LeaseId, value: Bytes) -> Transaction {
    let key = lock_key(name, lease);
    let set = TxnOperation::Set { key, value, lease: SetLease::Existing(lease) };
    let (order, content) = (Order::Ascending, Content::KeysAndValues);
    let get =
        TxnOperation::Get { keys: Keys::Prefix(lock_prefix(name)), order, content, limit: None };
    Transaction { then: vec![set, get], ..Transaction::default() }
}

/// A key below the prefix of a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueEntry<'a> {
    /// The key.
    pub key: &'a Bytes,
    /// Its place in the queue.
    pub create_revision: Revision,
    /// Its lease.
    pub lease: Option<LeaseId>,
}

/// Where a contender is in the queue of a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueuePosition<'a> {
    /// It holds the lock, for as long as its lease is valid.
    First,
    /// It reads the queue again when this key, the one right before its own, changes.
    Behind(&'a Bytes),
    /// This key before its own has no lease, and would never go.
    BlockedBy(&'a Bytes),
    /// Its own key is gone.
    Missing,
}

/// Finds a contender among all keys of a lock, as they were at one revision.
#[must_use]
pub fn queue_position<'a>(own: &Fence, queue: &[QueueEntry<'a>]) -> QueuePosition<'a> {
    // Its lease may have expired while it waited (etcd-io/etcd#11456).
    if !queue.iter().any(|entry| *entry.key == own.key && entry.create_revision == own.token) {
        return QueuePosition::Missing;
    }
    let ahead = || queue.iter().filter(|entry| entry.create_revision < own.token);
    if let Some(entry) = ahead().find(|entry| entry.lease.is_none()) {
        return QueuePosition::BlockedBy(entry.key);
    }
    let previous = ahead().max_by_key(|entry| entry.create_revision);
    previous.map_or(QueuePosition::First, |entry| QueuePosition::Behind(entry.key))
}
