//! An operator holds the feature level. `tests/harness/compat/rollback.rs` also returns to the
//! previous release.

use std::time::Duration;

use kvstore::store::FeatureLevel;
use serde_json::{Value, json};
use verify::cluster::{Cluster, eventually, free_addresses};

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
const LIMIT: Duration = Duration::from_secs(60);

fn wait_for_status(cluster: &Cluster, level: u16, holders: &Value) {
    eventually("the feature level and its holders", LIMIT, || {
        let status = cluster.status()?;
        (status["feature_level"] == level && status["feature_level_held_by"] == *holders)
            .then_some(())
    });
}

fn restart(cluster: &mut Cluster, id: &str, hold: Option<u32>) {
    cluster.server_mut(id).stop();
    cluster.server_mut(id).hold_level(hold);
    cluster.start(id);
    cluster.wait_until_caught_up(id, LIMIT);
}

#[test]
fn one_member_holds_the_level_under_every_leader_until_it_is_released() {
    let mut cluster = Cluster::new(KVCTL, 3);
    cluster.server_mut("s2").hold_level(Some(3));
    cluster.start_all();
    wait_for_status(&cluster, 3, &json!(["s2"]));
    let needs_level_4 = format!("kvctl set {} 1", "k".repeat(5000));
    for leader in ["s1", "s2", "s3"] {
        cluster.transfer_leadership(leader);
        cluster.sh("kvctl set a 1").expect_code(0);
        cluster.sh(&needs_level_4).expect_text(6, "feature level 4");
    }
    let status =
        cluster.sh("kvctl status").expect_output("feature level 3: held back by s2 (hold)");
    status.expect_output("s2 holds the feature level at 3");

    restart(&mut cluster, "s2", None);
    wait_for_status(&cluster, FeatureLevel::SUPPORTED.0, &json!([]));
    cluster.sh(&needs_level_4).expect_code(0);

    // A hold that comes too late excludes neither its server nor the clients of that server.
    restart(&mut cluster, "s2", Some(0));
    cluster.transfer_leadership("s2");
    cluster.sh("kvctl set b 1 --ttl 1h && kvctl status").expect_output("which is already above 0");
}

#[test]
fn the_variable_works_with_etcds_flags_and_must_be_a_level() {
    let (cluster, [peer, client]) = (Cluster::new(KVCTL, 1), free_addresses(2).try_into().unwrap());
    let etcd = format!(
        "kvctl etcd --data-dir etcd --initial-cluster default=http://{peer} \
         --listen-peer-urls http://{peer} --initial-advertise-peer-urls http://{peer} \
         --listen-client-urls http://{client} --advertise-client-urls http://{client}"
    );
    for value in ["yes", "-1", "99"] {
        let variable = format!("KVCTL_HOLD_FEATURE_LEVEL={value}");
        cluster.sh(&format!("{variable} kvctl serve --id s1")).expect_text(2, "a number from 0 to");
    }
    cluster.sh(&format!("KVCTL_HOLD_FEATURE_LEVEL=2 {etcd}")).expect_text(1, "a number from 3 to");
    let server = cluster.background(&format!("env KVCTL_HOLD_FEATURE_LEVEL=3 {etcd}"));
    server.wait_for_text("ready to serve");
    let metrics = verify::http::Gateway { address: client }.get("/metrics").1;
    assert!(metrics.contains("\nkvctl_feature_level_held 1\n"));
    let status = cluster.sh(&format!("rm kv.toml && kvctl -e {peer} status -o json")).json();
    assert_eq!([&status["feature_level"], &status["members"][0]["feature_level_hold"]], [3, 3]);
}
