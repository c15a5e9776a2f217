//! What each server has last said about itself. The page shows it while that server is down.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use kvstore::wire::texts::is_network_advice;
use serde_json::Value;
use tokio::time::{Instant, timeout};

use super::http::get_json;
use super::layout::ServerLayout;

const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// Each server's own member of `/v1/cluster`, and when it was requested.
#[derive(Default)]
pub(super) struct LastReports(RefCell<BTreeMap<String, (Instant, Value)>>);

impl LastReports {
    pub(super) fn get(&self, id: &str) -> Option<(Instant, Value)> {
        self.0.borrow().get(id).cloned()
    }

    /// The term that a server led according to its last report.
    pub(super) fn led(&self, id: &str) -> Option<u64> {
        let reports = self.0.borrow();
        let report = reports.get(id)?.1.get("report")?;
        report.get("role").filter(|role| *role == "leader").and(report.get("term")?.as_u64())
    }

    /// Returns `None` if the server does not respond.
    pub(super) async fn refresh(&self, server: &ServerLayout) -> Option<()> {
        let requested = Instant::now();
        let cluster = timeout(REPORT_TIMEOUT, get_json(server.http, "/v1/cluster?local"));
        let cluster = cluster.await.ok()??;
        let mut members = cluster.get("members")?.as_array()?.iter();
        let mut own = members.find(|it| it.get("report").is_some_and(Value::is_object))?.clone();
        if let Some(Value::Array(warnings)) = own.pointer_mut("/report/warnings") {
            warnings.retain(|warning| !warning.as_str().is_some_and(is_network_advice));
        }
        let mut reports = self.0.borrow_mut();
        // The response to a later request may have arrived first.
        if reports.get(&server.id).is_none_or(|(time, _)| *time <= requested) {
            reports.insert(server.id.clone(), (requested, own));
        }
        Some(())
    }
}
