//! What a held view costs the next write, in a store whose history has its default size.

use std::error::Error;
use std::hint::black_box;
use std::time::Instant;

use bytes::Bytes;
use kvstore::config::HistoryConfig;
use kvstore::store::command::Command;
use kvstore::store::{Action, Condition, FeatureLevel, Operation, Store, StoreLimits};

const KEYS: u64 = 100_000;
const VALUE: [u8; 100] = [b'x'; 100];
const WRITES: u64 = 51_200;

/// A set of one of the keys, in an order without a pattern.
fn command(number: u64) -> Bytes {
    let key = format!("bench/{:010}", (number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 20) % KEYS);
    let operation =
        Operation::Set { key: key.as_bytes(), value: &VALUE, condition: Condition::None };
    Command { session: None, operation }.to_bytes()
}

/// The nanoseconds per write if a new view is held during every `writes_per_view` writes.
fn measure(store: &mut Store, writes_per_view: Option<u64>) -> Result<f64, Box<dyn Error>> {
    let commands: Vec<Bytes> = (store.applied()..).take(WRITES as usize).map(command).collect();
    let begun = Instant::now();
    for batch in commands.chunks(writes_per_view.unwrap_or(WRITES) as usize) {
        let view = writes_per_view.map(|_| store.view());
        for command in batch {
            store.execute(store.applied() + 1, command)??;
        }
        drop(black_box(view));
    }
    Ok(begun.elapsed().as_secs_f64() * 1e9 / WRITES as f64)
}

fn main() -> Result<(), Box<dyn Error>> {
    let mut store = Store::new(StoreLimits::default());
    store.execute(1, &Action::RaiseLevel(FeatureLevel::SUPPORTED).to_bytes(None))??;
    while store.history_size().is_some_and(|it| it.bytes < HistoryConfig::default().bytes_max) {
        store.execute(store.applied() + 1, &command(store.applied()))??;
    }
    let changes = store.history_size().map_or(0, |it| it.changes);
    println!("{} keys, {changes} changes in the history", store.size().keys);
    let baseline = measure(&mut store, None)?;
    println!("no view held: {baseline:.0} ns per write");
    for writes in [1, 64] {
        let held = measure(&mut store, Some(writes))?;
        let ratio = held / baseline;
        println!("one view held per {writes} writes: {held:.0} ns per write, {ratio:.1} times");
    }
    Ok(())
}
