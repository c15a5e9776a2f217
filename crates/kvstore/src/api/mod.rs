//! What programs use: [`Client`], its calls and its errors. The module [`client`](crate::client)
//! below it finds the leader and repeats safely.
//!
//! A call such as [`Get`] or [`Set`] is a value with options that is awaited. An option that comes
//! later is one more method, and breaks no program.
//!
//! - `builder.rs`: how a client is set up.
//! - `read.rs`, `write.rs`, `txn/`, `history.rs`, `watch.rs`, `lease/`, `lock/`: the calls.
//! - `cursor.rs`: where a list goes on.
//! - `error.rs`: what went wrong, and whether anything can have happened.
//! - `blocking.rs`: the same calls without a runtime.
//! - `cluster.rs`: what operators ask.

pub mod blocking;
mod builder;
mod bytes;
mod cluster;
mod cursor;
mod error;
mod history;
mod lease;
mod lock;
mod read;
mod txn;
mod watch;
mod write;

pub use self::builder::ClientBuilder;
pub use self::bytes::{IntoBytes, IntoRange};
pub use self::cluster::Cluster;
pub use self::cursor::Cursor;
pub use self::error::{Error, ErrorKind};
pub use self::history::{Change, ChangeKind, Compact, History, HistoryStream};
pub use self::lease::{LeaseCall, LeaseGuard, LeaseInfo, holder_clock};
pub use self::lock::{Lock, LockGuard, Observer, WaitStatus};
pub use self::read::{AtRevision, Count, Get, KeyValue, List, ListStream, Page};
pub use self::txn::{Compare, GetOp, Op, OpResult, SetOp, Txn, TxnResponse};
pub use self::watch::{Events, Watch, Watcher};
pub use self::write::{Delete, DeletePrefix, Deleted, Set, Written};

use crate::client::{self, RequestId};
use crate::store::{Fence, Keys, Revision};
use std::pin::Pin;
use std::time::Duration;

/// Between a request that has failed and the next, in calls that outlast outages.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// The future of a call.
type Pending<T> = Pin<Box<dyn Future<Output = Result<T, Error>> + Send>>;

/// A client of one cluster: cheap to clone, and meant to be shared.
///
/// ```no_run
/// # async fn example() -> Result<(), kvstore::Error> {
/// let kv = kvstore::Client::connect("10.0.0.1:10000,10.0.0.2:10000")?;
/// kv.set("flags/dark", "on").await?;
/// if let Some(flag) = kv.get("flags/dark").await? {
///     // Writes only if the key is as it was read.
///     kv.set("flags/dark", "off").if_revision(flag.mod_revision).await?;
/// }
/// # Ok(())
/// # }
/// ```
///
/// All clones use one connection to each server and send their requests without waiting for each
/// other. The client finds the leader, follows it when it changes, and tries again until a call has
/// taken as long as it may, 5 seconds unless said otherwise. A write that is tried twice is applied
/// once.
///
/// Calls run on the tokio runtime in which they are awaited, which needs I/O and time
/// (`enable_all`). Several runtimes can share a client. Programs without one use
/// [`blocking`](crate::blocking).
#[derive(Clone, Debug)]
pub struct Client {
    inner: client::Client,
    /// Sorted and each once, so that a repeated write has the same bytes.
    fences: Vec<Fence>,
}

impl Client {
    /// A client of the cluster to which these servers belong: `host:port`, several with commas
    /// between them. One that can be reached is enough, since it names the others. Nothing is
    /// connected before the first call.
    ///
    /// # Errors
    /// An address is not `host:port`.
    pub fn connect(endpoints: impl AsRef<str>) -> Result<Client, Error> {
        Client::builder().endpoints([endpoints.as_ref()]).build()
    }

    /// A client that finds its cluster as `kvctl` does: by `KVCTL_ENDPOINTS`, else by the
    /// configuration file that `KVCTL_CONFIG` names, else by `./kv.toml`, else at
    /// `127.0.0.1:10000`. `KVCTL_TIMEOUT` says how long a call may take.
    ///
    /// # Errors
    /// A variable or the file is wrong.
    pub fn from_env() -> Result<Client, Error> {
        ClientBuilder::from_env()?.build()
    }

    /// A client with options.
    pub fn builder() -> ClientBuilder {
        ClientBuilder::default()
    }

    /// Reads a key. Everything that was acknowledged to any client before is visible.
    pub fn get(&self, key: impl IntoBytes) -> Get {
        Get::new(self, key.into_bytes())
    }

