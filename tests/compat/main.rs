//! What was released keeps working: programs in Rust, and data directories.

mod contents;
mod directories;
mod offered;
mod stopped_clusters;

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
