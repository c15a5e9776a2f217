//! Follows who leads an election.

use crate::api::client::Client;
use crate::api::error::{Error, ErrorKind};
use crate::api::history::ChangeKind;
use crate::api::read::KeyValue;
use crate::api::watch::{Watch, Watcher};
use crate::store::Keys;
use bytes::Bytes;
use std::collections::BTreeMap;

/// The leaders of an election, one after the other: [`Client::observe`].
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

    /// Lets [`changed`](Self::changed) also return the [retryable](Error::is_retryable) errors that
    /// it otherwise waits out. After an outage the leader is given again, even if it is the same.
    #[must_use]
    pub fn report_outages(self) -> Observer {
        Observer { reports_outages: true, ..self }
    }

    /// The first call gives the present leader's key, or `None` if there is no leader. Each later
    /// one waits until the leader or its value changes, also while no server can be reached. The
    /// key's `create_revision` is the leader's token. Dropping the future loses nothing.
    ///
    /// # Errors
    /// Another cluster answers in the place of this one, as after a restore.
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
            // A key without a lease is data, not a candidate.
            let leader = self
                .candidates
                .values()
                .filter(|entry| entry.lease.is_some())
                .min_by_key(|entry| entry.create_revision);
            if !self.has_reported || leader != self.leader.as_ref() {
                (self.leader, self.has_reported) = (leader.cloned(), true);
                return Ok(self.leader.clone());
            }
        }
    }
}

/// Notices of progress tell when an outage is over.
fn watch(client: &Client, prefix: &Bytes) -> Watch {
    client.watch(Keys::prefix(prefix)).initial().with_progress().report_outages()
}
