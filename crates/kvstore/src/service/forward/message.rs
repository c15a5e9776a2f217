//! What a forwarding server and the leader send each other. The order of variants and fields is
//! part of the protocol.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::service::error::ServiceError;
use crate::service::request::NumberedChange;
use crate::store::auth::Caller;
use crate::store::nested::NESTED_ITEMS_MAX;
use crate::store::{Keys, MemberAttributes, Rejection, UrlList, codec};
use crate::wire::lease::{LeasePage, LeaseSubject};

/// Identifies one attempt of a forwarded request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    /// The request. Each start of a server counts from a random number.
    pub request: u64,
    /// The number of the attempt, from 1.
    pub number: u32,
}

/// A message between a forwarding server and the leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ForwardMessage {
    /// An attempt, sent to the leader.
    Request {
        /// Which attempt it is.
        attempt: Attempt,
        /// The client on whose behalf it is made.
        caller: Caller,
        /// The time until the client's deadline, in milliseconds.
        timeout_ms: u32,
        /// What is requested.
        operation: ForwardedOperation,
    },
    /// The attempt has failed.
    Failed(Attempt, ServiceError),
    /// The result of a lease request.
    Lease(Attempt, Result<LeasePage, Rejection>),
    /// The sender has watchers, and wants to learn of commits without delay.
    Watching,
    /// `Attributes` in the [short form](MemberAttributes::short_form).
    ClientUrls(UrlList),
    /// Whether the sender, as the leader, refuses writes for lack of space.
    NoSpace(bool),
    /// The sender requests that the leader publish these as the sender's attributes.
    Attributes(MemberAttributes),
    /// A membership change is committed, at this index or before.
    MembersChanged(Attempt, u64),
}

/// The operations that are forwarded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ForwardedOperation {
    /// An encoded command. Its bytes follow the message, so that they are copied only once.
    Write(#[serde(skip)] Bytes),
    /// A keep-alive or a lease query.
    Lease(LeaseSubject),
    /// Like `Write`, with the keys whose previous values the caller will be told.
    WriteAndRead(
        #[serde(skip)] Bytes,
        #[serde(deserialize_with = "codec::at_most::<NESTED_ITEMS_MAX, _, _>")] Vec<Keys>,
    ),
    /// A membership change.
    Members(NumberedChange),
}
