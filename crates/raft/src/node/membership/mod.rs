//! Who belongs to the cluster, and how that changes (dissertation 4).
//!
//! - `configuration`: voters, outgoing voters and learners, as the log carries them.
//! - `history`: which configuration is in force at an index.
//! - `change`: what a change makes of a configuration. Every change uses joint consensus (4.3).
//! - `reconfiguration`: how a leader carries a change out, promotes learners, and leaves.
//! - `relocation`: how a server comes back whose address has changed.
//! - `reservation`: places for servers that have not started yet.
//! - `starts`: which start of a member counts, if it cannot be dialed.

mod change;
mod configuration;
mod history;
mod reconfiguration;
mod relocation;
mod reservation;
mod starts;
mod urls;

pub use change::{Change, ChangeError};
pub use configuration::{
    Configuration, ConfigurationError, ConfigurationParts, Learner, LearnerPlan, Voter,
};
pub use reservation::{Reservation, ReservationChange, ReservedRole};
pub use starts::{RecordedStart, Start};

pub(in crate::node) use history::Membership;
pub(in crate::node) use reconfiguration::Reconfiguration;
pub use urls::AddressUrls;
