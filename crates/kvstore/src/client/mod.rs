//! The client API of the first release. New programs should use [`kvstore::Client`](crate::Client).
//!
//! A [`Client`] is cheap to clone and meant to be shared. All clones pipeline their requests over
//! one connection per server. The client finds the leader, follows leader changes, and retries
//! until the timeout of a call. A call succeeds, fails without effect, or has an unknown outcome;
//! see [`ClientError::is_definite`].
//!
//! The client opens a session with its first write. The session ensures that a retried write is
//! applied at most once, whichever server receives it. The error of a write with an unknown outcome
//! contains its [`RequestId`]. Any process can safely retry the write with that ID.
//!
//! ```no_run
//! use kvstore::client::{Client, ClientOptions};
//!
//! # async fn example() -> Result<(), kvstore::client::ClientError> {
//! let client = Client::new(ClientOptions::default())?;
//! let written = client.set("ana", "4").await?;
//! let read = client.get("ana").await?;
//! assert!(read.revision >= written.revision);
//! assert_eq!(read.found.map(|found| found.value), Some("4".into()));
//! # Ok(())
//! # }
//! ```

// This folder holds the transport on which both public clients are built. The API of the first
// release is a facade in `compat/client.rs`, and is re-exported here. Reading order:
//
// 1. `socket`, `connect`, `connection`, `connection_task`, `stream_link`: one connection to one
//    server. `security`, `tls` and `login` secure it.
// 2. `server_pool`, `session`, `diagnose`: the servers, the numbering of writes, status requests.
// 3. `transport`: the state that calls share.
// 4. `attempts`, `call`, `outcome`, `level`, `other_leader`, `open_stream`, `retry`: one call.
// 5. `requests`, `scan`, `snapshot`, `reserve`, `admin`, `details`: the methods of `Transport`.

/// Reports something to `tracing`, if the feature of that name is on.
macro_rules! report {
    ($level:ident, $($what:tt)*) => {
        #[cfg(feature = "tracing")]
        tracing::event!(target: "kvstore::client", tracing::Level::$level, $($what)*)
    };
}

mod admin;
mod attempts;
mod call;
#[cfg(feature = "tls")]
mod cause;
mod certificates;
mod connect;
mod connection;
mod connection_task;
mod details;
mod diagnose;
mod endpoint;
mod error;
mod level;
mod login;
mod open_stream;
mod options;
mod other_leader;
mod outcome;
mod replacement;
mod requests;
mod reserve;
mod retry;
mod scan;
mod security;
mod server_pool;
mod session;
#[cfg(feature = "server")]
mod snapshot;
mod socket;
mod status;
mod stream_link;
#[cfg(test)]
#[cfg(feature = "server")]
mod tests;
#[cfg(feature = "tls")]
mod tls;
mod tls_sources;
mod transport;

pub use crate::compat::client::{Client, ClientOptions, Rest, ScanResult, ScanStream};
pub use cause::{Cause, TlsProblem};
pub use endpoint::Endpoint;
pub use error::{ClientError, ServerCondition, ServerReport};
pub use options::{Redirect, WriteOptions};
pub use scan::Scan;
pub use session::{RequestId, RequestIdError};
#[cfg(feature = "server")]
pub use snapshot::SnapshotStream;
pub use status::{ClusterStatus, ServerStatus};

pub(crate) use diagnose::unexpected;
pub(crate) use options::{RetryLimit, Settings};
pub(crate) use requests::found_by_get;
pub(crate) use scan::{KeyStream, ScanError, ScannedKeys};
#[cfg(feature = "server")]
pub(crate) use security::Security;
pub(crate) use tls_sources::{PemSource, TlsSources};
pub(crate) use transport::Transport;
