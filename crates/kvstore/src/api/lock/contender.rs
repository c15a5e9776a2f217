//! What a waiting contender and a lock holder have in common.

use crate::api::client::{Client, RETRY_AFTER};
use crate::api::error::{Error, ErrorKind};
use crate::api::lease::LeaseGuard;
use crate::store::command::Words;
use crate::store::{Fence, Revision};
use bytes::Bytes;

/// A contender whose key is in the queue.
pub(super) struct Contender {
    pub(super) lease: LeaseGuard,
    pub(super) fence: Fence,
}

impl Client {
    /// Waits until a key may have changed after the revision `seen`.
    pub(super) async fn wait_for_change(&self, key: &Bytes, seen: Revision) -> Result<(), Error> {
        loop {
            let watch = self.watch(key).after(seen);
            match async { watch.await?.next().await }.await {
                Ok(_) => return Ok(()),
                Err(error) if error.kind() == ErrorKind::Compacted => {
                    // Where no history is kept, this comes to polling.
                    tokio::time::sleep(RETRY_AFTER).await;
                    return Ok(());
                }
                Err(error) => self.wait_out(error).await?,
            }
        }
    }
}

pub(super) fn key_is_gone(own: &Fence) -> Error {
    let text = format!("the key `{}` was deleted, or its lease has ended", Words(&own.key));
    Error::new(ErrorKind::LeaseLost, text)
}
