//! Many watchers while leaders are killed. `WATCH_WRITES` says how many writes they must see.

use kvstore::Keys;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::Instant;

use super::*;

const WATCHERS: usize = 100;
const WRITERS: u64 = 50;

#[tokio::test]
async fn every_watcher_sees_every_revision_once_and_in_order() {
    let writes = std::env::var("WATCH_WRITES").map_or(3_000, |it| it.parse().unwrap());
    let last = 1 + writes / WRITERS * WRITERS;
    let (mut cluster, mut tasks) = (started(3), JoinSet::new());
    let written = tokio::sync::watch::Sender::new(1);
    for number in 0..WATCHERS {
        let kv = cluster.client_at(&format!("s{}", 1 + number % 3));
        let mut watcher = kv.watch(Keys::prefix("")).await.unwrap();
        let mut written = written.subscribe();
        tasks.spawn(async move {
            for revision in 2..=last {
                let events = within(watcher.next()).await.unwrap();
                assert_eq!((events.revision.0, events.changes.len()), (revision, 1));
                // One is slow: it reads one event for ten writes, until these end.
                if number == 0 {
                    let due = (10 * revision).min(last);
                    written.wait_for(|written| *written >= due).await.unwrap();
                }
            }
        });
    }
    let (kv, begun) = (cluster.client_at("s1"), Instant::now());
    for writer in 0..WRITERS {
        let (kv, written) = (kv.clone(), written.clone());
        tasks.spawn(async move {
            for _ in 0..writes / WRITERS {
                kv.set(writer.to_string(), "value").await.unwrap();
                written.send_modify(|written| *written += 1);
            }
        });
    }
    let mut progress = kv.watch(Keys::prefix("")).since(kvstore::Revision(2)).await.unwrap();
    for third in [1, 2] {
        while within(progress.next()).await.unwrap().revision.0 < third * writes / 3 {}
        let killing = spawn_blocking(move || {
            let leader = cluster.leader();
            cluster.server_mut(&leader).kill();
            (cluster, leader)
        });
        let leader;
        (cluster, leader) = killing.await.unwrap();
        cluster.start(&leader);
    }
    while within(progress.next()).await.unwrap().revision.0 < last {}
    println!("{writes} writes in {:?}", begun.elapsed());
    tasks.join_all().await;
}
