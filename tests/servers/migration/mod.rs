//! Replacing etcd: its snapshot files, its command line, membership through its API, and imports.

mod clients;
mod command_line;
mod diagnostics;
mod discovery;
mod import;
mod lifecycle;
mod listeners;
mod machine;
mod member_directory;
mod member_update;
mod members;
mod names;
mod peer_network;
mod peer_port;
mod peer_urls;
mod snapshot;
mod standby;
mod starting;
