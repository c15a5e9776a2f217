//! What a system is asked to do: to get ready, to be measured, to show what it was given.

use std::future::Future;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use load::{Checked, Data, KEYS, Load, Pace, Report, Result, SplitMix, Tally};
use load::{is_sized_value_of, is_value_of, value, write_value};
use serde::Serialize;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::system::{System, Target};

/// How long a system may take to start and to elect a leader.
const START_LIMIT: Duration = Duration::from_secs(60);
/// How long a server may take for anything before the measurement.
const PATIENCE: Duration = Duration::from_secs(10);
/// How long to wait before a server that was not ready is asked again.
const RETRY_AFTER: Duration = Duration::from_millis(5);
/// Connections, and requests on each, while all keys are written or read.
const WIDTH: (usize, usize) = (64, 16);
/// One of so many keys is written and read back in the end.
const REWRITTEN: usize = 100;
/// One of so many keys is looked at in the end.
const LOOKED_AT: usize = 10;

/// A system that is ready.
#[derive(Debug, Serialize)]
pub(crate) struct Prepared {
    /// Who is asked from here on.
    endpoints: Vec<String>,
    keys: u64,
}

/// What is shared by the tasks, all of which run on one thread.
pub(crate) fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Connections to these endpoints, in turn.
async fn connect<S: System>(endpoints: &[String], count: usize) -> Result<Vec<Arc<S>>> {
    let mut connecting = Vec::new();
    for endpoint in endpoints.iter().cycle().take(count) {
        let endpoint = endpoint.clone();
        connecting.push(tokio::spawn(async move { S::connect(&endpoint).await }));
    }
    let mut connections = Vec::new();
    for connection in connecting {
        connections.push(Arc::new(connection.await??));
    }
    if connections.is_empty() {
        return Err("nobody leads".into());
    }
    Ok(connections)
}

/// Attempts something until it succeeds, while a system starts.
pub(crate) async fn insist<T>(attempt: impl AsyncFn() -> Result<T>) -> Result<T> {
    let begun = Instant::now();
    loop {
        let why = match tokio::time::timeout(PATIENCE, attempt()).await {
            Ok(Ok(done)) => return Ok(done),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "no answer".to_owned(),
        };
        if begun.elapsed() > START_LIMIT {
            return Err(format!("not ready after {} s: {why}", START_LIMIT.as_secs()).into());
        }
        sleep(RETRY_AFTER).await;
    }
}

/// Waits until a server answers a read of a key that was written.
pub(crate) async fn await_read<S: System>(endpoints: &[String], to: Target) -> Result<()> {
    insist(async || {
        let chosen = to.find::<S>(endpoints).await?;
        match connect::<S>(&chosen, 1).await?[0].get(0).await? {
            Some(found) if is_value_of(0, &found) => Ok(()),
            _ => Err("the first key is missing".into()),
        }
    })
    .await
}

/// Waits until the system works, and gives so many keys a value.
pub(crate) async fn prepare<S: System>(
    endpoints: &[String],
    to: Target,
    Data { keys, value_bytes }: Data,
) -> Result<Prepared> {
    let chosen = insist(async || {
        let chosen = to.find::<S>(endpoints).await?;
        connect::<S>(&chosen, 1).await?[0].found().await?;
        Ok(chosen)
    })
    .await?;
    let connections = connect::<S>(&chosen, WIDTH.0).await?;
    let all: Vec<u64> = (0..keys).collect();
    for_each(&connections, &all, move |system, key| async move {
        let mut value = vec![0; value_bytes];
        write_value(&mut value, key, 0);
        system.create(key, &value).await
    })
    .await?;
    Ok(Prepared { endpoints: chosen, keys })
}

