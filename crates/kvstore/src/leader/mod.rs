//! What only a leader does: it raises the feature level, compacts the history and expires leases.

mod burst_allowance;
mod disk_shortage;
mod lease_checkpoints;
pub mod lease_timers;
pub mod maintenance;
mod oldest_revision;
pub mod quota;
