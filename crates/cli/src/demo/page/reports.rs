//! The demo's `/v1/cluster`. The demo requests each server's report itself, so the page shows both
//! sides of a partition.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use serde_json::{Value, json};

use crate::demo::cluster::DemoCluster;
use crate::demo::layout::ServerLayout;
use crate::demo::network::State;
use crate::demo::timeline::now_ms;

pub(super) async fn gather(demo: &DemoCluster) -> Value {
    let faults = demo.faults();
    let member = async |server: &ServerLayout| {
        let state = match faults.state(&server.id) {
            State::Running if demo.last_reports.refresh(server).await.is_some() => "up",
            State::Running => "unreachable",
            State::Paused => "paused",
            State::Stopped => "stopped",
        };
        describe(demo, server, state)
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

fn describe(demo: &DemoCluster, server: &ServerLayout, state: &str) -> Value {
    let last = demo.last_reports.get(&server.id);
    let last = last.as_ref();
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
