//! `bench`: measures what a cluster can do, with as many clients as asked for in one process.

mod pace;
mod report;

use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::try_join_all;
use kvstore::Client;
use kvstore::client::Redirect;
use kvstore::wire::response::ServerRole;
use tokio::task::JoinSet;

use crate::args::{BenchArgs, BenchOperation, BenchTarget};
use crate::context::{CommandContext, ServerAddress};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::requests::check_access;
use pace::Pace;
use report::{Report, Tally};

/// Where the keys of a bench lie.
const KEY_PREFIX: &str = "bench/";
/// The most connections that are opened without being asked for.
const CONNECTIONS_DEFAULT_MAX: u32 = 64;
/// The most requests that a bench keeps in flight: each of them takes memory here and there.
const IN_FLIGHT_MAX: u64 = 1_000_000;
/// The number of keys that a cleanup lists, and then deletes concurrently.
const CLEAN_PAGE_KEYS: u64 = 512;

/// `kvctl bench`. If it is to be given up, it tells what was measured until then.
pub(crate) async fn run(
    context: &CommandContext,
    args: BenchArgs,
    given_up: impl Future<Output = ()>,
) -> Result<(), Failure> {
    let connections = args.connections.unwrap_or(CONNECTIONS_DEFAULT_MAX).min(args.clients);
    check(&args)?;
    let mut given_up = pin!(given_up);
    if args.operation == BenchOperation::Clean {
        return tokio::select! {
            cleaned = clean(context, args.keys) => cleaned,
            () = given_up => Err(Failure::interrupted()),
        };
    }
    let clients = tokio::select! {
        clients = connect(context, args.to, connections) => clients?,
        () = &mut given_up => return Err(Failure::interrupted()),
    };
    let measured = measure(&args, context.timeout(), &clients, given_up).await?;
    let Measured { elapsed, tally, end } = measured;
    if let Some(error) = &tally.first_error {
        context.note(&format!("first error: {error}"));
    }
    if args.operation == BenchOperation::Get && tally.ops() > 0 && tally.found == 0 {
        context.note("none of the keys exist; run `kvctl bench put` first to create them");
    }
    let nothing_worked = tally.ops() == 0 && tally.first_error.is_some();
    context.answer(&Report::new(&args, connections, elapsed, tally))?;
    let ended = match end {
        End::GivenUp => Err(Failure::interrupted()),
        End::Due if nothing_worked => Err(Failure::new(Exit::Unexpected, "all requests failed")),
        End::Due => Ok(()),
    };
    match args.clean {
        true => {
            let cleaned = clean(context, args.keys).await;
            cleaned.map_err(|failure| failure.verbatim(deletion(context, args.keys))).and(ended)
        }
        false if args.operation == BenchOperation::Get => ended,
        false => tell_what_is_left(context, args.keys, ended),
    }
}

/// Deletes the keys one by one, because every prefix or range of them can contain other keys.
async fn clean(context: &CommandContext, keys: u64) -> Result<(), Failure> {
    let client = context.client();
    let (mut after, mut count) = (Some(Bytes::from(KEY_PREFIX)), 0);
    while let Some(last) = after {
        let page = client.list(KEY_PREFIX).keys_only().after(last).limit(CLEAN_PAGE_KEYS).await?;
        let own = page.iter().filter(|entry| number_of(&entry.key).is_some_and(|it| it < keys));
        let deleted =
            try_join_all(own.map(|entry| client.delete(&entry.key).into_future())).await?;
        count += deleted.iter().map(|it| it.keys).sum::<u64>();
        after = page.last_key().filter(|_| page.has_more).cloned();
    }
    context.note(&format!("deleted {count} keys of the benchmark"));
    Ok(())
}

/// Ends with the command that deletes the keys: in a cluster that is in use they are in the way.
fn tell_what_is_left(
    context: &CommandContext,
    keys: u64,
    ended: Result<(), Failure>,
) -> Result<(), Failure> {
    const WHAT: &str = "the benchmark keys were not deleted; to delete them, run:";
    let command = deletion(context, keys);
    ended.map_err(|failure| failure.verbatim(WHAT).verbatim(&command))?;
    context.note(&format!("{WHAT}\n{command}"));
    Ok(())
}

