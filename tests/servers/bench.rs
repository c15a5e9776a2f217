//! `kvctl bench`: its numbers are those of the cluster.

use serde_json::Value;
use verify::cluster::Cluster;

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");

fn revision(cluster: &Cluster) -> u64 {
    cluster.status().unwrap()["revision"].as_u64().unwrap()
}

fn bench(cluster: &Cluster, arguments: &[&str]) -> Value {
    let run = cluster.kvctl(&[&["bench"], arguments, &["-o", "json"]].concat()).expect_code(0);
    let deletes =
        run.stderr.lines().last().is_some_and(|line| line.contains(" bench clean --keys "));
    assert_eq!(deletes, arguments[0] != "get", "it says how to delete its keys: {}", run.stderr);
    run.json()
}

#[test]
fn as_many_operations_are_reported_as_the_revision_grew() {
    let cluster = Cluster::started(KVCTL, 3);
    let before = revision(&cluster);
    let report = bench(&cluster, &["put", "--clients", "64", "--duration", "5s"]);
    let ops = report["ops"].as_u64().unwrap();
    assert!(ops > 100, "{report}");
    assert_eq!(ops, revision(&cluster) - before);
    let expected = [
        "op",
        "clients",
        "connections",
        "pipeline",
        "value_size",
        "seconds",
        "ops",
        "ops_per_sec",
        "errors",
        "unknown",
        "latency_us",
    ];
    let keys: Vec<&str> = report.as_object().unwrap().keys().map(String::as_str).collect();
    assert_eq!(keys, expected);
    assert_eq!(report["clients"], 64);
    assert_eq!((&report["errors"], &report["unknown"]), (&Value::from(0), &Value::from(0)));
    let latency = &report["latency_us"];
    let percentiles: Vec<u64> =
        ["p50", "p90", "p99", "p999", "max"].iter().map(|p| latency[p].as_u64().unwrap()).collect();
    assert!(percentiles.is_sorted() && percentiles[0] > 0, "{report}");
}

#[test]
fn reads_change_nothing_and_missing_keys_are_no_errors() {
    let cluster = Cluster::started(KVCTL, 3);
    let before = revision(&cluster);
    for to in ["leader", "follower", "any"] {
        let report =
            bench(&cluster, &["get", "--clients", "16", "--duration", "500ms", "--to", to]);
        assert!(report["ops"].as_u64().unwrap() > 0, "{to}: {report}");
        assert_eq!(report["errors"], 0, "{to}: {report}");
    }
    assert_eq!(revision(&cluster), before);
}

#[test]
fn an_open_loop_starts_what_its_rate_asks_for() {
    let cluster = Cluster::started(KVCTL, 3);
    let arguments =
        ["mixed", "--rate", "200", "--duration", "1s", "--clients", "8", "--pipeline", "4"];
    let report = bench(&cluster, &arguments);
    let ended = ["ops", "errors", "unknown"].iter().map(|key| report[key].as_u64().unwrap());
    assert_eq!(ended.sum::<u64>(), 200, "{report}");
}

#[test]
fn a_cleanup_deletes_only_the_keys_of_the_benchmark() {
    let cluster = Cluster::started(KVCTL, 1);
    let others = ["+000000001", "000000000-notes", "0000000001/a", "0000002000", "1"];
    let line = |name: &str| format!("{{\"key\":\"bench/{name}\",\"value\":\"\"}}\n");
    let own = (0..1200).map(|number| line(&format!("{number:010}")));
    let input = String::from_iter(own.chain(others.map(line)));
    cluster.kvctl_with_input(&["import", "-"], input.as_bytes()).expect_code(0);
    cluster.sh("kvctl bench put --keys 2000 --duration 100ms --clients 2 --clean").expect_code(0);
    let left = cluster.sh("kvctl get --prefix bench/ --keys-only").expect_code(0).stdout;
    assert_eq!(Vec::from_iter(left.lines()), others.map(|name| format!("bench/{name}")));
}
