//! A service that keeps its configuration, the keys below `config/`, up to date.

use std::collections::BTreeMap;

use kvstore::{ChangeKind, Client, Error, ErrorKind, Keys};

type Config = BTreeMap<String, String>;

/// Calls `reload` with the whole configuration: at once, and after each revision that changes it.
/// So it never sees half of a transaction.
pub(crate) async fn follow(kv: &Client, mut reload: impl FnMut(&Config)) -> Result<(), Error> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    loop {
        let mut watcher = kv.watch(Keys::prefix("config/")).initial().await?;
        let mut config = Config::new();
        loop {
            let events = match watcher.next().await {
                // This process was away for longer than the history reaches: list again.
                Err(error) if error.kind() == ErrorKind::Compacted => break,
                events => events?,
            };
            for change in events.changes {
                match change.kind {
                    ChangeKind::Delete => config.remove(&text(&change.entry.key)),
                    _ => config.insert(text(&change.entry.key), text(&change.entry.value)),
                };
            }
            reload(&config);
        }
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    follow(&Client::from_env()?, |config| println!("running with {config:?}")).await
}
