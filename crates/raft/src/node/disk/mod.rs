//! How the protocol deals with the disk.
//!
//! - `durability`: a message that depends on a write is sent only after that write is synced.
//! - `latency`: a server with a slow disk lets a faster one lead.
//! - `space`: a server without free space accepts no entries, and lets another server lead.
//! - `repair`: corrupt entries are fetched from other members. `corrupt_entries` tracks them, and
//!   `repair_requests` selects the member to ask next.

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
