//! Follows who leads an election.

use crate::api::{ChangeKind, Client, Error, ErrorKind, KeyValue, Watcher};
use crate::store::Keys;
use bytes::Bytes;
use std::collections::BTreeMap;

/// The leaders of an election, one after the other: [`Client::observe`].
///
/// ```no_run
/// # async fn example(kv: kvstore::Client) -> Result<(), kvstore::Error> {
/// let mut observer = kv.observe("elections/scheduler").await?;
/// loop {
///     match observer.next().await? {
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
    /// What `next` has returned last, if it `has_reported`.
    leader: Option<KeyValue>,
    has_reported: bool,
}

impl Observer {
    pub(super) async fn start(client: Client, prefix: Bytes) -> Result<Observer, Error> {
        let watcher = client.watch(Keys::prefix(&prefix)).initial().await?;
        let candidates = BTreeMap::new();
        Ok(Observer { client, prefix, watcher, candidates, leader: None, has_reported: false })
    }

    /// The first call gives the present leader's key, or `None` if there is no leader. Each later
    /// one waits until the leader or its value changes, also while no server can be reached. The
    /// key's `create_revision` is the leader's token. Dropping the future loses nothing.
    ///
    /// # Errors
    /// Another cluster answers in the place of this one, as after a restore.
    pub async fn next(&mut self) -> Result<Option<KeyValue>, Error> {
        loop {
            let events = match self.watcher.next().await {
                Err(error) if error.kind() == ErrorKind::Compacted => {
                    match self.client.watch(Keys::prefix(&self.prefix)).initial().await {
                        Ok(watcher) => (self.watcher, self.candidates) = (watcher, BTreeMap::new()),
                        Err(error) => self.client.wait_out(error).await?,
                    }
                    continue;
                }
                events => events?,
            };
            for change in events.changes {
                match change.kind {
                    ChangeKind::Put => {
                        self.candidates.insert(change.entry.key.clone(), change.entry)
                    }
                    ChangeKind::Delete => self.candidates.remove(&change.entry.key),
                };
            }
            let leader = self.candidates.values().min_by_key(|entry| entry.create_revision);
            if !self.has_reported || leader != self.leader.as_ref() {
                (self.leader, self.has_reported) = (leader.cloned(), true);
                return Ok(self.leader.clone());
            }
        }
    }
}
