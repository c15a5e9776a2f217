//! Members compare their states, to find what checksums cannot: a bug, faulty memory, or altered
//! files.
//!
//! The leader names its last log index. Each member keeps a copy of its store as of that entry,
//! digests it on a helper thread, and sends the digest to all others (`rounds.rs`). A member that
//! misses a comparison takes part in the next one.
//!
//! Each member decides from the digests whether its own state may be wrong (`verdict.rs`). If so,
//! it [quarantines](raft::node::Node::set_quarantined) its Raft node, and the service passes on
//! nothing from its store. A note in the data directory (`note.rs`) outlasts a restart.
//!
//! This module has no clock, thread or socket, so the simulator runs the same code as a server.
//!
//! The digest is not maintained incrementally. Writes therefore pay nothing for it, and it also
//! finds a record that was damaged in memory after it was written. A comparison writes nothing to
//! the log, so it works on a full disk.

mod note;
mod rounds;
mod verdict;

pub use rounds::Comparison;
pub use verdict::Tally;
