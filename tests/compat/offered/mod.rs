//! A program of a user, as it was written against the first release: it uses all that is offered in
//! Rust. If a change keeps it from compiling or from working, it does the same to programs
//! elsewhere: mend the change, not this program. What is offered later gets lines of its own.
//!
//! Enums are taken apart without `_`, and structs that callers build are built without `..`: a new
//! variant, or a new field, does not compile here. Traits are implemented with their required
//! methods alone.

mod additions;
mod application;
mod client;
mod config;
mod counter;
mod errors;
#[allow(unused_must_use, reason = "the released program discards tickets, which now warns")]
mod log;
mod log_errors;
mod recovery;
mod renamed;
mod reports;

/// Takes each of these enums apart, whose variants have no fields, and counts them.
macro_rules! variants {
    ($($type:ident { $($variant:ident)+ })+) => {
        0 $(+ {
            let all = [$($type::$variant),+];
            all.iter().map(|it| match it { $($type::$variant => 1,)+ }).sum::<usize>()
        })+
    };
}

use variants;

#[test]
fn a_counter_survives_the_death_of_its_leader() {
    counter::main().expect("the example of the first release works");
}
