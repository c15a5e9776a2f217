//! Tests of the reader of etcd's snapshots. `tests/servers/migration/` has those with files from
//! etcd.

mod builder;
mod conversion;
mod pages;

use proptest::test_runner::{Config, RngSeed};

/// Every run tests the same cases.
fn seeded(cases: u32) -> Config {
    Config { cases, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::default() }
}
