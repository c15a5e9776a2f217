//! The public client API: [`Client`], its calls and its errors. It is built on the transport in
//! `client/`, which finds the leader and retries safely.
//!
//! A call such as [`Get`] or [`Set`] is a builder that is awaited, so a new option is one more
//! method and breaks no program.
//!
//! Files import each other by the defining module, not through the re-exports below, so that the
//! check for import cycles sees every dependency.

pub mod blocking;
mod bytes;
mod cluster;
#[doc(hidden)]
pub mod credentials;
mod cursor;
mod error;
mod results;

// Each of these files adds methods to `Client`, which rustdoc lists in this order. The blank lines
// keep rustfmt from sorting them.
mod builder;
mod operator;
mod read;
mod write;

mod txn;

mod history;
#[doc(hidden)]
pub mod holder;
mod watch;

mod lease;
mod lock;

mod auth;

mod client;

pub use self::auth::{Auth, AuthStatus, UserInfo};
pub use self::builder::ClientBuilder;
pub use self::bytes::{IntoBytes, IntoRange};
pub use self::client::Client;
pub use self::cluster::Cluster;
pub use self::cursor::Cursor;
pub use self::error::{Error, ErrorKind};
pub use self::history::{Change, ChangeKind, Compact, History, HistoryStream};
pub use self::lease::{LeaseCall, LeaseGuard, LeaseInfo, Lost, holder_clock};
pub use self::lock::{Lock, LockGuard, Observer, WaitStatus};
pub use self::read::{AtRevision, Count, Get, KeyValue, List, ListStream, Page};
pub use self::results::{Deleted, Written};
pub use self::txn::{Compare, GetOp, Op, OpResult, SetOp, Txn, TxnResponse};
pub use self::watch::{Events, Watch, Watcher};
pub use self::write::{Delete, DeletePrefix, Set};

/// Runs the examples of the Rust client guide as doctests.
#[cfg(all(doctest, feature = "testing"))]
#[doc = include_str!("../../../../docs/using/RUST_CLIENT.md")]
struct Guide;
