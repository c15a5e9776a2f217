//! The watch hub of a worker.
//!
//! A watch is a position in the history, and reads one page at a time. The hub indexes the watches
//! by their keys, so that a write costs nothing for the watches of other keys. It has two kinds of
//! clients, which wait in one index and take their turns from one queue: a [`stream`] stays open
//! and has many watches, and a long poll has one watch and ends after one page.
//!
//! | file | contents |
//! |---|---|
//! | `hub.rs` | the task that runs the rounds |
//! | `registry.rs` | the streams, and which clients have work |
//! | `watch_index.rs`, `index.rs` | the watches, by their keys |
//! | `poll.rs`, `watcher.rs` | the turn of a long poll, and long polls for tasks |
//! | `stream.rs`, `message.rs` | a stream as its front end sees it, with commands and notices |
//! | `stream_state.rs`, `stream_watch.rs` | the turn of a stream, and of one of its watches |
//! | `access.rs` | whether the caller of a stream may still read its watches |
//! | `page.rs` | encoded events that the watches of streams share |

mod access;
pub(super) mod hub;
mod index;
mod message;
mod page;
pub(super) mod poll;
pub(super) mod registry;
pub mod stream;
mod stream_state;
mod stream_watch;
mod watch_index;
pub(super) mod watcher;
