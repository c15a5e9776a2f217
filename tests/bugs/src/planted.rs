//! Says which bug is switched on. This file is compiled into the copy of the product in which all
//! bugs are planted, as a module of its lowest crate; the product itself never has it.

use std::env;
use std::sync::atomic::{AtomicU64, Ordering};

/// Holds the name of the bug that is switched on; without it none is.
pub const VARIABLE: &str = "PLANTED_BUG";

const NOT_READ_YET: u64 = 0;
const NONE: u64 = 1;

static SWITCHED_ON: AtomicU64 = AtomicU64::new(NOT_READ_YET);

/// Whether the bug with this number is switched on.
#[must_use]
pub fn is_on(bug: u64) -> bool {
    match SWITCHED_ON.load(Ordering::Relaxed) {
        NOT_READ_YET => read() == bug,
        on => on == bug,
    }
}

#[cold]
fn read() -> u64 {
    let on = env::var(VARIABLE).map_or(NONE, |name| number(&name));
    SWITCHED_ON.store(on, Ordering::Relaxed);
    on
}

/// The number of the bug with this name (FNV-1a).
#[must_use]
pub fn number(name: &str) -> u64 {
    let add = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    name.bytes().fold(0xcbf2_9ce4_8422_2325, add)
}
