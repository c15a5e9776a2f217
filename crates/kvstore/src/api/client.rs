//! The [`Client`] type. The file of each call adds the method that creates that call.

use super::error::{Error, ErrorKind};
use crate::client::{RequestId, Transport};
use crate::store::Fence;
use std::pin::Pin;
use std::time::Duration;

/// Between a request that has failed and the next, in calls that outlast outages.
pub(super) const RETRY_AFTER: Duration = Duration::from_millis(100);

/// The future of a call.
pub(super) type Pending<T> = Pin<Box<dyn Future<Output = Result<T, Error>> + Send>>;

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
    pub(super) transport: Transport,
    /// Sorted and each once, so that a repeated write has the same bytes.
    pub(super) fences: Vec<Fence>,
}

/// Fencing and request IDs.
impl Client {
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
        Ok(self.transport.reserve_request().await?)
    }

    /// The writes of this client that ended as [unknown](ErrorKind::Unknown), or whose future was
    /// dropped before it ended, oldest first. They are kept until some 4,000 others have begun.
    #[must_use]
    pub fn unknown_writes(&self) -> Vec<RequestId> {
        self.transport.unknown_writes()
    }

    /// Waits for the next attempt after an error that may pass, and returns any other.
    pub(super) async fn wait_out(&self, error: Error) -> Result<(), Error> {
        if error.kind() == ErrorKind::Unreachable && self.transport.has_met_other_cluster() {
            return Err(error.lasting());
        }
        if !error.is_retryable() {
            return Err(error);
        }
        tokio::time::sleep(RETRY_AFTER).await;
        Ok(())
    }
}
