//! Measures how much one reader slows down 16 threads that append durably to the same log.
//!
//! Short slices with and without a reader alternate. Each ratio is the median over all rounds of
//! the throughput with a reader divided by the throughput without one in the same round.

use std::hint::{black_box, spin_loop};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use benches::Result;
use benches::log::SyncedLog;
use benches::measure::{Side, Slice, Turns, take_turns};
use benches::place::Place;
use bytes::Bytes;
use clap::Parser;

const WRITERS: usize = 16;
const PAYLOAD_BYTES: usize = 100;
const SLICE: Duration = Duration::from_millis(100);

/// Measures how much one reader slows down 16 writers of a log.
#[derive(Debug, Parser)]
struct Arguments {
    /// How many slices of 100 ms each kind of reader gets.
    #[arg(long, default_value_t = 61, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,

    /// The directory in which to measure, on a real file system [default: beside this program]
    #[arg(long)]
    dir: Option<PathBuf>,
}

/// What the additional thread does.
#[derive(Clone, Copy, Debug)]
enum Load {
    Nothing,
    Rescan,
    PollTail,
    WaitAtTail,
    /// Uses a core but not the log, which shows the cost of any busy thread on this machine.
    Spin,
}

const LOADS: [(Load, &str); 5] = [
    (Load::Nothing, "no reader"),
    (Load::Rescan, "rescans from the start"),
    (Load::PollTail, "polls the tail"),
    (Load::WaitAtTail, "waits at the tail"),
    (Load::Spin, "busy loop without the log"),
];

struct Writers<'l> {
    log: &'l SyncedLog,
    load: Load,
    /// The entries that were read, and the time that took, over all slices.
    read: (u64, Duration),
}

impl Writers<'_> {
    /// Runs the load until `is_over` is set, and returns the number of entries that it read.
    fn read(&self, is_over: &AtomicBool) -> Result<u64> {
        let reader = match self.load {
            Load::Nothing => return Ok(0),
            Load::Spin => {
                while !is_over.load(Ordering::Relaxed) {
                    spin_loop();
                }
                return Ok(0);
            }
            _ => self.log.reader().ok_or("the committer has stopped")?,
        };
        let mut entries = reader.entries_from(reader.last_index() + 1);
        let mut count = 0;
        while !is_over.load(Ordering::Relaxed) {
            let entry = match self.load {
                Load::WaitAtTail => entries.wait_next_timeout(Duration::from_millis(10))?,
                _ => entries.next().transpose()?,
            };
            match (black_box(entry), self.load) {
                (Some(_), _) => count += 1,
                (None, Load::Rescan) => entries = reader.entries(),
                (None, _) => {}
            }
        }
        Ok(count)
    }
}

impl Side for Writers<'_> {
    fn work(&mut self, length: Duration) -> Result<Slice> {
        let is_over = AtomicBool::new(false);
        let (slice, count) = thread::scope(|scope| {
            let reader = scope.spawn(|| self.read(&is_over));
            let slice = self.log.append_for(length);
            is_over.store(true, Ordering::Relaxed);
            (slice, reader.join())
        });
        let (slice, count) = (slice?, count.map_err(|_| "the reader panicked")??);
        self.read = (self.read.0 + count, self.read.1 + slice.elapsed);
        Ok(slice)
    }

    fn settle(&mut self) -> Result<()> {
        self.log.wait_for_segments()
    }
}

fn main() -> Result<()> {
    let Arguments { rounds, dir } = Arguments::parse();
    let place = Place::make(dir.as_deref())?;
    let payload = Bytes::from(vec![b'x'; PAYLOAD_BYTES]);
    let log = SyncedLog::start(&place.path().join("log"), WRITERS, payload)?;
    log.wait_for_segments()?;
    let mut sides = LOADS.map(|(load, _)| Writers { log: &log, load, read: Default::default() });
    let mut turns = sides.each_mut().map(|side| side as &mut dyn Side);
    let samples = take_turns(&mut turns, Turns { rounds, slice: SLICE })?;
    let alone = samples.first().ok_or("nothing was measured")?;
    println!("{:<28}{:>12}{:>8}{:>8}{:>12}", "reader", "appends/s", "ratio", "p99 us", "reads/s");
    for (((_, name), side), samples) in LOADS.iter().zip(&sides).zip(&samples) {
        let (rate, ratio, p99) = (samples.rate(), samples.ratio_to(alone), samples.p99_us());
        let reads = side.read.0 as f64 / side.read.1.as_secs_f64();
        println!("{name:<28}{rate:>12.0}{ratio:>8.2}{p99:>8.0}{reads:>12.0}");
    }
    Ok(())
}
