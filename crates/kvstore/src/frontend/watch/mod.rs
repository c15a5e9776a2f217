//! The watch hub of a worker.
//!
//! A watcher is a position in the history, and reads one page at a time. The hub holds the watchers
//! whose next page would be empty, indexed by their keys, so that a write costs nothing for the
//! watchers of other keys. Watches that stay open in the server have their own hub, in [`stream`].

pub(super) mod hub;
mod index;
pub mod stream;
pub(super) mod subscription;
pub(super) mod watcher;
mod watchers;