fn deletion(context: &CommandContext, keys: u64) -> String {
    context.invocation().command("bench", &["clean", "--keys", &keys.to_string()], &[])
}

/// The number whose [`key`] this is.
fn number_of(found: &[u8]) -> Option<u64> {
    let number = str::from_utf8(found).ok()?.strip_prefix(KEY_PREFIX)?.parse().ok()?;
    (key(number).as_bytes() == found).then_some(number)
}

/// The key of this number.
fn key(number: u64) -> String {
    format!("{KEY_PREFIX}{number:010}")
}

fn check(args: &BenchArgs) -> Result<(), Failure> {
    if u64::from(args.clients) * u64::from(args.pipeline) > IN_FLIGHT_MAX {
        let what = format!("too many requests in flight (limit {IN_FLIGHT_MAX})");
        return Err(Failure::usage(what).hint("lower --clients or --pipeline"));
    }
    if args.to == BenchTarget::Follower && args.operation != BenchOperation::Get {
        return Err(Failure::usage("followers do not accept writes")
            .hint("use --to follower only with `get`"));
    }
    Ok(())
}

/// One client for each connection, since a client has one connection to each server. What it takes
/// to connect them is no part of any request.
async fn connect(
    context: &CommandContext,
    to: BenchTarget,
    connections: u32,
) -> Result<Vec<Client>, Failure> {
    let (servers, redirect) = match to {
        BenchTarget::Any => (context.servers().to_vec(), context.redirect()),
        BenchTarget::Leader => (find(context, ServerRole::Leader).await?, Redirect::Never),
        BenchTarget::Follower => (find(context, ServerRole::Follower).await?, Redirect::Follow),
    };
    let clients: Vec<Client> = (0..connections)
        .map(|_| context.another_client(&servers, redirect))
        .collect::<Result<_, _>>()?;
    warm_up(&clients).await?;
    Ok(clients)
}

/// Has each of them connect.
///
/// # Errors
/// That of one of them, if no request is answered.
async fn warm_up(clients: &[Client]) -> Result<(), Failure> {
    let mut connecting = JoinSet::new();
    for client in clients {
        let client = client.clone();
        connecting.spawn(async move { client.get(KEY_PREFIX).await });
    }
    let answers = connecting.join_all().await;
    let is_served = answers.iter().any(Result::is_ok);
    match answers.into_iter().find_map(Result::err) {
        Some(error) if !is_served => Err(error.into()),
        _ => Ok(()),
    }
}

/// A server that plays a part.
async fn find(context: &CommandContext, role: ServerRole) -> Result<Vec<ServerAddress>, Failure> {
    let status = context.client().cluster().status().await;
    check_access(&status)?;
    let server = status.find(role).ok_or_else(|| {
        Failure::new(Exit::NoLeader, format!("no reachable server is a {role}"))
            .hint("check the servers: kvctl status")
    })?;
    Ok(vec![server.clone()])
}

/// What came of a measurement.
struct Measured {
    elapsed: Duration,
    tally: Tally,
    end: End,
}

/// Why no more requests were sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    /// The time was over.
    Due,
    /// The user did not want to wait for that.
    GivenUp,
}

/// Sends requests for as long as asked, waits for all answers, and adds up.
async fn measure(
    args: &BenchArgs,
    timeout: Duration,
    clients: &[Client],
    given_up: Pin<&mut impl Future<Output = ()>>,
) -> Result<Measured, Failure> {
    let workers = u64::from(args.clients) * u64::from(args.pipeline);
    let values = RandomValues::new(args.value_size as usize);
    let start = Instant::now();
    let pace = match args.rate {
        None => Pace::closed(args.duration),
        Some(rate) => Pace::open(args.duration, rate, workers as usize),
    };
    let tally = Arc::new(Mutex::new(Tally::new()?));
    let mut running = JoinSet::new();
    for (number, client) in (0..workers).zip(clients.iter().cycle()) {
        let worker = Worker {
            client: client.clone(),
            timeout,
            operation: args.operation,
            keys: args.keys,
            values: values.clone(),
            random: SplitMix(number),
            tally: Arc::clone(&tally),
        };
        running.spawn(worker.run(pace.clone()));
    }
    let mut all = pin!(running.join_all());
    let end = tokio::select! {
        _ = &mut all => End::Due,
        () = given_up => {
            pace.end();
            all.await;
            End::GivenUp
        }
    };
    let elapsed = start.elapsed();
    let tally = Arc::into_inner(tally).map(Mutex::into_inner);
    // Every worker has ended, and with it its share.
    let tally = tally.transpose().ok().flatten();
    tally
        .map(|tally| Measured { elapsed, tally, end })
        .ok_or_else(|| Failure::new(Exit::Unexpected, "a benchmark task stopped unexpectedly"))
}

