//! Bugs on purpose: patches under `tests/bugs/patches` that break the product, each of which the
//! tests must notice. They are what tells a simulator that finds nothing from a product in which
//! there is nothing to be found.
//!
//! `patch` reads a patch and what its head says of it, and `tree` keeps the copy of the repository
//! that bugs are planted in. `switches` plants all of them at once, each behind a switch:
//! `functions` finds what it exchanges, and `planted` goes into the copy and says which one is on.
//! `build` has cargo build the copy, `catcher` runs what may notice a bug, `process` counts what
//! that costs, and `report` tells how it ended. `hunt` ties them together. Whether each invariant
//! is needed is shown by `proof`.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a panic is how a test fails"
)]

pub mod build;
pub mod catcher;
mod functions;
pub mod hunt;
pub mod patch;
pub mod planted;
mod process;
mod process_tree;
pub mod proof;
pub mod report;
pub mod switches;
pub mod tree;

use std::fmt;

/// Something without which nothing can be said about a bug: it does not apply, or does not build.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trouble(pub String);

impl Trouble {
    /// Of an operation on something, for a reason.
    fn new(what: impl fmt::Display, why: impl fmt::Display) -> Trouble {
        Trouble(format!("{what}: {why}"))
    }
}

impl fmt::Display for Trouble {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl std::error::Error for Trouble {}
