//! What a server reports about its storage quota and about alarms.

use std::time::Duration;

use tokio::time::Instant;

use super::Warnings;
use crate::config::format_size;
use crate::leader::maintenance::Maintenance;
use crate::leader::quota::Quota;
use crate::server::local::LocalMember;

/// A store stays at its quota for a long time, so each kind of event is logged at most this often.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// A write is refused before its prefix is quite full.
const NEARLY_FULL_PERCENT: u64 = 90;

/// When each kind of event was last logged.
#[derive(Debug, Default)]
pub(super) struct QuotaEvents {
    compacted_at: Option<Instant>,
    reached_at: Option<Instant>,
    prefixes_at: Option<Instant>,
}

/// The warning of a leader that refuses writes because of its quota.
pub(super) fn quota_problem(local: &LocalMember, quota: Option<Quota>) -> Option<String> {
    local.as_leader()?;
    let store = local.store()?;
    let Quota(quota) = quota.filter(|quota| quota.is_reached(store))?;
    Some(format!(
        "the storage quota of {} is reached, and writes that add data are refused; delete \
         keys, or raise `[limits] quota`",
        format_size(quota)
    ))
}

/// The warning of a leader about prefixes that are nearly full. Any user may see it, so it names no
/// prefix.
pub(super) fn prefix_quota_problem(local: &LocalMember) -> Option<String> {
    let full = local.store()?.quotas().iter().filter(|it| it.percent_used() >= NEARLY_FULL_PERCENT);
    let count = Some(full.count()).filter(|count| *count > 0 && local.as_leader().is_some())?;
    Some(format!(
        "prefixes that use at least {NEARLY_FULL_PERCENT}% of their quota: {count}; run `kvctl \
         quota list`"
    ))
}

/// The warning of a leader that refuses writes because of an alarm.
pub(in crate::server) fn alarm_problem(local: &LocalMember) -> Option<String> {
    local.as_leader()?;
    let alarm = local.store()?.alarms().most_severe()?;
    Some(format!(
        "the {alarm} is active, so writes are refused; clear it with `etcdctl alarm disarm`"
    ))
}

impl Warnings {
    /// Logs that the quota or a full disk has caused a compaction, that the quota is reached, and
    /// that a prefix is full.
    pub(crate) fn warn_of_quota(&mut self, local: &LocalMember, maintenance: &mut Maintenance) {
        if self.quota.prefixes_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL)
            && let Some(text) = prefix_quota_problem(local)
        {
            self.quota.prefixes_at = Some(Instant::now());
            // Warning `prefix-quota`: A prefix uses at least 90 % of its quota.
            self.events.warn("prefix-quota", text);
        }
        if let Some(revision) = maintenance.take_disk_compaction() {
            let text = format!(
                "the disk is full; compacting the history at revision {revision}, so that writes \
                 can continue. To keep the history, free space or enlarge the disk"
            );
            // Warning `disk-compaction`: A full disk caused a compaction of the history.
            self.events.warn("disk-compaction", text);
        }
        let Some(quota) = maintenance.quota() else { return };
        if let Some(revision) = maintenance.take_quota_compaction()
            && is_due(&mut self.quota.compacted_at)
        {
            let text = format!(
                "keys and history have reached the storage quota of {}; compacting the history at \
                 revision {revision}. To keep more history, raise `[limits] quota`",
                format_size(quota.0)
            );
            // Warning `quota-compaction`: The storage quota caused a compaction of the history.
            self.events.warn("quota-compaction", text);
        }
        if local.store().is_some_and(|store| quota.is_reached(store))
            && is_due(&mut self.quota.reached_at)
            && let Some(text) = quota_problem(local, Some(quota))
        {
            // Warning `quota-reached`: The storage quota is reached, and writes that add data are
            // refused.
            self.events.warn("quota-reached", text);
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
