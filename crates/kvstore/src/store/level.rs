//! The feature level: which commands the log may hold.

use serde::{Deserialize, Serialize};
use std::fmt;

/// A set of commands, with all sets before it. A cluster's level stands in its log and only rises.
/// The leader raises it when every member runs a program that can apply the new commands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FeatureLevel(pub u16);

impl FeatureLevel {
    /// Sets and deletes: the commands of the first release.
    pub const BASE: FeatureLevel = FeatureLevel(0);
    /// History, compaction and transactions.
    pub const HISTORY: FeatureLevel = FeatureLevel(1);
    /// Leases.
    pub const LEASES: FeatureLevel = FeatureLevel(2);
    /// Lease checkpoints, and what etcd's API needs.
    pub const ETCD: FeatureLevel = FeatureLevel(3);
    /// Long keys, large transactions and stores, alarms, and updates of a member's address.
    pub const LARGE: FeatureLevel = FeatureLevel(4);
    /// Compactions of etcd's API that also drop the values which their own revision has replaced,
    /// and quotas of prefixes.
    pub const PURGE: FeatureLevel = FeatureLevel(5);
    /// Fenced revokes and compactions, and tokens that a logout ends.
    pub const FENCES: FeatureLevel = FeatureLevel(6);
    /// The highest level that this program can apply.
    pub const SUPPORTED: FeatureLevel = FeatureLevel::FENCES;
}

impl fmt::Display for FeatureLevel {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}
