//! `kvctl top`, quotas of prefixes, and the audit log.

use std::fs;
use std::time::Duration;

use serde_json::{Value, json};
use verify::cluster::{Cluster, eventually, free_addresses};

use crate::http_cluster::{Gateway, base64, started};

const LIMIT: Duration = Duration::from_secs(60);
const ROOT: &str = "kvctl --user root:root-secret";
const ANA: &str = "kvctl --user ana:ana-secret";

/// A cluster that has reached the feature level of quotas.
fn with_quotas(servers: u16, extra: &str) -> Cluster {
    let cluster = started(servers, extra);
    eventually("the feature level to rise", LIMIT, || {
        (cluster.sh("kvctl quota set probe/ --keys 1").code == Some(0)).then_some(())
    });
    cluster.sh("kvctl quota remove probe/").expect_code(0);
    cluster
}

/// The user `ana` may read and write `app/`.
pub(super) fn enable_auth(cluster: &Cluster) {
    let setup = "kvctl user add root:root-secret && kvctl user grant-role root root && \
                 kvctl role add app && kvctl user add ana:ana-secret && \
                 kvctl role grant-permission app readwrite --prefix app/ && \
                 kvctl user grant-role ana app && kvctl auth enable";
    cluster.sh(setup).expect_code(0);
}

fn quotas(cluster: &Cluster) -> Value {
    cluster.sh("kvctl quota list -o json").expect_code(0).json()["quotas"].clone()
}

fn put(gateway: Gateway, key: &str, bytes: usize) -> (u16, String) {
    let request = json!({ "key": base64(key), "value": base64("v".repeat(bytes)) });
    gateway.send("POST", "/v3/kv/put", "", &request.to_string()).finish()
}

