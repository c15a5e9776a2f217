//! The state that a restore is to produce.

use std::fmt;

use kvstore::Revision;
use kvstore::wire::feed::Moment;

use crate::time::{local, now_ms};

/// Which state is restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The last state of the archive.
    Latest,
    /// The last state with this revision.
    Revision(Revision),
    /// The last state that is known to have been reached by this time, in Unix milliseconds.
    Time(u64),
}

impl Target {
    pub(crate) fn is_in_the_future(self) -> bool {
        matches!(self, Target::Time(time_ms) if time_ms > now_ms())
    }

    pub(crate) fn is_at_or_after(self, moment: Moment) -> bool {
        match self {
            Target::Latest => true,
            Target::Revision(revision) => moment.revision <= revision,
            Target::Time(time_ms) => moment.time_ms <= time_ms,
        }
    }

    /// Whether a log that reaches `last`, and is complete until that time, has the target.
    pub(crate) fn is_covered_by(self, last: Moment, until_ms: u64) -> bool {
        match self {
            Target::Latest => false,
            Target::Revision(revision) => revision <= last.revision,
            Target::Time(time_ms) => time_ms <= until_ms,
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Target::Latest => formatter.write_str("the latest state"),
            Target::Revision(revision) => write!(formatter, "revision {revision}"),
            Target::Time(time_ms) => formatter.write_str(&local(*time_ms)),
        }
    }
}
