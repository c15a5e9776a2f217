//! Converts etcd's data, and takes over its clusters. **This crate is a part of kvctl, and not an
//! API for other programs.** It can change in any release.
//!
//! A conversion has the result that etcd itself would have, or fails. It never changes etcd's
//! database or log.
//!
//! # Reading order
//!
//! 1. [`database`] converts the buckets of etcd's database, for a restore or a takeover.
//! 2. [`names`] derives kvctl's IDs from the names of etcd's members.
//! 3. [`takeover`] continues a cluster from the directories of its members.
//!
//! # Out of scope
//!
//! The file formats are in `etcdfile`, the rules of the agreement in [`raft::takeover`], and the
//! replay of etcd's requests in `kvhttp`. The `kvctl` program translates etcd's flags, and prints.

pub mod database;
pub mod names;
pub mod takeover;
