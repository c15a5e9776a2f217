//! The product names the member that has a slow link. `system/stalls/diagnosis.rs` has slow disks.

use std::time::Duration;

use serde_json::{Value, json};
use verify::cluster::{Cluster, Settings, eventually};

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
const LIMIT: Duration = Duration::from_secs(120);

/// With this election timeout, a link is slow from 300 ms on.
const TIMING: &str = "[raft]\nelection = \"3s..4s\"\n";
const DELAY: Duration = Duration::from_millis(350);

/// The servers that a list of findings blames for a slow link.
fn blamed(findings: &Value) -> Value {
    let links = findings.as_array().into_iter().flatten().filter(|it| it["kind"] == "slow_link");
    links.map(|it| it["server"].clone()).collect()
}

fn wait_until_blamed(cluster: &Cluster, servers: &Value) -> Value {
    eventually(&format!("the slow links of {servers}"), LIMIT, || {
        cluster.status().filter(|status| blamed(&status["slow"]) == *servers)
    })
}

#[test]
fn a_slow_link_is_blamed_on_its_member_and_fails_only_a_strict_check() {
    let settings = Settings { extra: TIMING.to_owned(), ..Settings::default() };
    let cluster = Cluster::behind_proxies(KVCTL, &settings);
    let (leader, slow) = (cluster.leader(), cluster.follower());
    cluster.server(&slow).proxy().delay_peers(DELAY);
    let status = wait_until_blamed(&cluster, &json!([slow]));
    let leading = status["members"].as_array().unwrap().iter().find(|it| it["id"] == leader);
    assert!(leading.unwrap()["latency"]["round_trip_us"][&slow].as_u64() >= Some(300_000));
    let text = format!("{slow} has a slow link to the leader {leader} (round trips take ");
    cluster.kvctl(&["status"]).expect_output(&text);
    let line = cluster.kvctl(&["health", "--wait=50s"]).expect_output(&text).stdout;
    assert!(line.starts_with("healthy: ") && line.lines().count() == 1, "{line}");
    eventually("the strict check to name the link", LIMIT, || {
        let run = cluster.kvctl(&["health", "--strict", "-o", "json"]);
        assert_ne!(run.code, Some(0));
        (run.code == Some(16) && blamed(&run.json()["problems"]) == json!([slow])).then_some(())
    });

    // The responses of both followers now reach the leader late.
    cluster.server(&leader).proxy().delay_peers(DELAY);
    cluster.server(&slow).proxy().delay_peers(Duration::ZERO);
    wait_until_blamed(&cluster, &json!([leader]));
    cluster.server(&leader).proxy().delay_peers(Duration::ZERO);
    wait_until_blamed(&cluster, &json!([]));
    let log = cluster.server(&leader).events();
    let is_about_link =
        |it: &Value| it["follower"] == slow && it["round_trip_ms"].as_u64().is_some();
    log.wait_for("the recovery", LIMIT, |it| is_about_link(it) && it["event"] == "link-in-time");
    let events = log.lines().into_iter().filter_map(|line| serde_json::from_str(&line).ok());
    let names: Value = events.filter(is_about_link).map(|it| it["event"].clone()).collect();
    assert_eq!(names, json!(["link-slow", "link-in-time"]));
}
