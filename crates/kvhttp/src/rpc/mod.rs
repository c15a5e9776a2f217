//! Remote procedure calls, independent of the transport. A service registers each handler once in
//! [`Routes`]. The handler receives a [`Call`] and a decoded request, and returns a [`Reply`].
//!
//! All futures and streams of a call stay on the worker of its connection, so they need not be
//! `Send`. Dropping them cancels the call.

mod call;
mod reply;
mod routes;
mod worker;

pub(crate) use call::Call;
pub(crate) use reply::{Encoded, Encoding, Reply, to_json};
pub(crate) use routes::{Requests, Routes};
