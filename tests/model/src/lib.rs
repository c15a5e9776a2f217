//! What the store must do, as code that is simple enough to check by reading.
//!
//! [`StoreModel`] is the one reference model. The simulator compares every applied command with it,
//! `tests/differential` compares it with a real server and with etcd, and this package compares it
//! with the store alone. [`linearizability`] checks the history that concurrent clients have seen.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a panic is how a test fails"
)]

mod coverage;
mod inline;
mod intercepted_disk;
pub mod linearizability;
mod store;
#[cfg(test)]
mod store_test;

pub use coverage::Coverage;
pub use inline::{InlineStore, InlineView, InlineWatch};
pub use intercepted_disk::{InterceptedDisk, OpenValueFile};
pub use store::*;

/// A difference between the store and the model.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mismatch {
    /// The name of the simulator's invariant that the difference violates.
    pub invariant: &'static str,
    /// The result of the store, and that of the model.
    pub what: String,
}

impl Mismatch {
    fn new(invariant: &'static str, what: String) -> Mismatch {
        Mismatch { invariant, what }
    }
}
