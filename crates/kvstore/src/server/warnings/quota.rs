//! What a server reports about its storage quota and about alarms.

use std::time::Duration;

use raft::node::RoleName;
use tokio::time::Instant;

use crate::config::format_size;
use crate::leader::quota::Quota;
use crate::server::state::Server;

/// A store stays at its quota for a long time, so each kind of event is logged at most this often.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// When each kind of event was last logged.
#[derive(Debug, Default)]
pub(super) struct QuotaEvents {
    compacted_at: Option<Instant>,
    reached_at: Option<Instant>,
}

impl Server {
    /// The warning of a leader that refuses writes because of its quota.
    pub(super) fn quota_problem(&self) -> Option<String> {
        self.node().filter(|node| node.role() == RoleName::Leader)?;
        let store = self.store()?;
        let Quota(quota) = self.maintenance.quota().filter(|quota| quota.is_reached(store))?;
        Some(format!(
            "the storage quota of {} is reached, and writes that add data are refused; delete \
             keys, or raise `[limits] quota`",
            format_size(quota)
        ))
    }

    /// The warning of a leader that refuses writes because a client has raised an alarm.
    pub(super) fn alarm_problem(&self) -> Option<String> {
        self.node().filter(|node| node.role() == RoleName::Leader)?;
        let alarm = self.store()?.alarms().most_severe()?;
        Some(format!(
            "a client has raised the {alarm}, so writes are refused; clear it with `etcdctl alarm \
             disarm`"
        ))
    }

    /// Logs that the quota has caused a compaction, or is reached.
    pub(crate) fn warn_of_quota(&mut self) {
        let Some(quota) = self.maintenance.quota() else { return };
        if let Some(revision) = self.maintenance.take_quota_compaction()
            && is_due(&mut self.warnings.quota.compacted_at)
        {
            let text = format!(
                "keys and history have reached the storage quota of {}; compacting the history at \
                 revision {revision}. To keep more history, raise `[limits] quota`",
                format_size(quota.0)
            );
            self.warn("quota-compaction", text);
        }
        if self.store().is_some_and(|store| quota.is_reached(store))
            && is_due(&mut self.warnings.quota.reached_at)
            && let Some(text) = self.quota_problem()
        {
            self.warn("quota-reached", text);
        }
    }
}

fn is_due(logged_at: &mut Option<Instant>) -> bool {
    let is_due = logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL);
    if is_due {
        *logged_at = Some(Instant::now());
    }
    is_due
}
