//! The commands of feature level 3 and above that the binary protocol does not accept from clients,
//! unlike an [`Action`](super::Action).
//!
//! ```text
//! u8 version (3) | Option<SessionTag> | Extension          the last two in postcard
//! ```
//!
//! The commands of level 3 are released. Add a new command as a variant at the end, with a higher
//! level, and never change the fields of an existing variant. A program rejects an unknown variant
//! and trailing bytes, so it cannot misread a newer log.

use std::fmt;

use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use super::alarm::Alarm;
use super::auth::AuthChange;
use super::codec;
use super::command::{CommandLimits, EXTENSION_VERSION, Invalid, SessionTag, Words};
use super::lease::LeaseCheckpoint;
use super::level::FeatureLevel;
use super::member_attributes::{MemberAttributes, MemberKey, UrlList};
use super::nested::NestedTxn;
use super::prefix_quota::QuotaChange;
use super::reply::Revision;
use super::upload::{LargeTxn, UploadPart};

/// What a command of version 3 does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Extension {
    /// Records the remaining time of leases. Only a leader proposes it.
    CheckpointLeases(LeaseCheckpoint),
    /// Executes a transaction. A put that keeps the value or the lease of a missing key is rejected
    /// with `NoLeaseToKeep`.
    Txn(NestedTxn),
    /// Compacts like [`Action::Compact`](super::Action::Compact), but is rejected with `Compacted`
    /// unless the revision is above that of the last compaction.
    Compact(Revision),
    /// `SetAttributes` in the [short form](MemberAttributes::short_form).
    SetClientUrls(MemberKey, UrlList),
    /// Changes users or roles.
    Auth(AuthChange),
    /// Replaces the attributes of a member. Only a leader proposes it.
    SetAttributes(MemberKey, MemberAttributes),
    /// Stores a piece of a large transaction.
    UploadPart(UploadPart),
    /// Executes a large transaction like [`Txn`](Extension::Txn).
    LargeTxn(LargeTxn),
    /// Activates an alarm.
    RaiseAlarm(Alarm),
    /// Deactivates an alarm.
    ClearAlarm(Alarm),
    /// Changes the quota of a prefix.
    Quota(QuotaChange),
    /// Continues at this revision, or else at the next one, after the members may have lost writes.
    /// Only a leader proposes it.
    SkipTo(Revision),
}

impl Extension {
    /// The command that replaces the attributes of a member, in the short form if there is one.
    pub fn set_attributes(member: MemberKey, attributes: MemberAttributes) -> Extension {
        match attributes.short_form() {
            Some(urls) => Extension::SetClientUrls(member, urls.clone()),
            None => Extension::SetAttributes(member, attributes),
        }
    }

    /// The lowest feature level at which the store executes this command.
    pub fn level(&self) -> FeatureLevel {
        // There is no wildcard, because a released server of level 3 cannot apply a new variant.
        match self {
            Extension::CheckpointLeases(_)
            | Extension::Txn(_)
            | Extension::Compact(_)
            | Extension::SetClientUrls(..)
            | Extension::SetAttributes(..) => FeatureLevel::ETCD,
            Extension::Auth(change) => change.level(),
            Extension::UploadPart(_)
            | Extension::LargeTxn(_)
            | Extension::RaiseAlarm(_)
            | Extension::ClearAlarm(_) => FeatureLevel::LARGE,
            Extension::Quota(_) => FeatureLevel::PURGE,
            Extension::SkipTo(_) => FeatureLevel::FENCES,
        }
    }

    /// Checks a client's command before it is proposed. The store validates a large transaction
    /// when it has joined the parts.
    pub(super) fn validate(&self, limits: &CommandLimits) -> Result<(), Invalid> {
        match self {
            Extension::Txn(txn) => txn.validate(limits),
            Extension::Auth(change) => change.validate(),
            Extension::Quota(change) => change.validate(),
            Extension::CheckpointLeases(_)
            | Extension::Compact(_)
            | Extension::SetClientUrls(..)
            | Extension::SetAttributes(..)
            | Extension::UploadPart(_)
            | Extension::LargeTxn(_)
            | Extension::RaiseAlarm(_)
            | Extension::SkipTo(_)
            | Extension::ClearAlarm(_) => Ok(()),
        }
    }

    /// Encodes the command.
    pub fn to_bytes(&self, session: Option<SessionTag>) -> Bytes {
        let mut out = BytesMut::with_capacity(1 + codec::encoded_bytes(&(session, self)));
        out.put_u8(EXTENSION_VERSION);
        codec::append(&mut out, &session);
        codec::append(&mut out, self);
        out.freeze()
    }
}

impl fmt::Display for Extension {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Extension::CheckpointLeases(checkpoint) => checkpoint.fmt(formatter),
            Extension::Txn(txn) => txn.fmt(formatter),
            Extension::Auth(change) => change.fmt(formatter),
            Extension::Quota(change) => change.fmt(formatter),
            Extension::UploadPart(part) => part.fmt(formatter),
            Extension::LargeTxn(txn) => txn.fmt(formatter),
            Extension::RaiseAlarm(alarm) => write!(formatter, "raise {alarm}"),
            Extension::ClearAlarm(alarm) => write!(formatter, "clear {alarm}"),
            Extension::Compact(revision) => write!(formatter, "compact {revision}"),
            Extension::SkipTo(revision) => write!(formatter, "skip to revision {revision}"),
            Extension::SetClientUrls(member, urls) => {
                write!(formatter, "client URLs of {}: {urls}", Words(member.id.as_bytes()))
            }
            Extension::SetAttributes(member, attributes) => {
                write!(formatter, "attributes of {}: {attributes}", Words(member.id.as_bytes()))
            }
        }
    }
}
