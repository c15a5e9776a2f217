//! The transport below [`kvstore::Client`](crate::Client). It finds the leader, follows leader
//! changes, and retries until the timeout of a call. All clones of a client pipeline their requests
//! over one connection per server.
//!
//! A call succeeds, fails without effect, or has an unknown outcome. The transport opens a session
//! with its first write, so that a retried write is applied at most once, whichever server receives
//! it. The error of a write with an unknown outcome contains its [`RequestId`], with which any
//! process can safely retry the write.
//!
//! Reading order:
//!
//! 1. `socket`, `connect`, `connection`, `connection_task`, `stream_link`: one connection to one
//!    server. `security`, `tls` and `login` secure it.
//! 2. `server_pool`, `session`, `diagnose`: the servers, the numbering of writes, status requests.
//! 3. `transport`: the state that calls share.
//! 4. `attempts`, `call`, `outcome`, `level`, `other_leader`, `open_stream`, `retry`: one call.
//! 5. `requests`, `scan`, `snapshot`, `reserve`, `admin`, `details`: the methods of `Transport`.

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
mod cause;
#[cfg(feature = "tls")]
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

pub use cause::{Cause, TlsProblem};
pub use endpoint::Endpoint;
pub use error::{ClientError, ServerCondition, ServerReport};
pub use options::{Redirect, WriteOptions};
pub use scan::Scan;
pub use session::{RequestId, RequestIdError};
#[cfg(feature = "server")]
pub use snapshot::SnapshotStream;
pub use status::{ClusterStatus, ServerStatus};

pub(crate) use options::{RetryLimit, Settings};
pub(crate) use requests::found_by_get;
pub(crate) use scan::{KeyStream, ScanError, ScannedKeys};
pub(crate) use tls_sources::{PemSource, TlsSources};
pub(crate) use transport::Transport;
