//! What an operator relies on: probes, metrics, the REST API, logs, and the procedures of the
//! manual.

mod config;
#[allow(dead_code, reason = "this suite uses a part of it")]
#[path = "../etcd_api/harness.rs"]
mod harness;
mod logs;
mod metrics;
mod reclaim;
mod rest;
mod runbook;
mod status;
