//! Replacing etcd: its snapshot files, its command line, membership through its API, and imports.

mod command_line;
#[allow(dead_code, reason = "this suite uses a part of it")]
#[path = "../etcd_api/harness.rs"]
mod harness;
mod import;
mod listeners;
mod members;
mod snapshot;