/// One of the requests that are in flight at the same time.
struct Worker {
    client: Client,
    /// How long a request may take, from when it was due.
    timeout: Duration,
    operation: BenchOperation,
    keys: u64,
    values: RandomValues,
    random: SplitMix,
    /// Shared by all: a thousand histograms would push everything else out of the caches.
    tally: Arc<Mutex<Tally>>,
}

impl Worker {
    async fn run(mut self, pace: Pace) {
        while let Some(due) = pace.next().await {
            // Or it would take ever longer to send what a cluster cannot keep up with.
            match due.elapsed() < self.timeout {
                true => self.request(due).await,
                false => {
                    self.tally().failed("the request timed out before a client was free to send it")
                }
            }
        }
    }

    fn tally(&self) -> MutexGuard<'_, Tally> {
        self.tally.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn request(&mut self, due: Instant) {
        let key = key(self.random.next() % self.keys);
        let writes = match self.operation {
            BenchOperation::Put => true,
            BenchOperation::Get | BenchOperation::Clean => false,
            BenchOperation::Mixed => self.random.next().is_multiple_of(2),
        };
        let result = if writes {
            self.client.set(key, self.values.pick(&mut self.random)).await.map(|_| false)
        } else {
            self.client.get(key).await.map(|found| found.is_some())
        };
        let mut tally = self.tally();
        match result {
            Ok(found) => {
                tally.found += u64::from(found);
                tally.answered(due.elapsed());
            }
            Err(error) if error.nothing_happened() => tally.failed(error),
            Err(error) => tally.in_doubt(error),
        }
    }
}

/// Values that the servers cannot compress, because compression would inflate the throughput. They
/// are slices of one buffer, so a request needs no time or memory to generate its value.
#[derive(Clone)]
struct RandomValues {
    buffer: Bytes,
    value_size: usize,
}

impl RandomValues {
    /// The number of distinct values. The buffer is much larger than a value file's dictionary.
    const OFFSETS: usize = 8 << 20;

    fn new(value_size: usize) -> RandomValues {
        let mut random = SplitMix(u64::MAX);
        let words = (Self::OFFSETS + value_size).div_ceil(8);
        let words: Vec<[u8; 8]> = (0..words).map(|_| random.next().to_le_bytes()).collect();
        RandomValues { buffer: words.into_flattened().into(), value_size }
    }

    fn pick(&self, random: &mut SplitMix) -> Bytes {
        let offset = random.next() as usize % Self::OFFSETS;
        self.buffer.slice(offset..offset + self.value_size)
    }
}

/// Numbers without a pattern, the same in every run: <https://prng.di.unimi.it/splitmix64.c>.
struct SplitMix(u64);

impl SplitMix {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }
}

#[cfg(test)]
mod tests {
    use super::{RandomValues, SplitMix};

    #[test]
    fn values_have_the_requested_size_and_do_not_compress() {
        for (size, count) in [(0, 1), (101, 1000), (4096, 32), (1_572_864, 1)] {
            let (values, mut random) = (RandomValues::new(size), SplitMix(0));
            let all: Vec<u8> = (0..count).flat_map(|_| values.pick(&mut random)).collect();
            assert_eq!(all.len(), size * count);
            let compressed = zstd::bulk::compress(&all, 3).unwrap().len();
            assert!(compressed * 100 >= all.len() * 95, "{count} of {size} bytes: {compressed}");
        }
    }
}
