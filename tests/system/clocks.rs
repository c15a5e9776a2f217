//! Members whose wall clocks differ, or are set while they run.

use std::fs;

use serde_json::json;
use verify::cluster::{Cluster, Settings, eventually};
use verify::http::{Gateway, LIMIT, base64};
use verify::trials::{Trial, trial};

use crate::stalls::leases::faketime;

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
const IDS: [&str; 3] = ["s1", "s2", "s3"];

pub(crate) fn trials() -> Vec<Trial> {
    let obstacle = faketime().is_none().then_some("needs libfaketime");
    vec![
        trial("clocks::every_member_accepts_every_token", obstacle, tokens_are_accepted),
        trial("clocks::a_token_expires_although_its_issuer_is_ahead", obstacle, tokens_expire),
        trial("clocks::a_restarted_member_accepts_the_next_login", obstacle, login_after_restart),
        trial("clocks::a_skew_is_reported_until_it_ends", obstacle, skew_is_reported),
    ]
}

/// Three servers with auth. Each reads the offset of its clock from a file.
fn cluster(extra: &str) -> Cluster {
    let mut cluster =
        Cluster::with(KVCTL, &Settings { extra: extra.into(), ..Settings::default() });
    for id in IDS {
        cluster.add_http_address(id);
        set_clock(&cluster, id, "+0");
        let script = format!(
            "#!/bin/sh\nLD_PRELOAD={} FAKETIME_NO_CACHE=1 FAKETIME_DONT_FAKE_MONOTONIC=1 \
             FAKETIME_TIMESTAMP_FILE={} exec {KVCTL} \"$@\"\n",
            faketime().unwrap(),
            cluster.directory().join(format!("{id}.offset")).display()
        );
        fs::write(cluster.directory().join("script"), script).unwrap();
        // A child of another test could inherit a file that this process writes, and keep it busy.
        cluster.sh(&format!("install script {id}.sh")).expect_code(0);
        cluster.use_program(cluster.directory().join(format!("{id}.sh")).to_str().unwrap());
        cluster.start(id);
    }
    cluster.use_program(KVCTL);
    cluster.sh("kvctl health --wait=60s").expect_code(0);
    let setup = "kvctl user add root:toor && kvctl user grant-role root root && kvctl auth enable";
    cluster.sh(setup).expect_code(0);
    cluster.set_variable("KVCTL_USER", "root:toor");
    cluster.kvctl(&["health", "--wait=60s"]).expect_code(0);
    cluster
}

fn set_clock(cluster: &Cluster, id: &str, offset: &str) {
    cluster.sh(&format!("echo {offset} >next; mv next {id}.offset")).expect_code(0);
}

fn log_in(cluster: &Cluster, id: &str) -> String {
    let login = json!({ "name": "root", "password": "toor" });
    let response = Gateway::of(cluster.server(id)).call("/v3/auth/authenticate", &login);
    response["token"].as_str().unwrap().to_owned()
}

fn status_of_read(cluster: &Cluster, id: &str, token: &str) -> u16 {
    let (header, read) = (format!("Authorization: {token}\r\n"), json!({ "key": base64("a") }));
    Gateway::of(cluster.server(id))
        .send("POST", "/v3/kv/range", &header, &read.to_string())
        .status()
}

fn tokens_are_accepted() {
    let cluster = cluster("");
    set_clock(&cluster, "s3", "-6m");
    let tokens = IDS.map(|id| log_in(&cluster, id));
    for offset in ["-6m", "+1h"] {
        set_clock(&cluster, "s3", offset);
        for (issuer, token) in IDS.iter().zip(&tokens) {
            assert_eq!(IDS.map(|id| status_of_read(&cluster, id, token)), [200; 3], "{issuer}");
        }
    }
}

fn login_after_restart() {
    // A token is reused for longer than this test waits.
    let mut cluster = cluster("[auth]\ntoken_ttl = \"2h\"\n");
    set_clock(&cluster, "s3", "-3h");
    cluster.server("s3").events().wait_for("a skew", LIMIT, |it| it["kind"] == "clock-skew");
    assert_eq!(status_of_read(&cluster, "s1", &log_in(&cluster, "s3")), 200);
    cluster.server_mut("s1").stop();
    cluster.start("s1");
    cluster.kvctl(&["health", "--wait=60s"]).expect_code(0);
    eventually("a login that s1 accepts", LIMIT, || {
        (status_of_read(&cluster, "s1", &log_in(&cluster, "s3")) == 200).then_some(())
    });
}

fn tokens_expire() {
    let cluster = cluster("[auth]\ntoken_ttl = \"2s\"\n");
    set_clock(&cluster, "s3", "+1h");
    let token = log_in(&cluster, "s3");
    for id in IDS {
        eventually("the expiry", LIMIT, || {
            (status_of_read(&cluster, id, &token) == 401).then_some(())
        });
    }
}

fn skew_is_reported() {
    let cluster = cluster("");
    set_clock(&cluster, "s3", "-6m");
    let warning =
        cluster.server("s1").events().wait_for("a skew", LIMIT, |it| it["kind"] == "clock-skew");
    assert!(warning["text"].to_string().contains("behind that of s1"), "{warning}");
    let health = || cluster.kvctl(&["health"]).stdout;
    eventually("the warning", LIMIT, || health().contains("s3 has a clock").then_some(()));
    set_clock(&cluster, "s3", "+0");
    eventually("its end", LIMIT, || (!health().contains("clock")).then_some(()));
}
