//! Follows who leads an election.

use crate::api::client::Client;
use crate::api::error::{Error, ErrorKind};
use crate::api::history::ChangeKind;
use crate::api::holder::lease_of_lock_key;
use crate::api::read::KeyValue;
use crate::api::watch::{Watch, Watcher};
use crate::store::Keys;
use bytes::Bytes;
use std::collections::BTreeMap;

/// Follows the leader of an election. Created by [`Client::observe`].
///
/// ```no_run
/// # async fn example(kv: kvstore::Client) -> Result<(), kvstore::Error> {
/// let mut observer = kv.observe("elections/scheduler").await?;
/// loop {
///     match observer.changed().await? {
///         Some(leader) => println!("{:?} leads", leader.value),
///         None => println!("there is no leader"),
///     }
/// }
/// # }
/// ```
#[derive(Debug)]
pub struct Observer {
    client: Client,
    prefix: Bytes,
    watcher: Watcher,
    candidates: BTreeMap<Bytes, KeyValue>,
    /// What `changed` has returned last, if it `has_reported`.
    leader: Option<KeyValue>,
    has_reported: bool,
    reports_outages: bool,
}

impl Observer {
    pub(super) async fn start(client: Client, prefix: Bytes) -> Result<Observer, Error> {
        let watcher = watch(&client, &prefix).await?;
        let candidates = BTreeMap::new();
        Ok(Observer {
            client,
            prefix,
            watcher,
            candidates,
            leader: None,
            has_reported: false,
            reports_outages: false,
        })
    }

    /// Makes [`changed`](Self::changed) return [retryable](Error::is_retryable) errors instead of
    /// retrying silently. After an outage the leader is reported again, even if it is unchanged.
    #[must_use]
    pub fn report_outages(self) -> Observer {
        Observer { reports_outages: true, ..self }
    }

    /// Returns the leader's key, or `None` if there is no leader. The key's `create_revision` is
    /// the leader's fencing token. There is no leader while the oldest key under `NAME/` is not a
    /// candidate's, because all candidates wait behind that key.
    ///
    /// The first call returns the current leader. Later calls wait until the leader or its value
    /// changes, and keep waiting while the cluster is unreachable. This method is cancel safe.
    ///
    /// # Errors
    /// Another cluster has replaced this one at its addresses, for example after a restore.
    pub async fn changed(&mut self) -> Result<Option<KeyValue>, Error> {
        loop {
            let events = match self.watcher.next().await {
                Err(error) if error.kind() == ErrorKind::Compacted => {
                    match watch(&self.client, &self.prefix).await {
                        Ok(watcher) => (self.watcher, self.candidates) = (watcher, BTreeMap::new()),
                        Err(error) => self.client.wait_out(error).await?,
                    }
                    continue;
                }
                Err(error) if error.is_retryable() && !self.reports_outages => continue,
                events => events.inspect_err(|_| self.has_reported = false)?,
            };
            for change in events.changes {
                match change.kind {
                    ChangeKind::Put => {
                        self.candidates.insert(change.entry.key.clone(), change.entry)
                    }
                    ChangeKind::Delete => self.candidates.remove(&change.entry.key),
                };
            }
            let oldest = self.candidates.values().min_by_key(|entry| entry.create_revision);
            let leader = oldest.filter(|entry| is_candidate(&self.prefix, entry));
            if !self.has_reported || leader != self.leader.as_ref() {
                (self.leader, self.has_reported) = (leader.cloned(), true);
                return Ok(self.leader.clone());
            }
        }
    }
}

/// A candidate's key is named after its lease. A plain put can take the key off that lease.
fn is_candidate(prefix: &[u8], entry: &KeyValue) -> bool {
    let Some(id) = entry.lease.or_else(|| lease_of_lock_key(&entry.key)) else { return false };
    // etcd's lease IDs are signed.
    let signed = format!("-{:x}", id.get().wrapping_neg());
    [id.to_string(), signed].iter().any(|it| entry.key.strip_prefix(prefix) == Some(it.as_bytes()))
}

/// Notices of progress tell when an outage is over.
fn watch(client: &Client, prefix: &Bytes) -> Watch {
    client.watch(Keys::prefix(prefix)).initial().with_progress().report_outages()
}
