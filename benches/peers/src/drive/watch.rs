//! Many watchers of one prefix while puts come at a fixed rate. Each watcher has a connection of
//! its own, to the servers in turn. Times count from when a put was due, which its key says.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use hdrhistogram::Histogram;
use load::{Latencies, Result, WatchLoad, WatchReport, cpu_time, value};
use tokio::runtime::Builder;
use tokio::task::{JoinSet, LocalSet, spawn_blocking};
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::system::{System, Target, number};
use crate::work::insist;

/// The time that the writer has to connect before the first put is due.
const LEAD_TIME: Duration = Duration::from_millis(200);

/// A watch of all keys that begin with [`PREFIX`](crate::system::PREFIX).
pub(crate) trait Watch: Sized + 'static {
    /// Connects to one server, and returns when the watch has begun.
    async fn begin(endpoint: &str) -> Result<Self>;

    /// Waits for events, and passes the revision and key of each to `record`.
    async fn receive(&mut self, record: impl FnMut(u64, &[u8]) -> Result<()>) -> Result<()>;
}

/// When each put is due.
#[derive(Clone, Copy)]
struct Schedule {
    start: Instant,
    interval: Duration,
    puts: u32,
    /// Puts and events that are later than this count as missing.
    deadline: Instant,
}

impl Schedule {
    fn due(&self, put: u32) -> Instant {
        self.start + self.interval * put
    }
}

/// Measures one system.
pub(crate) async fn run<S: System, W: Watch>(
    endpoints: &[String],
    load: &WatchLoad,
) -> Result<WatchReport> {
    let leader = Target::Leader.find::<S>(endpoints).await?.pop().ok_or("there is no leader")?;
    let mut watches = Vec::new();
    for endpoint in endpoints.iter().cycle().take(load.watchers as usize) {
        watches.push(insist(async || W::begin(endpoint).await).await?);
    }
    let cpu_before = cpu_time("self")?;
    let start = Instant::now() + LEAD_TIME;
    let interval = Duration::from_secs(1) / WatchLoad::PUTS_PER_SECOND;
    let schedule = Schedule { start, interval, puts: load.puts(), deadline: start + load.limit() };
    // On a thread of its own, or it would wait behind the watchers of this process.
    let writer = spawn_blocking(move || {
        Builder::new_current_thread().enable_all().build()?.block_on(write::<S>(&leader, schedule))
    });
    let events = LocalSet::new().run_until(read_all(watches, schedule)).await?;
    let (puts, puts_per_second) = writer.await??;
    let load_cpu_seconds = (cpu_time("self")? - cpu_before).as_secs_f64();
    Ok(WatchReport { events, puts, puts_per_second, load_cpu_seconds })
}

/// Returns how long the acknowledged puts took, and how many there were in a second.
async fn write<S: System>(leader: &str, schedule: Schedule) -> Result<(Latencies, f64)> {
    let system = Arc::new(S::connect(leader).await?);
    let mut puts = JoinSet::new();
    for put in 0..schedule.puts {
        let (due, key, system) = (schedule.due(put), put.into(), Arc::clone(&system));
        if due > Instant::now() {
            sleep_until(due).await;
        }
        puts.spawn(async move {
            let answer = timeout_at(schedule.deadline, system.put(key, &value(key, 0))).await;
            matches!(answer, Ok(Ok(()))).then(|| due.elapsed())
        });
    }
    let mut latency_us = Histogram::new(3)?;
    for latency in puts.join_all().await.into_iter().flatten() {
        latency_us.record(latency.as_micros() as u64)?;
    }
    let rate = latency_us.len() as f64 / schedule.start.elapsed().as_secs_f64();
    Ok((Latencies::from(&latency_us), rate))
}

async fn read_all(watches: Vec<impl Watch>, schedule: Schedule) -> Result<Latencies> {
    let latency_us = Rc::new(RefCell::new(Histogram::new(3)?));
    let mut readers = JoinSet::new();
    for watch in watches {
        readers.spawn_local(read(watch, schedule, Rc::clone(&latency_us)));
    }
    while let Ok(Some(ended)) = timeout_at(schedule.deadline, readers.join_next()).await {
        ended??;
    }
    Ok(Latencies::from(&*latency_us.borrow()))
}

/// Reads an event for each put. Nothing else is written, so their revisions must be consecutive.
async fn read(
    mut watch: impl Watch,
    schedule: Schedule,
    latency_us: Rc<RefCell<Histogram<u64>>>,
) -> Result<()> {
    let (mut received, mut latest) = (0, None);
    while received < schedule.puts {
        let record = |revision, key: &[u8]| {
            if let Some(before) = latest.replace(revision).filter(|it| it + 1 != revision) {
                return Err(format!("a watcher got revision {revision} after {before}").into());
            }
            received += 1;
            let latency = schedule.due(number(key).try_into()?).elapsed();
            Ok(latency_us.borrow_mut().record(latency.as_micros() as u64)?)
        };
        watch.receive(record).await?;
    }
    Ok(())
}
