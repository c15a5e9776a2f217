//! The tasks that wait for a system, fill it with keys, and measure it.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use load::{Data, Load, Operation, Pace, Report, Result, SplitMix, Tally};
use load::{is_sized_value_of, is_value_of, write_value};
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
/// Connections, and requests on each, while all keys are written.
const WIDTH: (usize, usize) = (64, 16);

/// A system that is ready.
#[derive(Debug, Serialize)]
pub(crate) struct Prepared {
    /// Who is asked from here on.
    endpoints: Vec<String>,
    keys: u64,
}

/// What is shared by the tasks, all of which run on one thread.
fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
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
        connect::<S>(&chosen, 1).await?;
        Ok(chosen)
    })
    .await?;
    let connections = connect::<S>(&chosen, WIDTH.0).await?;
    let workers = WIDTH.0 * WIDTH.1;
    let mut running = JoinSet::new();
    for (worker, connection) in (0..workers as u64).zip(connections.iter().cycle()) {
        let system = Arc::clone(connection);
        running.spawn(async move {
            let mut value = vec![0; value_bytes];
            for key in (worker..keys).step_by(workers) {
                write_value(&mut value, key, 0);
                system.put(key, &value).await?;
            }
            Ok::<_, load::Error>(())
        });
    }
    while let Some(ended) = running.join_next().await {
        ended??;
    }
    Ok(Prepared { endpoints: chosen, keys })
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
        let answer = if load.operation == Operation::Put {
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
