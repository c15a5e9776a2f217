//! Many watchers while leaders are killed. `WATCH_WRITES` says how many writes they must see.

use kvstore::Keys;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep_until};

use super::*;

const WATCHERS: usize = 100;
const WRITERS: u64 = 50;

#[tokio::test]
async fn every_watcher_sees_every_revision_once_and_in_order() {
    let writes = std::env::var("WATCH_WRITES").map_or(3_000, |it| it.parse().unwrap());
    let last = 1 + writes / WRITERS * WRITERS;
    let (mut cluster, mut tasks) = (started(3), JoinSet::new());
    for number in 0..WATCHERS {
        let kv = cluster.client_at(&format!("s{}", 1 + number % 3));
        let mut watcher = kv.watch(Keys::prefix("")).await.unwrap();
        tasks.spawn(async move {
            let begun = Instant::now();
            for revision in 2..=last {
                let events = within(watcher.next()).await.unwrap();
                assert_eq!((events.revision.0, events.changes.len()), (revision, 1));
                // One is slow: it reads 700 events a second.
                if number == 0 {
                    sleep_until(begun + Duration::from_secs(revision) / 700).await;
                }
            }
        });
    }
    let (kv, begun) = (cluster.client_at("s1"), Instant::now());
    for writer in 0..WRITERS {
        let kv = kv.clone();
        tasks.spawn(async move {
            for _ in 0..writes / WRITERS {
                kv.set(writer.to_string(), "value").await.unwrap();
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
