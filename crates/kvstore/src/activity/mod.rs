//! What the clients of this server do: the source of `kvctl top`, of the event `slow-request`, and
//! of the audit log.
//!
//! A front end describes each request once, when it has ended, and passes the [`Description`] to
//! the request's [`Client`]. Nothing here waits for the disk, and its memory is bounded.
//!
//! | file | contents |
//! |---|---|
//! | `client.rs` | a connection, and which of its requests are described |
//! | `description.rs` | what a request did, and how it ended |
//! | `recorder.rs` | what all connections share, and the report on it |
//! | `tables.rs` | the sums by user, address, operation and prefix |
//! | `holders.rs` | who has watches and renews leases |
//! | `audit/` | the lines of the audit log, and the thread that writes them |

mod audit;
mod client;
mod description;
mod holders;
mod recorder;
mod tables;
#[cfg(test)]
mod tests;

pub(crate) use audit::AuditLog;
pub use client::InFlight;
pub(crate) use client::{Client, WatchHolder, timestamp};
pub(crate) use description::{Description, Outcome, Subject};
pub(crate) use recorder::{Recorded, Recorder};
