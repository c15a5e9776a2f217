//! A linearizable key-value store, replicated with Raft.
//!
//! # The story
//!
//! A client's write is a *command*. The server that leads checks it, has Raft replicate it, and
//! applies it to the *store* once it is committed; every other server applies the same command at
//! the same place in the log and ends in the same state. Each write that changes something raises
//! the store's *revision* by one, and every answer carries the revision, so that two answers can be
//! told apart in time. A read is confirmed by Raft without being written, and answered from the
//! store of the server that was asked.
//!
//! # Guarantees
//!
//! - Reads and writes are linearizable, on every server, unless a stale read is asked for.
//! - Each request ends as done, refused (nothing happened) or unknown. The client repeats an
//!   unknown write under the same session and sequence, and it is applied at most once.
//! - A lease does not expire within a TTL of its last answered keep-alive. A write with a fence
//!   happens only while its lock is held.
//! - Nothing invalid is ever proposed, and applying is total: a refusal is a result.
//! - What a client or another server sends gives a typed error at worst, and bounded memory.
//!
//! # For programs
//!
//! A program needs [`Client`] alone, or [`blocking`] if it has no tokio. The cargo feature `client`
//! is enough for both; `testing` adds servers in the process of a test, and `tracing` reports of
//! connections and repetitions. All else here is public because servers, tools and tests live in
//! other crates, and for programs of the first release, which use [`client`].
//!
//! # Reading order
//!
//! 1. [`store`]: what a command does. Deterministic: no clock, chance or hash-map order.
//! 2. [`wire`]: frames and messages. No sockets.
//! 3. [`peer_identity`]: whom servers believe when they meet. No sockets.
//! 4. [`server`]: one event loop that joins clients, other servers and the replica.
//! 5. [`client`]: finds the leader, repeats safely, says what is known. [`Client`] stands on it.
//! 6. [`config`]: the one file that servers and clients share.
//! 7. `lease_timers.rs` and `holder.rs`: the time of a lease at the leader, and at its holder.
//!
//! Servers that keep real data run on Linux, and all tests do. On macOS everything compiles, for
//! trying it out and for clients; `server/platform.rs` has what differs there.
//!
//! # Deliberately not done
//!
//! - Encryption and passwords: a server listens on loopback unless it is told that the network is
//!   its owner's alone.
//! - Forwarding a write from a follower to the leader: the client is told who leads, and so knows
//!   what became of each attempt.

#[cfg(all(feature = "server", not(unix)))]
compile_error!(
    "servers need Linux, or macOS to try them out; for a client alone: \
     default-features = false, features = [\"client\"]"
);

#[cfg(feature = "client")]
mod api;
#[cfg(feature = "client")]
pub mod client;
mod codec;
mod compat;
pub mod config;
#[doc(hidden)]
pub mod holder;
#[cfg(feature = "server")]
#[doc(hidden)]
pub mod lease_timers;
#[cfg(feature = "server")]
mod machine;
#[cfg(feature = "server")]
#[doc(hidden)]
pub mod maintenance;
#[cfg(feature = "server")]
pub mod peer_identity;
#[cfg(feature = "server")]
pub mod server;
#[cfg(feature = "server")]
mod snapshot_keys;
pub mod store;
#[cfg(feature = "testing")]
pub mod testing;
pub mod wire;

#[cfg(feature = "client")]
pub use api::{
    AtRevision, Change, ChangeKind, Client, ClientBuilder, Compact, Compare, Count, Cursor, Delete,
    DeletePrefix, Deleted, Error, ErrorKind, Events, Get, GetOp, History, HistoryStream, IntoBytes,
    IntoRange, KeyValue, LeaseCall, LeaseGuard, LeaseInfo, List, ListStream, Lock, LockGuard,
    Observer, Op, OpResult, Page, Set, SetOp, Txn, TxnResponse, WaitStatus, Watch, Watcher,
    Written, blocking,
};
#[cfg(feature = "client")]
#[doc(hidden)]
pub use api::{Cluster, holder_clock};
#[cfg(feature = "client")]
pub use client::{Endpoint, RequestId};
#[cfg(feature = "server")]
#[doc(hidden)]
pub use machine::read_state_version;
#[cfg(feature = "server")]
pub use machine::read_summary;
#[cfg(feature = "server")]
#[doc(hidden)]
pub use snapshot_keys::read_keys;
pub use store::txn::Relation;
pub use store::{Fence, Keys, LeaseId, ParseFenceError, ParseLeaseIdError, Revision};
