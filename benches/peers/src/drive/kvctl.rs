//! Ours, through its client library as any program uses it.

use std::time::Duration;

use bytes::Bytes;
use kvstore::wire::response::ServerRole;
use kvstore::{Client, Endpoint, Keys, Watcher};
use load::Result;

use crate::system::{PREFIX, System, name};
use crate::watch::Watch;

/// A client of its own, which has a connection of its own.
pub(crate) struct Kvctl(Client);

fn client(endpoints: Vec<Endpoint>) -> Result<Client> {
    Ok(Client::builder().endpoints(endpoints).timeout(Duration::from_secs(10)).build()?)
}

impl System for Kvctl {
    async fn leader(endpoints: &[String]) -> Result<Option<usize>> {
        let client = client(endpoints.iter().map(|it| Endpoint::from(it.as_str())).collect())?;
        let status = client.cluster().status().await;
        let leader = status.find(ServerRole::Leader).map(|endpoint| endpoint.address.clone());
        Ok(leader.and_then(|leader| endpoints.iter().position(|endpoint| *endpoint == leader)))
    }

    async fn connect(endpoint: &str) -> Result<Kvctl> {
        let client = client(vec![Endpoint::from(endpoint)])?;
        // It connects with the first request.
        client.get(name(0)).await?;
        Ok(Kvctl(client))
    }

    async fn put(&self, key: u64, value: &[u8]) -> Result<()> {
        self.0.set(name(key), value).await?;
        Ok(())
    }

    async fn get(&self, key: u64) -> Result<Option<Bytes>> {
        Ok(self.0.get(name(key)).await?.map(|found| found.value))
    }
}

impl Watch for Watcher {
    async fn begin(endpoint: &str) -> Result<Watcher> {
        Ok(Client::connect(endpoint)?.watch(Keys::prefix(PREFIX)).await?)
    }

    async fn receive(&mut self, mut record: impl FnMut(u64, &[u8]) -> Result<()>) -> Result<()> {
        let events = self.next().await?;
        events.changes.iter().try_for_each(|it| record(it.entry.mod_revision.0, &it.entry.key))
    }
}