#[test]
fn a_restarted_server_shows_no_keys_before_it_has_applied_that_auth_is_enabled() {
    let mut cluster = with_quotas(3, "");
    enable_auth(&cluster);
    cluster.sh(&format!("{ROOT} set app/a 1")).expect_code(0);
    let leader = cluster.sh(&format!("{ROOT} leader show")).expect_code(0).stdout;
    let id = leader.split_whitespace().next().unwrap().to_owned();
    cluster.kill_all();
    cluster.start(&id);
    let kvctl = format!("kvctl -e {} --timeout 2s", cluster.server(&id).address());
    let is_slow_put = |line: &String| line.contains(r#""operation":"put""#);
    let logged = eventually("a slow request", LIMIT, || {
        cluster.sh(&format!("{kvctl} set app/private 1"));
        cluster.server(&id).events().lines().into_iter().find(is_slow_put)
    });
    assert!(!logged.contains("app/private"), "{logged}");
    cluster.sh(&format!("{kvctl} top --once")).expect_text(7, "no leader");
}

#[test]
fn top_names_the_clients_of_all_members() {
    let cluster = with_quotas(3, "");
    enable_auth(&cluster);
    cluster.sh(&format!("{ROOT} set other/a 1")).expect_code(0);
    cluster.sh(&format!("{ANA} set app/x/1 1")).expect_code(0);
    cluster.sh(&format!("{ANA} del other/a")).expect_code(15);
    let lease = cluster.sh(&format!("{ANA} lease grant 10m -o value")).expect_code(0).stdout;
    let _renewals = cluster.background(&format!("{ANA} lease keep-alive {}", lease.trim()));
    let _watch = cluster.background(&format!("{ANA} watch --prefix app/"));
    let top = eventually("the watch and the lease", LIMIT, || {
        let top = cluster.sh(&format!("{ROOT} top --long -o json")).expect_code(0).json();
        let is_complete = top["members"].as_array()?.iter().all(|it| it["responds"] == true);
        let has_holders = top["watches"][0]["user"] == "ana" && top["leases"][0]["user"] == "ana";
        (is_complete && has_holders).then_some(top)
    });
    let row = |operation: &str, prefix: &str| {
        let mut rows = top["requests"].as_array().unwrap().iter();
        rows.find(|it| it["operation"] == operation && it["prefix"] == prefix).unwrap().clone()
    };
    assert_eq!(row("put", "app/x/")["user"], "ana");
    assert_eq!(row("put", "other/")["user"], "root");
    assert_eq!(row("delete", "other/")["failures"], 1);
    assert_eq!(top["leases"][0]["ids"], json!([lease.trim()]));
    cluster.sh(&format!("{ROOT} top --long")).expect_output("app/x/");
    cluster.sh(&format!("{ANA} top")).expect_text(15, "root");
    cluster.sh("kvctl slowlog").expect_text(2, "kvctl top");
}

#[test]
fn top_shows_a_health_check_without_a_key_or_a_failure() {
    let cluster = with_quotas(1, "");
    enable_auth(&cluster);
    cluster.sh(&format!("{ANA} health --wait 60s")).expect_code(0);
    let top = cluster.sh(&format!("{ROOT} top --long -o json")).expect_code(0).json();
    let mut rows = top["requests"].as_array().unwrap().iter();
    let probe = rows.find(|it| it["operation"] == "health").unwrap_or_else(|| panic!("{top}"));
    assert_eq!((&probe["user"], &probe["failures"]), (&json!("ana"), &json!(0)));
    assert!(!top["prefixes"].to_string().contains("health"), "{top}");
}

#[test]
fn a_full_prefix_refuses_only_its_own_growth() {
    let cluster = with_quotas(3, "");
    let follower = Gateway::of(cluster.server(&cluster.follower()));
    cluster.sh("kvctl quota set a/ --bytes 10000 && kvctl quota set b/ --keys 1").expect_code(0);
    assert_eq!(put(follower, "a/1", 9997).0, 200);
    let (status, body) = put(follower, "a/2", 1);
    assert!(status == 429 && body.contains("quota of the prefix a/"), "{status} {body}");
    assert_eq!(follower.send("PUT", "/v1/kv/a/2", "", "v").finish().0, 507);
    cluster.sh("kvctl set b/1 v && kvctl set b/1 longer && kvctl set c/1 v").expect_code(0);
    cluster.sh("kvctl set b/2 v").expect_text(6, "quota of the prefix b/");

    // Kubernetes marks an object before it deletes it.
    assert_eq!(put(follower, "a/1", 10_200).0, 200);
    assert_eq!(put(follower, "a/1", 12_000).0, 429);
    let marked = r#"{"apiVersion":"v1","metadata":{"deletionTimestamp":"2027"}}"#;
    for (key, padding, status) in [("1", 100_000, 200), ("1", 150_000, 507), ("2", 0, 507)] {
        let (path, value) = (format!("/v1/kv/a/{key}"), marked.to_owned() + &" ".repeat(padding));
        assert_eq!(follower.send("PUT", &path, "", &value).finish().0, status, "{key}, {padding}");
    }
    let alarms = follower.call("/v3/maintenance/alarm", &json!({ "action": "GET" }));
    assert!(alarms["alarms"].is_null(), "{alarms}");
    cluster.sh("kvctl du").expect_output("1 of 1");
    eventually("the warning", LIMIT, || {
        let status = cluster.sh("kvctl status");
        (status.stdout + &status.stderr).contains("of their quota: 2").then_some(())
    });

    cluster.sh("kvctl del a/1 && kvctl set a/2 v").expect_code(0);
    cluster.sh("kvctl quota set b/ --keys 1 --warn && kvctl set b/2 v").expect_code(0);
    assert_eq!(quotas(&cluster)[1]["used_percent"], 200);
    cluster.sh("kvctl quota remove c/").expect_text(6, "has no quota");
}

#[test]
fn concurrent_writes_do_not_exceed_a_quota() {
    let cluster = with_quotas(3, "");
    cluster.sh("kvctl quota set a/ --keys 20").expect_code(0);
    std::thread::scope(|scope| {
        for (number, server) in cluster.servers().iter().cycle().take(30).enumerate() {
            let gateway = Gateway::of(server);
            scope.spawn(move || {
                (0..5).for_each(|it| drop(put(gateway, &format!("a/{number}.{it}"), 9)))
            });
        }
    });
    assert!(quotas(&cluster)[0]["keys"].as_u64().unwrap() <= 20);
    // No reservation outlives its write.
    cluster.sh("kvctl del --prefix a/ --yes").expect_code(0);
    cluster.sh("for key in $(seq 20); do kvctl set a/$key v || exit; done").expect_code(0);
}

#[test]
fn transactions_that_delete_the_same_key_get_its_space_only_once() {
    let cluster = with_quotas(1, "");
    let gateway = Gateway::of(cluster.server("s1"));
    cluster.sh("kvctl quota set a/ --keys 1").expect_code(0);
    for _ in 0..5 {
        cluster.sh("kvctl del --prefix a/ --yes; kvctl set a/job v").expect_code(0);
        let claim = |number: u32| {
            let delete = json!({ "request_delete_range": { "key": base64("a/job") } });
            let put = json!({ "request_put": { "key": base64(format!("a/{number}")) } });
            gateway.send("POST", "/v3/kv/txn", "", &json!({ "success": [delete, put] }).to_string())
        };
        let claims = Vec::from_iter((0..40).map(claim));
        let statuses = claims.into_iter().map(|claim| claim.finish().0);
        assert_eq!(statuses.filter(|status| *status == 200).count(), 1);
    }
}

#[test]
fn a_quota_covers_a_request_that_is_uploaded_in_parts() {
    let cluster = with_quotas(3, "[http]\nrequest_size = \"10MiB\"\n");
    let follower = Gateway::of(cluster.server(&cluster.follower()));
    cluster.sh("kvctl quota set a/ --bytes 5MiB").expect_code(0);
    assert_eq!(put(follower, "a/1", 3 << 20).0, 200);
    let (status, body) = put(follower, "a/2", 3 << 20);
    assert!(status == 429 && body.contains("quota of the prefix a/"), "{status} {body}");
    assert_eq!(put(follower, "b/2", 3 << 20).0, 200);

    // A user without permission learns nothing of the quota.
    enable_auth(&cluster);
    let login = json!({ "name": "ana", "password": "ana-secret" });
    let token = follower.call("/v3/auth/authenticate", &login)["token"].clone();
    let header = format!("Authorization: {}\r\n", token.as_str().unwrap());
    let request = json!({ "key": base64("a/2"), "value": base64("v".repeat(3 << 20)) });
    let (status, body) =
        follower.send("POST", "/v3/kv/put", &header, &request.to_string()).finish();
    assert_eq!(status, 403, "{body}");
}

#[test]
fn quotas_survive_a_restart_and_a_restore() {
    let mut cluster = with_quotas(1, "");
    cluster.sh("kvctl quota set a/ --keys 1 && kvctl set a/1 v").expect_code(0);
    let before = quotas(&cluster);
    cluster.sh("kvctl snapshot save backup.snap").expect_code(0);
    cluster.kill_all();
    cluster.start_all();
    cluster.leader();
    assert_eq!(quotas(&cluster), before);

    cluster.kill_all();
    cluster.server("s1").wipe();
    cluster.sh("kvctl snapshot restore backup.snap --id s1").expect_code(0);
    cluster.start_all();
    cluster.leader();
    assert_eq!(quotas(&cluster), before);
    cluster.sh("kvctl set a/2 v").expect_text(6, "quota of the prefix a/");
}

#[test]
fn quotas_survive_a_backup_in_the_format_of_etcd() {
    let cluster = with_quotas(1, "");
    let script = "set -e; kvctl set a/0 old; kvctl set a/1 old; kvctl quota set a/ --keys 1
        kvctl del a/0; kvctl set a/1 v; kvctl set b/1 vv; kvctl quota set b/ --bytes 1KiB --warn
        kvctl snapshot save backup.db --format etcd";
    cluster.sh(script).expect_code(0);
    // The second restore keeps the history, and so reads the file in another way.
    for (options, address) in ["", "--bump-revision 0"].into_iter().zip(free_addresses(2)) {
        let name = format!("m{}", options.len());
        let restore =
            format!("snapshot restore backup.db --name {name} --addr {address} {options}");
        let report = cluster.sh(&format!("kvctl {restore} -o json")).expect_code(0).json();
        let server = cluster.background(report["start"].as_str().unwrap());
        server.stderr.wait_for_event("listening", LIMIT);
        let kvctl = |line| cluster.sh(&format!("kvctl -e {address} --timeout 60s {line}"));
        assert_eq!(kvctl("quota list -o json").expect_code(0).json()["quotas"], quotas(&cluster));
        kvctl("set a/2 v").expect_text(6, "quota of the prefix a/");
    }
}

#[test]
fn the_audit_log_names_authors_and_has_no_secrets() {
    let audit = "[audit]\nfile = \"audit/{id}.log\"\nread_prefixes = [\"app/private/\"]\n";
    let cluster = with_quotas(1, audit);
    enable_auth(&cluster);
    let requests = format!(
        "{ANA} set app/a value-secret && {ANA} get app/a && {ANA} get --prefix app/ && \
         {ANA} del app/a && ! {ANA} del other && ! kvctl --user ana:wrong-secret get app/a && \
         {ANA} txn --text 'if version(app/private/a) = 0 then get app/b' && \
         ! {ANA} user grant-role ana root && {ROOT} quota set app/ --keys 5"
    );
    cluster.sh(&requests).expect_code(0);
    let text = eventually("the last line", LIMIT, || {
        let text = fs::read_to_string(cluster.directory().join("audit/s1.log")).ok()?;
        (text.contains("quota set app/") && text.ends_with('\n')).then_some(text)
    });
    assert!(!text.contains("secret") && !text.contains("$2"), "{text}");
    let lines = text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let of_ana = lines.filter(|line| line["user"] == "ana").filter_map(|line| {
        let (operation, result) = (line["operation"].as_str()?, line["result"].as_str()?);
        let key = line["keys"][0]["key"].as_str().or(line["keys"][0]["prefix"].as_str());
        let summary = format!("{operation} {} {result}", key.unwrap_or("-"));
        assert!(line["address"].as_str()?.starts_with("127."), "{line}");
        (summary != "login - ok").then_some(summary)
    });
    let expected = [
        "put app/a ok",
        "list app/ ok",
        "delete app/a ok",
        "delete other denied",
        "login - denied",
        "get app/b ok",
        "auth - denied",
    ];
    assert_eq!(Vec::from_iter(of_ana), expected, "{text}");

    let log = cluster.sh(&format!("{ROOT} log")).expect_code(0).stdout;
    let denied = Vec::from_iter(log.lines().filter(|line| line.contains("[denied]")));
    assert!(denied.len() == 1 && denied[0].contains("other   [by ana]"), "{log}");
}

#[test]
fn a_rest_watch_is_not_a_slow_request() {
    let cluster = with_quotas(1, "");
    let mut watch = Gateway::of(cluster.server("s1")).send("GET", "/v1/watch?prefix=w/", "", "");
    assert_eq!(watch.status(), 200);
    // Its first read is recorded although the watch has not ended.
    eventually("the read to be recorded", LIMIT, || {
        let top = cluster.sh("kvctl top --long -o json").expect_code(0).json();
        let is_it = |row: &Value| row["operation"] == "list" && row["prefix"] == "w/";
        top["requests"].as_array()?.iter().any(is_it).then_some(())
    });
}
