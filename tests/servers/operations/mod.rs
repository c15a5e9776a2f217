//! What an operator relies on: probes, metrics, the REST API, logs, and the procedures of the
//! manual.

mod clients;
mod config;
mod latency;
mod level_hold;
mod logs;
mod metrics;
mod reclaim;
mod rest;
mod runbook;
mod status;
mod support;
