//! Remote procedure calls, independent of the transport. A service registers each handler once in
//! [`Routes`]. The handler receives a [`Call`] and a decoded request, and returns a [`Reply`].
//!
//! All futures and streams of a call stay on the worker of its connection, so they need not be
//! `Send`. Dropping them cancels the call.
//!
//! Neither a generated gRPC server nor a proxy for the gateway is used, because both would hold
//! each whole response in memory. The cost is this crate's own code for gRPC framing, deadlines and
//! JSON input.

mod budget;
mod call;
mod chunks;
mod credentials;
mod dispatch;
mod gzip;
pub(crate) mod isolation;
mod pacer;
mod refusals;
mod reply;
mod routes;
mod shape;
mod worker;

pub(crate) use budget::{Budget, Reservation};
pub(crate) use call::Call;
pub(crate) use chunks::{Chunks, ResponseAborted};
pub(crate) use credentials::Credentials;
pub(crate) use dispatch::{Metadata, Output, RequestSource, dispatch};
pub(crate) use gzip::Gzip;
pub(crate) use isolation::WhenIsolated;
pub(crate) use pacer::Pacer;
pub(crate) use reply::{Encoded, Encoding, Reply, to_json};
pub use routes::CallDescription;
pub(crate) use routes::{Replies, Requests, Route, Routes};
pub(crate) use shape::{
    BYTES_MAX as STREAM_MESSAGE_BYTES_MAX, DEPTH_MAX, check as check_shape, message_too_large,
    too_many_items,
};
pub(crate) use worker::{Shared, Worker};
