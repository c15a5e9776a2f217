//! What the disk means for the protocol.
//!
//! - `durability`: a message that depends on a write is sent after the sync.
//! - `latency`: a server with a slow disk lets a faster one lead.
//! - `space`: a server without free space accepts no entries, and lets another lead.
//! - `repair`: entries that are damaged here are fetched from other members. `corrupt_entries`
//!   lists them, `repair_requests` says which member is asked next.

mod corrupt_entries;
mod durability;
mod latency;
mod repair;
mod repair_requests;
mod space;

pub use space::DeleteReserve;

pub(in crate::node) use corrupt_entries::Repair;
pub(in crate::node) use durability::Durability;
pub(in crate::node) use latency::DiskLatency;
pub(in crate::node) use repair::POSITIONS_MAX;
pub(in crate::node) use space::SpaceState;
