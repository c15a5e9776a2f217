//! The protocol that clients and servers speak, as pure encoding and decoding: nothing here owns
//! a socket, a clock or a task.
//!
//! Bytes travel in frames ([`frame`]). The first frame in each direction is the [`handshake`];
//! after it a client sends [`request`]s and a server answers with [`response`]s, in any order,
//! matched by request id. Bodies are postcard, little endian, without padding.
//!
//! What holds for every decoder here, whatever bytes it is given:
//! - it returns a typed error and never panics;
//! - it allocates no more than a small multiple of the bytes that are already there;
//! - keys, values and commands are slices of the frame, except in the messages of [`query`];
//! - bytes left over after a message are an error, so that two implementations cannot disagree
//!   about what was said. Only the report in `details` allows them, so that it can grow.
//!
//! Everything is written down byte by byte in `crates/kvstore/PROTOCOL.md`, whose examples a
//! test reads.

pub mod activity;
pub mod admin;
pub mod auth;
pub mod details;
pub mod diagnostics;
#[cfg(feature = "service")]
pub mod digest;
pub mod feed;
pub mod frame;
pub mod handshake;
pub mod latency;
pub mod lease;
#[cfg(feature = "service")]
pub mod peer;
pub mod ping;
pub mod query;
pub mod quota;
pub mod read_txn;
pub mod relay;
#[cfg(feature = "service")]
pub mod repair;
pub mod request;
pub mod response;
#[cfg(feature = "service")]
pub mod server_report;
pub mod snapshot;
#[cfg(feature = "service")]
pub mod standing;
#[cfg(test)]
#[cfg(feature = "service")]
mod tests;
pub mod texts;
pub mod tls;
pub mod usage;

pub use crate::store::codec::DecodeError;
pub use frame::{Frame, FrameError, Kind, Message};
pub use handshake::{
    Answer, ClusterClaim, Hello, PeerHello, Refused, RefusedReason, Role, Welcome,
};
pub use request::{Consistency, Request, Route};
pub use response::{ErrorCode, LeaderHint, RequestOutcome, Response};

/// The oldest version of the protocol that this build speaks: that of release 0.1.2.
pub const PROTOCOL_VERSION_MIN: u16 = 7;
/// The latest version of the protocol that this build speaks.
pub const PROTOCOL_VERSION_MAX: u16 = 9;
