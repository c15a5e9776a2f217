//! Brings the archive of a continuous backup up to date.

use rustix::process::Signal;
use serde_json::Value;

use crate::cluster::{Cluster, eventually};
use crate::http::LIMIT;

/// Runs a backup to the directory `archive`, until that has the current revision of the cluster.
/// No file expires, whatever the date is.
pub(super) fn catch_up(cluster: &Cluster, options: &str) {
    run_until_current(cluster, cluster.program(), options);
}

/// Like [`catch_up`], with another program than that of the cluster.
pub(super) fn run_until_current(cluster: &Cluster, program: &str, options: &str) {
    let revision = eventually("a status", LIMIT, || cluster.status())["revision"].as_u64();
    let line = format!("'{program}' backup run archive --interval 50ms --keep 10000d {options}");
    let mut backup = cluster.background(&line);
    // A signal would kill a process that has not begun to handle it.
    eventually("the backup to start", LIMIT, || (!backup.stderr.lines().is_empty()).then_some(()));
    eventually("the archive to reach the current revision", LIMIT, || {
        let listed = cluster.kvctl(&["backup", "list", "archive", "-o", "json"]).stdout;
        let listed: Value = serde_json::from_str(&listed).ok()?;
        (listed["ranges"].as_array()?.last()?["to"]["revision"].as_u64() >= revision).then_some(())
    });
    backup.signal(Signal::TERM);
    assert_eq!(backup.wait(), Some(0));
}
