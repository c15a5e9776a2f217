//! The commands of the binary protocol that need a feature level, and what applying any command
//! gives.
//!
//! ```text
//! u8 version (2) | Option<SessionTag> | Action          the last two in postcard
//! ```

use super::command::{ACTION_VERSION, SessionTag};
use super::fence::Fence;
use super::lease::{Grant, LEASES_MAX, LeaseId, Ttl};
use super::level::FeatureLevel;
use super::reply::{Reply, Revision};
use super::txn::{COMPARED_KEYS_MAX, TXN_LIST_MAX, Transaction, TxnOutcome};
use crate::store::codec;
use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use std::fmt;

/// What a command of version 2 does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Raises the feature level. Only a leader proposes it.
    RaiseLevel(FeatureLevel),
    /// Carries out a transaction.
    Txn(Transaction),
    /// Discards the history below this revision. Reads at it, and its own changes, stay.
    Compact(Revision),
    /// The same, and discards the changes of this revision too, which hold what it has deleted.
    /// Only a leader proposes it, where less does not free enough.
    CompactThrough(Revision),
    /// The changes that follow were proposed in this minute since 1970, by the leader's clock.
    MarkMinute(u32),
    /// Makes a lease: with this id, or with one that the store chooses.
    Grant(Option<LeaseId>, Ttl),
    /// Ends a lease, and deletes its keys.
    Revoke(LeaseId),
    /// The same for a lease whose time is over. Only a leader proposes it.
    Expire(Grant),
    /// Like [`Compact`](Action::Compact), if all of these fences hold.
    FencedCompact(
        Revision,
        #[serde(deserialize_with = "codec::at_most::<TXN_LIST_MAX, _, _>")] Vec<Fence>,
    ),
    /// Like [`Revoke`](Action::Revoke), if all of these fences hold.
    FencedRevoke(
        LeaseId,
        #[serde(deserialize_with = "codec::at_most::<TXN_LIST_MAX, _, _>")] Vec<Fence>,
    ),
}

/// What applying a command gives. Sessions keep it for retries, so it has a fixed size.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Applied {
    /// The reply to a set or a delete, or the refusal of any command by its session or a full
    /// store.
    Reply(Reply),
    /// A transaction was carried out.
    Txn(TxnOutcome),
    /// The history is compacted at this revision, which may be later than the one asked for.
    Compacted(Revision),
    /// A level or a minute was recorded.
    Recorded,
    /// An action changed nothing.
    Rejected(Rejection),
    /// A lease was made.
    Granted(LeaseId),
    /// A lease has ended.
    Revoked {
        /// The revision of the store right after it.
        revision: Revision,
        /// How many keys went with it.
        keys: u64,
    },
}

/// Why the store does not carry out an action, or does not answer a read of the past.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Rejection {
    /// The history does not reach back so far.
    #[error("revision {revision} is compacted: the history begins at revision {oldest}")]
    Compacted {
        /// The revision that was asked for.
        revision: Revision,
        /// The oldest one for which the same request is answered.
        oldest: Revision,
    },
    /// The store has not come so far.
    #[error("revision {revision} is in the future: the store is at revision {current}")]
    Future {
        /// The revision that was asked for.
        revision: Revision,
        /// The revision of the store.
        current: Revision,
    },
    /// The comparisons of a transaction would keep every server busy for too long.
    #[error("the comparisons cover more than {COMPARED_KEYS_MAX} keys; compare smaller ranges")]
    TooManyKeysCompared,
    /// The level was not raised before this entry.
    #[error("the cluster's feature level is too low for this request; see `kvctl help upgrade`")]
    LevelTooLow,
    /// The fence at this place among those of a command does not hold.
    #[error("the lock is no longer held, so nothing was written")]
    FenceFailed(u32),
    /// There is no lease with this id.
    #[error("there is no lease {0}: it has expired, was revoked, or never existed")]
    NoSuchLease(LeaseId),
    /// The key whose lease a set was to keep is missing.
    #[error("there is no such key, so it has no lease to keep; it may have expired")]
    NoLeaseToKeep,
    /// The id that a grant asks for is taken.
    #[error("lease {0} already exists; choose another id, or omit the id")]
    LeaseExists(LeaseId),
    /// The store has as many leases as it may.
    #[error(
        "too many leases (limit {LEASES_MAX}); revoke unused leases, or attach several keys to \
         one lease"
    )]
    TooManyLeases,
}

impl Action {
    /// The level from which on the store carries it out.
    pub fn level(&self) -> FeatureLevel {
        match self {
            Action::Grant(..) | Action::Revoke(_) | Action::Expire(_) => FeatureLevel::LEASES,
            Action::Txn(txn) if txn.sets_leases() => FeatureLevel::LEASES,
            Action::FencedCompact(..) | Action::FencedRevoke(..) => FeatureLevel::FENCES,
            _ => FeatureLevel::HISTORY,
        }
    }

    /// Appends the command that carries it to `out`.
    pub fn encode(&self, session: Option<SessionTag>, out: &mut BytesMut) {
        out.put_u8(ACTION_VERSION);
        codec::append(out, &session);
        codec::append(out, self);
    }

    /// The command that carries it.
    pub fn to_bytes(&self, session: Option<SessionTag>) -> Bytes {
        let mut out = BytesMut::new();
        self.encode(session, &mut out);
        out.freeze()
    }
}

impl Applied {
    /// The reply, if it is one that the first release knows.
    pub fn reply(self) -> Option<Reply> {
        match self {
            Applied::Reply(reply) => Some(reply),
            _ => None,
        }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Action::RaiseLevel(level) => write!(formatter, "feature level {level}"),
            Action::Txn(transaction) => write!(formatter, "txn{transaction}"),
            Action::Compact(revision) => write!(formatter, "compact {revision}"),
            Action::CompactThrough(revision) => write!(formatter, "compact through {revision}"),
            Action::Grant(None, ttl) => write!(formatter, "lease grant {ttl}"),
            Action::Grant(Some(id), ttl) => write!(formatter, "lease grant {ttl} as {id}"),
            Action::Revoke(id) => write!(formatter, "lease revoke {id}"),
            Action::FencedCompact(revision, fences) => {
                write!(formatter, "compact {revision}")?;
                fences.iter().try_for_each(|fence| write!(formatter, " --fence {fence}"))
            }
            Action::FencedRevoke(id, fences) => {
                write!(formatter, "lease revoke {id}")?;
                fences.iter().try_for_each(|fence| write!(formatter, " --fence {fence}"))
            }
            Action::Expire(grant) => write!(formatter, "lease {} expires", grant.id),
            Action::MarkMinute(minute) => {
                write!(formatter, "time {:02}:{:02} UTC", minute / 60 % 24, minute % 60)
            }
        }
    }
}
