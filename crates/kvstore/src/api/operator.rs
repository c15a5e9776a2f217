//! The calls of `kvctl top` and `kvctl quota`.

use super::client::{Client, refuse_fences};
use super::error::Error;
use crate::store::prefix_quota::{QuotaChange, QuotaStatus};
use crate::wire::activity::ClusterActivity;

impl Client {
    /// Reports what the clients of the cluster do.
    ///
    /// # Errors
    /// The caller is not root, or no server could serve the request.
    #[doc(hidden)]
    pub async fn activity(&self) -> Result<ClusterActivity, Error> {
        Ok(self.transport.activity().await?)
    }

    /// Makes a change, if one is given, and lists the quotas of prefixes.
    ///
    /// # Errors
    /// The change is denied or impossible, or no server could serve the request.
    #[doc(hidden)]
    pub async fn quotas(&self, change: Option<&QuotaChange>) -> Result<Vec<QuotaStatus>, Error> {
        change.map_or(Ok(()), |_| refuse_fences(&self.fences, "quotas"))?;
        Ok(self.transport.quotas(change).await?.0)
    }
}
