//! Cluster membership and membership changes (dissertation 4).
//!
//! - `configuration`: the voters, outgoing voters and learners, as recorded in the log.
//! - `history`: which configuration is in effect at an index.
//! - `change`: the configuration that results from a change. Every change uses joint consensus
//!   (dissertation 4.3).
//! - `reconfiguration`: how a leader carries out a change, promotes learners, and steps down after
//!   its own removal.
//! - `relocation`: how a server rejoins after its address has changed.
//! - `reservation`: places for servers that have not started yet.
//! - `urls`: the URLs through which a member's address is reached.

mod change;
mod configuration;
mod history;
mod reconfiguration;
mod relocation;
mod reservation;
mod urls;

pub use change::{Change, ChangeError};
pub use configuration::{
    Configuration, ConfigurationError, ConfigurationParts, Learner, LearnerPlan, RecordedStart,
    Voter,
};
pub use reservation::{Reservation, ReservationChange, ReservedRole};

pub(in crate::node) use history::Membership;
pub(in crate::node) use reconfiguration::Reconfiguration;
pub use urls::AddressUrls;
