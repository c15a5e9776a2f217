//! The suites that need only real servers and the standard test harness. They share one program,
//! so that they are linked once, and one suite runs while another waits for its servers.

mod addresses;
mod auth_cli;
mod bad_bytes;
mod bad_input;
mod below_a_snapshot;
mod bench;
mod catch_up;
mod cli;
mod client_library;
mod command_line;
mod cut_off;
mod demo;
mod event_output;
mod failover;
mod frozen_server;
mod handle;
mod history;
mod joining;
mod membership;
mod memory;
mod moved;
mod new_cluster;
mod quorum_loss;
mod recovery;
mod repair;
mod session;
mod snapshot_transfer;
mod snapshots;
mod stopping;
mod tables;
mod txn;
mod untrusted_peers;
mod wal_tools;
