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

/// A client for one cluster. It is cheap to clone and meant to be shared.
///
/// ```no_run
/// # async fn example() -> Result<(), kvstore::Error> {
/// let kv = kvstore::Client::connect("10.0.0.1:10000,10.0.0.2:10000")?;
/// kv.set("flags/dark", "on").await?;
/// if let Some(flag) = kv.get("flags/dark").await? {
///     // Writes only if the key has not changed since the read.
///     kv.set("flags/dark", "off").if_revision(flag.mod_revision).await?;
/// }
/// # Ok(())
/// # }
/// ```
///
/// All clones pipeline their requests over one connection per server. The client finds the leader,
/// follows leader changes, and retries until the timeout of the call (5 seconds by default). A
/// retried write is applied at most once.
///
/// Calls run on the tokio runtime that awaits them, which needs the I/O and time drivers
/// (`enable_all`). Several runtimes can share a client. Programs without a runtime use
/// [`blocking`](crate::blocking).
#[derive(Clone, Debug)]
pub struct Client {
    pub(super) transport: Transport,
    /// Sorted and each once, so that a repeated write has the same bytes.
    pub(super) fences: Vec<Fence>,
}

/// Fencing and request IDs.
impl Client {
    /// Returns a client with an additional fence. Its sets, deletes, transactions, lease revokes
    /// and compactions are applied only while all its fences hold, and otherwise fail with
    /// [`LeaseLost`](ErrorKind::LeaseLost). Acquiring a lock is also fenced. Changes of users and
    /// roles cannot be fenced, and fail with [`Usage`](ErrorKind::Usage).
    ///
    /// Setting a fence's own key keeps that key's lease. Moving the key of a lock to another lease
    /// fails with [`Usage`](ErrorKind::Usage).
    #[must_use]
    pub fn fenced(&self, fence: Fence) -> Client {
        let mut fenced = self.clone();
        if let Err(place) = fenced.fences.binary_search(&fence) {
            fenced.fences.insert(place, fence);
        }
        fenced
    }

    /// The same client without fences, which cleans up its own keys and leases after a lost lock.
    pub(super) fn unfenced(&self) -> Client {
        Client { transport: self.transport.clone(), fences: Vec::new() }
    }

    /// Reserves a request ID for a write that has not been sent yet.
    ///
    /// If the future of a write is dropped, as in a web server whose caller disconnects, the
    /// outcome of the write is unknown. With the ID, any process can retry the write, and it is
    /// applied at most once.
    ///
    /// ```no_run
    /// # async fn example(kv: kvstore::Client) -> Result<(), kvstore::Error> {
    /// let id = kv.request_id().await?;
    /// kv.set("orders/17", "paid").request_id(id).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// A retry returns the original result, even if an earlier attempt has completed. It must be
    /// the same write, with the same options and fences.
    ///
    /// The ID is valid until this client and its clones have used 4,096 more IDs (every write uses
    /// one), or until the cluster evicts the client's session. After the cluster has discarded the
    /// result, a write with the ID is not applied, and fails with [`Unknown`](ErrorKind::Unknown).
    /// If another process also uses the ID, [`Error::nothing_happened`] describes only this call.
    ///
    /// # Errors
    /// No server could be reached. The ID contains the cluster's commit index.
    pub async fn request_id(&self) -> Result<RequestId, Error> {
        Ok(self.transport.reserve_request().await?)
    }

    /// Returns the IDs of this client's writes that failed with [`Unknown`](ErrorKind::Unknown) or
    /// whose future was dropped, oldest first. An ID is listed until a retry completes, or until
    /// it [expires](Self::request_id).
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

/// Refuses a change of `subject` that the cluster would apply even if one of these fences failed.
pub(super) fn refuse_fences(fences: &[Fence], subject: &str) -> Result<(), Error> {
    if fences.is_empty() {
        return Ok(());
    }
    Err(Error::usage(format!(
        "a change of {subject} cannot be fenced; to make it even if the lock is lost, unset \
         KVCTL_FENCE or use a client without fences"
    )))
}
