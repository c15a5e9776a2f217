//! The alarms that were active after each entry of the log.

use std::collections::BTreeSet;

use kvstore::store::{Alarm, Applied};

/// Every change of the alarms, with the index of its entry.
#[derive(Debug, Default)]
pub struct ModelAlarms(Vec<(u64, BTreeSet<Alarm>)>);

impl ModelAlarms {
    /// The alarms after the entry at `index`.
    #[must_use]
    pub fn at(&self, index: u64) -> BTreeSet<Alarm> {
        let earlier = self.0.iter().rfind(|(changed_at, _)| *changed_at <= index);
        earlier.map(|(_, alarms)| alarms.clone()).unwrap_or_default()
    }

    pub(super) fn raise(&mut self, index: u64, alarm: Alarm) -> Applied {
        self.0.push((index, self.at(index).into_iter().chain([alarm]).collect()));
        Applied::Recorded
    }

    pub(super) fn clear(&mut self, index: u64, alarm: Alarm) -> Applied {
        self.0.push((index, self.at(index).into_iter().filter(|it| *it != alarm).collect()));
        Applied::Recorded
    }
}
