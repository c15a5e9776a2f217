//! The alarms that clients or the leader have raised. The store only records them. The leader
//! refuses writes because of them, before it proposes those writes.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// The maximum number of active alarms.
pub const ALARMS_MAX: usize = 1024;

/// What an alarm reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AlarmKind {
    /// Puts and lease grants are refused.
    NoSpace,
    /// All changes of keys and leases by clients are refused.
    Corrupt,
}

/// One alarm. It applies to the whole cluster, whichever member it names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Alarm {
    /// What it reports.
    pub kind: AlarmKind,
    /// The number of a member, as the client gave it.
    pub member: u64,
}

/// The active alarms.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Alarms(Arc<BTreeSet<Alarm>>);

impl AlarmKind {
    /// Its name in etcd's API.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            AlarmKind::NoSpace => "NOSPACE",
            AlarmKind::Corrupt => "CORRUPT",
        }
    }
}

impl fmt::Display for Alarm {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "alarm {} of member {:x}", self.kind.name(), self.member)
    }
}

impl Alarms {
    /// The alarms in ascending order, which puts the most severe one last.
    pub fn iter(&self) -> impl Iterator<Item = Alarm> {
        self.0.iter().copied()
    }

    /// The alarm that refuses the most writes.
    #[inline]
    #[must_use]
    pub fn most_severe(&self) -> Option<Alarm> {
        if self.0.is_empty() { None } else { self.0.last().copied() }
    }

    /// Adds an alarm, unless [`ALARMS_MAX`] are active.
    pub fn raise(&mut self, alarm: Alarm) {
        if self.0.len() < ALARMS_MAX {
            Arc::make_mut(&mut self.0).insert(alarm);
        }
    }

    /// Removes an alarm.
    pub fn clear(&mut self, alarm: Alarm) {
        Arc::make_mut(&mut self.0).remove(&alarm);
    }
}

#[cfg(feature = "service")]
impl Alarms {
    /// No alarm adds nothing, so that the digests of earlier snapshots stay valid.
    pub(super) fn digest(&self, digest: &mut super::digest::Digest) {
        self.iter().for_each(|alarm| digest.encoded(&alarm));
    }

    /// An upper bound of the size of their snapshot records.
    pub(super) fn records_bytes_max(&self) -> u64 {
        // The record's length and kind, the kind of the alarm, and the member.
        self.0.len() as u64 * (4 + 1 + 1 + 10)
    }
}
