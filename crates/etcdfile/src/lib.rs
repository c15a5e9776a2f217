//! etcd's file formats. **This crate is a part of kvctl, and not an API for other programs.** It
//! can change in any release.
//!
//! - [`bolt`] reads and writes the bbolt database, which is also etcd's snapshot format.
//! - [`records`] has the protobuf messages in the buckets of that database.
//! - [`wal`] reads the write-ahead log.
//!
//! The parsers trust nothing in a file: any input ends with a result or an error, in bounded time
//! and memory. The crate knows nothing about kvctl's store, and opens no file by its path.

pub mod bolt;
pub mod records;
pub mod wal;