    /// Reads the keys that begin with a prefix, with their values, in ascending order: all of them,
    /// unless a [limit](List::limit) is given. An empty prefix stands for all keys.
    pub fn list(&self, prefix: impl IntoBytes) -> List {
        List::prefix(self, prefix.into_bytes())
    }

    /// Reads the keys of a range, such as `"a".."f"` or `"a"..`, with their values, in ascending
    /// order.
    pub fn list_range(&self, keys: impl IntoRange) -> List {
        List::range(self, keys)
    }

    /// Reads the next page of a list, at the revision of its first one.
    pub fn list_from(&self, cursor: &Cursor) -> List {
        List::from_cursor(self, cursor)
    }

    /// Reads the changes of a key, or of [many](Keys), as far back as the cluster keeps them.
    pub fn history(&self, keys: impl Into<Keys>) -> History {
        History::new(self, keys.into())
    }

    /// Follows the changes of a key, or of [many](Keys), from now on.
    pub fn watch(&self, keys: impl Into<Keys>) -> Watch {
        Watch::new(self, keys.into())
    }

    /// Counts the keys that begin with a prefix.
    pub fn count(&self, prefix: impl IntoBytes) -> Count {
        self.list(prefix).count()
    }

    /// Gives a key a value. A key has 1 byte to 4 KiB, a value at most 1 MiB, unless the servers'
    /// configuration allows less.
    pub fn set(&self, key: impl IntoBytes, value: impl IntoBytes) -> Set {
        Set::new(self, key.into_bytes(), value.into_bytes())
    }

    /// Deletes a key. An absent one is no error; [`Deleted::keys`] is then 0.
    pub fn delete(&self, key: impl IntoBytes) -> Delete {
        Delete::new(self, key.into_bytes())
    }

    /// Deletes all keys that begin with a prefix. An empty prefix stands for all keys.
    pub fn delete_prefix(&self, prefix: impl IntoBytes) -> DeletePrefix {
        DeletePrefix::new(self, prefix.into_bytes())
    }

    /// Compares, reads and writes several keys at once.
    pub fn txn(&self) -> Txn {
        Txn::new(self)
    }

    /// The same client with one more fence. Its sets, deletes and transactions happen only while
    /// all its fences hold; otherwise they fail with [`LeaseLost`](ErrorKind::LeaseLost). Revokes
    /// and compactions are not fenced. A set of a fence's own key leaves that on its lease.
    #[must_use]
    pub fn fenced(&self, fence: Fence) -> Client {
        let mut fenced = self.clone();
        if let Err(place) = fenced.fences.binary_search(&fence) {
            fenced.fences.insert(place, fence);
        }
        fenced
    }

    /// Discards the history below a revision. A cluster does that by itself, by age and size. A
    /// revision that is compacted already is no error.
    pub fn compact(&self, revision: Revision) -> Compact {
        Compact::new(self, revision)
    }

    /// A name for a write that is not sent yet. A web server whose caller hangs up drops the future
    /// of the write, and never learns what became of it. With the name it can send the write again,
    /// also from another process: the two are applied once altogether.
    ///
    /// ```no_run
    /// # async fn example(kv: kvstore::Client) -> Result<(), kvstore::Error> {
    /// let id = kv.request_id().await?;
    /// kv.set("orders/17", "paid").request_id(id).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// The name is good until this client has begun some 4,000 other writes. After that a write
    /// under it is not applied, and ends as [unknown](ErrorKind::Unknown). Once another process
    /// knows the name, an error that says that nothing happened speaks of this call alone.
    ///
    /// # Errors
    /// No server could be reached: a name contains how far the log has come.
    pub async fn request_id(&self) -> Result<RequestId, Error> {
        Ok(self.inner.reserve_request().await?)
    }

    /// The writes of this client that ended as [unknown](ErrorKind::Unknown), or whose future was
    /// dropped before it ended, oldest first. They are kept until some 4,000 others have begun.
    #[must_use]
    pub fn unknown_writes(&self) -> Vec<RequestId> {
        self.inner.unknown_writes()
    }

    /// What operators ask a cluster. Hidden, since its types are those of the protocol, and change
    /// with it.
    #[doc(hidden)]
    #[must_use]
    pub fn cluster(&self) -> Cluster {
        Cluster::new(self.inner.clone())
    }

    /// Waits for the next attempt after an error that may pass, and returns any other.
    async fn wait_out(&self, error: Error) -> Result<(), Error> {
        if error.kind() == ErrorKind::Unreachable && self.inner.has_met_other_cluster() {
            return Err(error.lasting());
        }
        if !error.is_retryable() {
            return Err(error);
        }
        tokio::time::sleep(RETRY_AFTER).await;
        Ok(())
    }
}
