//! `kvctl support-bundle` and `kvctl config show --running`.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use serde_json::{Value, json};
use verify::cluster::{Cluster, Settings, eventually};

use crate::http_cluster::LIMIT;

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");

fn member<'a>(bundle: &'a Value, id: &str) -> &'a Value {
    bundle["members"].as_array().unwrap().iter().find(|it| it["id"] == id).unwrap()
}

#[test]
fn a_bundle_has_no_keys_or_values_and_needs_no_quorum() {
    let extra = "slow_request = \"1ms\"\n[audit]\nfile = \"audit-{id}.log\"\n\
                 read_prefixes = [\"hidden-audit/\"]\n[http]\npublic_quota_metrics = true\n";
    let settings = Settings { extra: extra.to_owned(), ..Settings::default() };
    let mut cluster = Cluster::with(KVCTL, &settings);
    cluster.start_all();
    let (leader, follower) = (cluster.leader(), cluster.follower());
    cluster.sh("kvctl quota set hidden-quota/ --keys 1 --timeout=30s").expect_code(0);
    let value = "hidden-value".repeat(50_000);
    eventually("a logged key", LIMIT, || {
        cluster.kvctl_with_input(&["set", "hidden-quota/key", "-"], value.as_bytes());
        cluster.server(&leader).events().lines().concat().contains("hidden-quota/key").then_some(())
    });
    cluster.server_mut(&follower).kill();

    let command = ["support-bundle", "bundle.json"];
    let run = cluster.kvctl(&command).expect_output("2 of 3 servers");
    assert!(run.stderr.contains(&format!("events of {follower}: connection refused")), "{run:?}");
    let path = cluster.directory().join("bundle.json");
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    let text = fs::read_to_string(&path).unwrap();
    assert!(!text.contains("hidden"), "{text}");
    let bundle: Value = serde_json::from_str(&text).unwrap();
    assert_eq!(bundle["status"]["leader"], leader);
    assert_eq!(member(&bundle, &follower)["error"], "connection refused");
    let leading = member(&bundle, &leader);
    assert_eq!(leading["settings"]["node.slow_request"], "1ms");
    assert!(leading["metrics"].as_array().unwrap().contains(&json!("kvctl_keys 1")));
    for name in ["leader", "slow-request"] {
        assert!(leading["events"].as_array().unwrap().iter().any(|it| it["event"] == name));
    }
    cluster.kvctl(&command).expect_text(2, "add --yes");
    cluster.kvctl(&["support-bundle", "bundle.json", "--yes"]).expect_code(0);

    cluster.server_mut(&leader).kill();
    let bundle = cluster.kvctl(&["support-bundle", "-"]).expect_code(0).json();
    let members = bundle["members"].as_array().unwrap();
    assert_eq!(members.iter().filter(|it| it["settings"].is_object()).count(), 1);
}

#[test]
fn running_settings_ignore_a_changed_file_and_need_root() {
    let cluster = Cluster::started(KVCTL, 1);
    let config = fs::read_to_string(cluster.config()).unwrap();
    fs::write(cluster.config(), config + "[limits]\nquota = \"64MiB\"\n").unwrap();
    cluster.kvctl(&["config", "show"]).expect_output("64MiB");
    let show = ["config", "show", "--running", "--id", "s1", "-o", "jsonl"];
    let shown = cluster.kvctl_at(cluster.server("s1").address(), &show).expect_code(0).json();
    assert_eq!(shown["settings"]["limits.quota"], Value::Null);
    assert_eq!(shown["settings"]["raft.election"], "1500ms..2s");
    cluster.kvctl(&["config", "show", "--running", "--id", "s9"]).expect_text(2, "one of: s1");

    let setup = "kvctl user add root:hidden-password && kvctl user grant-role root root && \
                 kvctl user add none:secret && kvctl auth enable";
    cluster.sh(&format!("export KVCTL_TIMEOUT=30s; {setup}")).expect_code(0);
    for command in ["config show --running", "support-bundle -"] {
        let run = |login: &str| cluster.sh(&format!("kvctl {command} --timeout=30s {login}"));
        run("").expect_text(14, "--user");
        run("--user none:secret").expect_text(15, "root");
        let shown = run("--user root:hidden-password").expect_output("raft.heartbeat").stdout;
        assert!(!shown.contains("hidden"), "{shown}");
    }
}