/// Asks for each of these keys, many at a time; the first failure ends it.
async fn for_each<S: System, F: Future<Output = Result<()>> + Send + 'static>(
    connections: &[Arc<S>],
    keys: &[u64],
    ask: impl Fn(Arc<S>, u64) -> F + Clone + Send + 'static,
) -> Result<()> {
    let workers = WIDTH.0 * WIDTH.1;
    let mut running = JoinSet::new();
    for (worker, connection) in (0..workers).zip(connections.iter().cycle()) {
        let keys: Vec<u64> = keys.iter().copied().skip(worker).step_by(workers).collect();
        let (connection, ask) = (Arc::clone(connection), ask.clone());
        running.spawn(async move {
            for key in keys {
                ask(Arc::clone(&connection), key).await?;
            }
            Ok::<_, load::Error>(())
        });
    }
    while let Some(ended) = running.join_next().await {
        ended??;
    }
    Ok(())
}

/// Measures.
pub(crate) async fn run<S: System>(
    endpoints: &[String],
    to: Target,
    load: &Load,
) -> Result<Report> {
    let chosen = to.find::<S>(endpoints).await?;
    let connections = connect::<S>(&chosen, load.clients).await?;
    let tally = Tally::begin(load.warm_up(), load.duration())?;
    let pace = Pace::until(tally.until(), load.rate);
    let tally = Arc::new(Mutex::new(tally));
    let mut running = JoinSet::new();
    // Consecutive runs against one cluster must not write the same sequence of keys and values.
    let mut seeds = SplitMix(std::process::id().into());
    for connection in &connections {
        for _ in 0..load.pipeline {
            running.spawn(worker(
                Arc::clone(connection),
                *load,
                pace.clone(),
                SplitMix(seeds.next()),
                Arc::clone(&tally),
            ));
        }
    }
    while let Some(ended) = running.join_next().await {
        ended?;
    }
    let report = lock(&tally).report();
    Ok(report)
}

/// One request at a time, until there are no more.
async fn worker<S: System>(
    system: Arc<S>,
    load: Load,
    pace: Pace,
    mut random: SplitMix,
    tally: Arc<Mutex<Tally>>,
) {
    let mut value = vec![0; load.data.value_bytes];
    while let Some(due) = pace.next().await {
        let key = random.next() % load.data.keys;
        let answer = if load.operation.writes(&mut random) {
            write_value(&mut value, key, random.0);
            system.put(key, &value).await
        } else {
            match system.get(key).await {
                Ok(Some(found)) if is_sized_value_of(key, &found, value.len()) => Ok(()),
                Ok(Some(_)) => Err("a value that was never written to the key".into()),
                Ok(None) => Err("the key is missing".into()),
                Err(error) => Err(error),
            }
        };
        let mut tally = lock(&tally);
        match answer {
            Ok(()) => tally.answered(due, Instant::now()),
            Err(error) => tally.failed(|| error.to_string()),
        }
    }
}

/// Writes some keys and reads them back, and looks at a tenth of all.
pub(crate) async fn check<S: System>(endpoints: &[String], to: Target) -> Result<Checked> {
    let chosen = to.find::<S>(endpoints).await?;
    let connections = connect::<S>(&chosen, WIDTH.0).await?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?;
    let stamp = u64::try_from(now.as_nanos())?;
    let rewritten: Vec<u64> = (0..KEYS).step_by(REWRITTEN).collect();
    for_each(&connections, &rewritten, move |system, key| async move {
        system.put(key, &value(key, stamp)).await
    })
    .await?;

    let checked = Arc::new(Mutex::new(Checked::default()));
    let counted = Arc::clone(&checked);
    let looked_at: Vec<u64> = (0..KEYS).step_by(LOOKED_AT).collect();
    for_each(&connections, &looked_at, move |system, key| {
        let checked = Arc::clone(&counted);
        async move {
            let found = system.get(key).await?;
            let is_right = |found: &[u8]| match key % REWRITTEN as u64 {
                0 => found == value(key, stamp),
                _ => is_value_of(key, found),
            };
            let mut checked = lock(&checked);
            checked.read += 1;
            match found {
                None => checked.missing += 1,
                Some(found) if !is_right(&found) => checked.wrong += 1,
                Some(_) => {}
            }
            Ok(())
        }
    })
    .await?;
    let checked = lock(&checked).clone();
    Ok(checked)
}
