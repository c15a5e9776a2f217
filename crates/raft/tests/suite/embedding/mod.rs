//! The crate as another program uses it: the examples work, and common mistakes lose no data.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test helpers fail at once")]

#[path = "../../../examples/counter.rs"]
mod counter;
#[allow(dead_code, reason = "the test calls `serve` instead of `main`")]
#[path = "../../../examples/ledger.rs"]
mod ledger;
mod ledger_processes;
mod mistakes;
mod single;
mod snapshots;

#[test]
fn a_counter_survives_the_death_of_its_leader() {
    counter::main().expect("the example works");
}
