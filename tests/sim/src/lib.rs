//! The simulator: a cluster of production servers (driver, replica, node, log with its recovery,
//! snapshots, store with its sessions) on one thread, with simulated disks, clocks and a simulated
//! network that carries encoded frames. Everything that happens follows from one seed.
//!
//! Read `happening` and `world` first, which run one event at a time. `server` is one server,
//! `network` carries frames between servers, `handshakes` connects them, and `wire` encodes their
//! messages. `client` and `history` are the clients and their results, `requests` passes their
//! requests to the service that `host` runs, and `operator` changes the cluster. `faults` (with
//! `damage`, `foreign_peers` and `leader_isolation`) injects faults, `plan` decides how often, and
//! `budget` limits them to what a cluster must tolerate. `checks` holds the invariants that are
//! checked after every event. A `run` ends with phases without faults (`convergence`), in which all
//! servers must converge.
//!
//! `maintenance` has upgrades and what leaders propose by themselves, `workload` the transactions
//! and the reads of the past, `watchers` the clients that follow changes, `holders` those with
//! leases and locks, `forwarders` those whose server forwards their writes, `nested` the commands
//! and reads behind etcd's API, and `users` the users, their roles and their requests.
//! `reservations` changes the membership as etcd's API does, and `restored` starts a cluster from a
//! snapshot. `slow_links` has a cluster of its own, on links with a bandwidth, and so have
//! `slow_disks`, and `majority_rollback`, which loses acknowledged writes.
//!
//! What happens in a run is data: `schedule` has its faults, requests and mishaps, `script` writes
//! them down and reads them again, and `minimise` leaves out of a script what a failure does not
//! need. A run that is watched is seen by an `observer`, who draws a `diagram`.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a panic is how a test fails"
)]

mod agenda;
mod alarms;
mod budget;
pub mod check;
mod checks;
mod client;
mod client_urls;
mod clock;
mod commits;
mod convergence;
#[cfg(test)]
mod corpus;
mod damage;
mod diagram;
mod evicted_session;
mod exit;
mod faults;
mod foreign_peers;
mod forwarders;
mod full_disk;
mod handshakes;
mod happening;
mod history;
mod holders;
mod host;
mod isolation;
mod leader_isolation;
mod liveness_deadline;
mod log_checks;
mod maintenance;
mod majority_rollback;
mod membership;
pub mod minimise;
mod mismatch;
mod names;
mod nested;
mod network;
mod observer;
mod one_way;
mod only_voter;
mod operator;
mod plan;
mod quota;
mod reclaim;
mod recording_store;
pub mod repeat;
pub mod report;
mod requests;
mod reservations;
mod restored;
mod rng;
mod rollbacks;
mod run;
mod schedule;
pub mod script;
mod server;
mod slow_disks;
mod slow_links;
mod stored_values;
mod tenant;
mod trace;
mod uploads;
mod users;
mod watchers;
mod wire;
mod workload;
mod world;

pub use plan::{Allowed, FaultKind};
pub use run::{
    Failure, RunResult, Watch, draw, run, run_script, run_with, tell_panics_with_their_runs,
};
