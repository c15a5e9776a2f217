//! The messages of `kvctl top` and `kvctl quota`.

use std::sync::Arc;

use super::{Golden, encoded};
use crate::store::LeaseId;
use crate::store::prefix_quota::{PrefixQuota, QuotaChange, QuotaStatus};
use crate::wire::activity::{
    Activity, ActivityRequest, ClusterActivity, Holder, Load, Period, Row, SlowRequest,
};
use crate::wire::diagnostics::{DiagnosticReport, DiagnosticRequest};
use crate::wire::frame::Message;
use crate::wire::quota::{QuotaReport, QuotaRequest};

fn quota() -> PrefixQuota {
    PrefixQuota { prefix: "a/".into(), bytes_max: Some(300), keys_max: None, only_warns: true }
}

pub(super) fn set_quota() -> QuotaChange {
    QuotaChange::Set(quota())
}

pub(super) fn activity() -> Arc<Activity> {
    let load = Load { requests: 1, failures: 2, bytes: 3, total_us: 4, max_us: 5 };
    let [user, address, operation, prefix, result] =
        ["u", "::1", "put", "a/", "ok"].map(String::from);
    let holder = Holder { user, address, count: 6, leases: LeaseId::new(7).into_iter().collect() };
    let Holder { user, address, .. } = holder.clone();
    let row = Row { user, address, port: 8, operation, prefix, load };
    let Row { user, address, operation, prefix: keys, .. } = row.clone();
    let slow =
        SlowRequest { time_ms: 9, user, address, operation, keys, bytes: 10, took_us: 11, result };
    Arc::new(Activity {
        is_auth_enabled: true,
        queued_writes: 12,
        recent: Period { length_ms: 13, rows: vec![row] },
        long: Period { length_ms: 14, rows: Vec::new() },
        history: vec![load],
        slow: vec![slow],
        watches: Vec::new(),
        leases: vec![holder],
    })
}

pub(super) fn add(golden: &mut Golden) {
    fn add<M: Message + PartialEq + std::fmt::Debug>(golden: &mut Golden, name: &str, message: M) {
        golden.add_frame(name, &encoded(1, &message), &message, |it| M::decode_body(&it.body));
    }
    add(golden, "activity/request", ActivityRequest { timeout_ms: 1000 });
    let members = vec![("s1".to_owned(), Some(activity())), ("s2".to_owned(), None)];
    add(golden, "activity/report", ClusterActivity(members));
    add(golden, "diagnostics/request", DiagnosticRequest { timeout_ms: 1000 });
    let settings = vec![("a".to_owned(), Some("1".to_owned())), ("b".to_owned(), None)];
    let (metrics, events) = ("m 1".to_owned(), vec!["{}".to_owned()]);
    add(golden, "diagnostics/report", DiagnosticReport { settings, metrics, events });
    let remove = QuotaChange::Remove("a/".into());
    for (name, change) in [("list", None), ("set", Some(set_quota())), ("remove", Some(remove))] {
        add(golden, &format!("quota/{name}"), QuotaRequest { timeout_ms: 1000, change });
    }
    let status = QuotaStatus { quota: quota(), bytes: 1, keys: 2, bytes_when_set: 3 };
    add(golden, "quota/report", QuotaReport(vec![status]));
}
