//! Marks the arguments that a shell can complete. `completion` supplies the candidates.

use clap::builder::ArgExt;

/// What an argument names.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Completes {
    Keys,
    Servers,
    Topics,
}

impl ArgExt for Completes {}
