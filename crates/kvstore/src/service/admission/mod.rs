//! Admission control: keeps the log short, and decides fairly whose write enters it next.
//!
//! A write waits at the server that has received it, before it gets a session or is forwarded. A
//! write that is refused here was therefore never attempted. `window` says how much may be in
//! flight, `backlog` whether the value files keep up, and `fair_queue` whose turn it is.
//!
//! Only changes of keys and leases wait here. Reads, keep-alives, compactions and administration do
//! not, and neither do the leader's own commands.
//!
//! The queue is not on the leader, because a forwarded write that waited there would block a shared
//! session and cause retries. The cost is that fairness holds only per member: a client that floods
//! three members gets three windows.

mod admit;
mod backlog;
mod fair_queue;
pub(super) mod state;
#[cfg(test)]
mod tests;
mod window;
