//! A linearizable key-value store, replicated with Raft.
//!
//! # Using it from a program
//!
//! Use [`Client`], or [`blocking`] in a program without tokio. The guide is
//! `docs/using/RUST_CLIENT.md`.
//!
//! | cargo feature | provides |
//! |---|---|
//! | `client` | [`Client`] and [`blocking`] |
//! | `tls` | TLS for [`Client`] |
//! | `service` | the store and the request logic of a server, without its I/O, for simulation |
//! | `server` | the `server` |
//! | `testing` | servers that run inside a test's process |
//! | `tracing` | events for connections and retries |
//!
//! Only the items that this page lists are an API for users. The hidden modules are public for the
//! other crates of kvctl and for its tests, and can change in any release.
//!
//! # How it works
//!
//! A client's write is a *command*. The leader validates it, replicates it with Raft, and applies
//! it to the *store* once it is committed. Every other server applies the same command at the same
//! log index and reaches the same state. Each write that changes something increments the store's
//! *revision*, and every response carries the revision. A read is confirmed by Raft without a log
//! entry, and is served from the store of the server that received it.
//!
//! # Guarantees
//!
//! - Reads and writes are linearizable on every server, unless the client requests a stale read.
//! - A request succeeds, fails without effect, or has an unknown outcome. The client retries an
//!   unknown write with the same session and sequence number, so it is applied at most once.
//! - A lease does not expire within one TTL of its last acknowledged keep-alive. A fenced write is
//!   applied only while its lock is held.
//! - An invalid command is never proposed, and applying a command cannot fail.
//! - Invalid input from a client or another server causes a typed error and uses bounded memory.
//!
//! # Reading order
//!
//! 1. `store`: what a command does. It is deterministic.
//! 2. `wire`: frames and messages.
//! 3. `service`: what a server does with a request, including forwarding it to the leader.
//! 4. `frontend`: client connections, I/O threads and watches.
//! 5. `peer_identity` and `membership`: whether a server accepts the messages of another, and how a
//!    server that has lost its place gets it back.
//! 6. `server`: the event loop that joins the service, the peers and the replica.
//! 7. `client`: the transport below [`Client`], which finds the leader and retries safely.
//! 8. `config`: the file that servers and clients share.
//!
//! # Limitations
//!
//! - Data on disk is not encrypted. `docs/operating/SECURITY.md` has the threat model.
//! - Production servers and all tests run on Linux. On macOS the crate compiles, for clients and
//!   for trying it out; `server/platform.rs` has the differences.

// Parts of the service layer are called only by the server's event loop.
#![cfg_attr(all(feature = "service", not(feature = "server")), allow(dead_code, unused_imports))]

#[cfg(all(feature = "server", not(unix)))]
compile_error!(
    "servers need Linux, or macOS for trying them out; for the client only, use \
     default-features = false, features = [\"client\"]"
);

// The shorthands of the reference model's package name this crate.
#[cfg(test)]
extern crate self as kvstore;

#[cfg(feature = "server")]
mod activity;
#[cfg(feature = "client")]
mod api;
#[cfg(feature = "client")]
#[doc(hidden)]
pub mod client;
#[cfg(feature = "tls")]
#[doc(hidden)]
pub mod clock;
#[cfg(feature = "service")]
#[doc(hidden)]
pub mod comparison;
#[doc(hidden)]
pub mod config;
#[doc(hidden)]
pub mod diagnosis;
#[doc(hidden)]
pub mod escape;
#[cfg(feature = "server")]
#[doc(hidden)]
pub mod etcd_file;
#[cfg(feature = "service")]
mod etcd_members;
#[cfg(feature = "server")]
mod event;
#[cfg(feature = "service")]
#[doc(hidden)]
pub mod forward;
#[cfg(feature = "server")]
#[doc(hidden)]
pub mod frontend;
#[cfg(test)]
#[cfg(feature = "service")]
#[path = "../../../tests/model/src/inline.rs"]
#[allow(unreachable_pub, reason = "its own package exports it")]
mod inline;
#[cfg(feature = "service")]
#[doc(hidden)]
pub mod leader;
#[cfg(feature = "service")]
mod machine;
#[cfg(feature = "service")]
#[doc(hidden)]
pub mod membership;
#[doc(hidden)]
pub mod memory_limit;
#[cfg(feature = "service")]
#[doc(hidden)]
pub mod metrics;
#[cfg(feature = "service")]
#[doc(hidden)]
pub mod peer_identity;
#[cfg(feature = "server")]
#[doc(hidden)]
pub mod server;
#[cfg(feature = "service")]
#[doc(hidden)]
pub mod service;
#[doc(hidden)]
pub mod store;
#[cfg(feature = "client")]
#[doc(hidden)]
pub mod tcp;
#[cfg(feature = "testing")]
pub mod testing;
#[cfg(feature = "tls")]
#[doc(hidden)]
pub mod tls;
#[cfg(feature = "server")]
mod transport;
#[cfg(feature = "service")]
#[doc(hidden)]
pub mod value_files;
#[doc(hidden)]
pub mod wire;

#[cfg(feature = "client")]
pub use api::{
    AtRevision, Auth, AuthStatus, Change, ChangeKind, Client, ClientBuilder, Compact, Compare,
    Count, Cursor, Delete, DeletePrefix, Deleted, Error, ErrorKind, Events, Get, GetOp, History,
    HistoryStream, IntoBytes, IntoRange, KeyValue, LeaseCall, LeaseGuard, LeaseInfo, List,
    ListStream, Lock, LockGuard, Lost, Observer, Op, OpResult, Page, Set, SetOp, Txn, TxnResponse,
    UserInfo, WaitStatus, Watch, Watcher, Written, blocking,
};
#[cfg(feature = "client")]
#[doc(hidden)]
pub use api::{Cluster, credentials, holder, holder_clock};
#[cfg(feature = "client")]
#[doc(inline)]
pub use client::{Endpoint, RequestId};
#[doc(inline)]
pub use config::{Config, ConfigError};
#[cfg(feature = "server")]
#[doc(hidden)]
pub use machine::replay::Replay;
#[cfg(feature = "service")]
#[doc(hidden)]
pub use machine::snapshot_keys::read_keys;
#[cfg(feature = "service")]
#[doc(hidden)]
pub use machine::{
    read_intact_state, read_saved_state, read_state_version, read_summary, write_imported,
};
#[doc(inline)]
pub use store::auth::{AuthError, Permission, PermissionKind};
#[doc(inline)]
pub use store::txn::Relation;
#[doc(inline)]
pub use store::{Fence, Keys, LeaseId, ParseFenceError, ParseLeaseIdError, Revision};

/// The default of `[limits] cache`. The page cache of the operating system serves the other reads.
const CACHE_BYTES: u64 = 64 << 20;

/// The same for this process. A small container needs most of its memory for pending values.
fn default_cache_bytes() -> u64 {
    memory_limit::limit_bytes().map_or(CACHE_BYTES, |limit| CACHE_BYTES.min(limit / 16))
}
