//! The demo's `/v1/cluster`. The demo requests each server's report itself, so the page shows both
//! sides of a partition.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout};

use super::upstream::get_json;
use crate::demo::cluster::DemoCluster;
use crate::demo::console::is_network_advice;
use crate::demo::layout::ServerLayout;
use crate::demo::network::State;
use crate::demo::timeline::now_ms;

const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// What each server has last said about itself, and when. It remains after the server has stopped.
#[derive(Default)]
pub(super) struct Reports(RefCell<BTreeMap<String, (Instant, Value)>>);

impl Reports {
    pub(super) async fn gather(&self, demo: &DemoCluster) -> Value {
        let faults = demo.faults();
        let member = async |server: &ServerLayout| {
            let state = match faults.state(&server.id) {
                State::Running if self.refresh(server).await.is_some() => "up",
                State::Running => "unreachable",
                State::Paused => "paused",
                State::Stopped => "stopped",
            };
            self.member(server, state)
        };
        let members = join_all(demo.layout.servers.iter().map(member)).await;
        let timers = demo.states().into_iter().filter_map(|(id, state)| Some((id, state.timer?)));
        json!({
            "cluster": "demo",
            "server": null,
            "time_ms": now_ms(),
            "members": members,
            "events": demo.timeline.events(),
            "demo": {
                "slow": faults.is_slow,
                "partition": Some(&faults.sides).filter(|sides| !sides.is_empty()),
                "stopped_clocks": faults.stopped_clocks,
                "killed": faults.killed,
                "frozen": faults.is_frozen,
                "in_flight": demo.network.held_as_json(),
                "timers": timers.collect::<BTreeMap<_, _>>(),
            },
        })
    }

    /// The term that a server led according to its last report.
    pub(super) fn led(&self, id: &str) -> Option<u64> {
        let reports = self.0.borrow();
        let report = reports.get(id)?.1.get("report")?;
        report.get("role").filter(|role| *role == "leader").and(report.get("term")?.as_u64())
    }

    async fn refresh(&self, server: &ServerLayout) -> Option<()> {
        let cluster = timeout(REPORT_TIMEOUT, get_json(server.http, "/v1/cluster?local"));
        let cluster = cluster.await.ok()??;
        let mut members = cluster.get("members")?.as_array()?.iter();
        let mut own = members.find(|it| it.get("report").is_some_and(Value::is_object))?.clone();
        if let Some(Value::Array(warnings)) = own.pointer_mut("/report/warnings") {
            warnings.retain(|warning| !warning.as_str().is_some_and(is_network_advice));
        }
        self.0.borrow_mut().insert(server.id.clone(), (Instant::now(), own));
        Some(())
    }

    fn member(&self, server: &ServerLayout, state: &str) -> Value {
        let reports = self.0.borrow();
        let last = reports.get(&server.id);
        json!({
            "id": server.id,
            "kind": last.and_then(|(_, own)| own.get("kind")?.as_str()).unwrap_or("voter"),
            "address": server.address.to_string(),
            "http": format!("http://{}", server.http),
            "state": state,
            "age_ms": last.map(|(time, _)| time.elapsed().as_millis()),
            "report": last.and_then(|(_, own)| own.get("report")),
        })
    }
}
