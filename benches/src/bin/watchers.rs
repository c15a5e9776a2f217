//! Many watchers of one prefix at 1,000 puts a second: how late their events come, and what becomes
//! of the writes. It uses the cluster of `KVCTL_ENDPOINTS`, and leaves keys below `bench/watch/`.

use std::error::Error;
use std::time::Duration;

use kvstore::{Client, Keys, Watcher};
use tokio::runtime::Builder;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep_until};

const PREFIX: &str = "bench/watch/";
const PUTS: u32 = 10_000;
const INTERVAL: Duration = Duration::from_millis(1);

type Failure = Box<dyn Error + Send + Sync>;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Failure> {
    let endpoints = std::env::var("KVCTL_ENDPOINTS").map_err(|_| "set KVCTL_ENDPOINTS")?;
    for watchers in [1, 100, 1000] {
        measure(&endpoints, watchers).await?;
    }
    Ok(())
}

/// Each watcher has a connection of its own, to the servers in turn. Times count from when a put
/// was due, which its key says.
async fn measure(endpoints: &str, count: usize) -> Result<(), Failure> {
    let mut watchers = Vec::new();
    for address in endpoints.split(',').cycle().take(count) {
        watchers.push(Client::connect(address)?.watch(Keys::prefix(PREFIX)).await?);
    }
    let (kv, begun) = (Client::connect(endpoints)?, Instant::now());
    let reads: JoinSet<_> = watchers.into_iter().map(|watcher| read(watcher, begun)).collect();
    // On a thread of its own, or it would wait behind the watchers of this process.
    let writer =
        move || Builder::new_current_thread().enable_all().build()?.block_on(write(kv, begun));
    let (puts, rate) = spawn_blocking(writer).await??;
    let events = reads.join_all().await.into_iter().collect::<Result<Vec<_>, _>>()?.concat();
    println!(
        "{count} watchers: {rate:.0} puts/s; puts {}; events {}",
        summary(puts),
        summary(events)
    );
    Ok(())
}

/// Returns how long each put took, and how many were done in a second.
async fn write(kv: Client, begun: Instant) -> Result<(Vec<f32>, f64), Failure> {
    let mut puts = JoinSet::new();
    for number in 0..PUTS {
        let due = begun + INTERVAL * number;
        if due > Instant::now() {
            sleep_until(due).await;
        }
        let put = kv.set(format!("{PREFIX}{number}"), [b'v'; 100]);
        puts.spawn(async move { put.await.map(|_| due.elapsed().as_secs_f32()) });
    }
    let puts = puts.join_all().await.into_iter().collect::<Result<Vec<_>, _>>()?;
    let rate = f64::from(PUTS) / begun.elapsed().as_secs_f64();
    Ok((puts, rate))
}

async fn read(mut watcher: Watcher, begun: Instant) -> Result<Vec<f32>, Failure> {
    let mut seconds = Vec::with_capacity(PUTS as usize);
    while seconds.len() < PUTS as usize {
        for change in watcher.next().await?.changes {
            let number: u32 =
                str::from_utf8(&change.entry.key)?.trim_start_matches(PREFIX).parse()?;
            seconds.push((begun + INTERVAL * number).elapsed().as_secs_f32());
        }
    }
    Ok(seconds)
}

fn summary(mut seconds: Vec<f32>) -> String {
    seconds.sort_unstable_by(f32::total_cmp);
    let ms = |percent| seconds.get(seconds.len() * percent / 100).map_or(0.0, |it| it * 1000.0);
    format!("{}, p50 {:.1} ms, p99 {:.1} ms", seconds.len(), ms(50), ms(99))
}
