//! Members compare their states, to find what checksums cannot: a bug, faulty memory, or altered
//! files.
//!
//! The leader names its last log index. Each member keeps a copy of its store as of that entry,
//! digests it on a helper thread, and sends the digest to all others. Nothing is retried: a member
//! that misses a comparison takes part in the next one.

pub(super) mod state;
pub(super) mod task;
mod verdict;
