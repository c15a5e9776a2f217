//! Replacing etcd: its snapshot files, its command line, membership through its API, and imports.

mod command_line;
mod import;
mod listeners;
mod members;
mod snapshot;
