//! The expiry of tokens, logins with a token of their own, and logouts.

use std::time::{Duration, SystemTime};

use serde_json::json;

use super::*;
use crate::http_cluster::{base64, configured};

const LOGIN: &str = r#"{"name":"root","password":"secret"}"#;

fn enable_auth(cluster: &mut Cluster) {
    let line = "kvctl user add root:secret && kvctl user grant-role root root && kvctl auth enable";
    cluster.sh(line).expect_code(0);
    cluster.set_variable("KVCTL_USER", "root:secret");
}

/// Logs in at `/v1/token` or at the gateway, and returns the header with the token.
fn log_in(server: Gateway, url: &str) -> String {
    let (status, body) = request(server, "POST", url, "", LOGIN);
    assert_eq!(status, 200, "{body}");
    format!("Authorization: {}\r\n", body["token"].as_str().unwrap())
}

fn status_with(server: Gateway, token: &str) -> u16 {
    request(server, "GET", "/v1/kv", token, "").0
}

fn log_out(server: Gateway, token: &str) -> (u16, Value) {
    request(server, "DELETE", "/v1/token", token, "")
}

#[test]
fn by_default_a_token_lasts_five_minutes_and_each_use_extends_it() {
    let (mut cluster, server) = single("");
    enable_auth(&mut cluster);
    let now = || SystemTime::UNIX_EPOCH.elapsed().unwrap();
    for url in ["/v3/auth/authenticate", "/v1/token"] {
        let (before, token) = (now(), log_in(server, url));
        let expiry = token.trim().rsplit('.').next().unwrap().parse().unwrap();
        let expected = before + Duration::from_mins(5)..now() + Duration::from_mins(6);
        assert!(expected.contains(&Duration::from_millis(expiry)), "{token}");
    }
    cluster.sh("kvctl config show | grep extend_tokens").expect_output("true");
}

#[test]
fn a_logout_ends_its_token_on_every_member_and_no_other_login() {
    let mut cluster = started(3, "");
    enable_auth(&mut cluster);
    let servers = Vec::from_iter(cluster.servers().iter().map(Gateway::of));
    let [own, other, shared] =
        ["/v1/token", "/v1/token", "/v3/auth/authenticate"].map(|url| log_in(servers[0], url));
    let statuses = |server| [&own, &other, &shared].map(|token| status_with(server, token));
    servers.iter().for_each(|server| assert_eq!(statuses(*server), [200, 200, 200]));
    let watch = EventSource::open(servers[2], "/v1/watch", &own);

    assert_eq!(log_out(servers[1], &own).0, 200);
    assert_eq!(watch.end(), "unauthenticated");
    let refused = [&own, &shared, "", "Authorization: x\r\n"].map(|it| log_out(servers[1], it).0);
    assert_eq!(refused, [401, 400, 400, 401]);
    servers.iter().for_each(|server| assert_eq!(statuses(*server), [401, 200, 200]));
    cluster.kill_all();
    cluster.start_all();
    servers[0].wait_until_healthy();
    assert_eq!(statuses(servers[0]), [401, 200, 200]);

    let bodies = [&LOGIN.replace("secret", "wrong"), "", "[]", r#"{"name":1}"#];
    let statuses = bodies.map(|body| request(servers[0], "POST", "/v1/token", "", body).0);
    assert_eq!(statuses, [401, 400, 400, 400]);
}

#[test]
fn below_level_6_a_login_works_and_its_logout_is_refused() {
    let mut cluster = configured(1, "");
    cluster.server_mut("s1").hold_level(Some(5));
    cluster.start_all();
    enable_auth(&mut cluster);
    let server = Gateway::of(cluster.server("s1"));
    let token = log_in(server, "/v1/token");
    let (status, body) = log_out(server, &token);
    assert!(status == 400 && body.to_string().contains("feature level 6"), "{body}");
    assert_eq!(status_with(server, &token), 200);
}

#[test]
fn watches_outlast_any_number_of_later_logins() {
    let mut cluster = started(2, "");
    enable_auth(&mut cluster);
    // With this TTL, s2 makes a new token for nearly every login.
    cluster.sh("printf '[auth]\\ntoken_ttl = \"1ms\"\\n' >> kv.toml").expect_code(0);
    cluster.server_mut("s2").stop();
    cluster.start("s2");
    let [server, busy] = ["s1", "s2"].map(|id| Gateway::of(cluster.server(id)));
    [server, busy].into_iter().for_each(Gateway::wait_until_healthy);
    let [own, shared] = ["/v1/token", "/v3/auth/authenticate"].map(|url| log_in(server, url));
    let events = [&own, &shared].map(|token| EventSource::open(server, "/v1/watch", token));
    let create = json!({ "create_request": { "key": base64("a") } });
    let mut watch = server.stream("/v3/watch", &shared, &create);
    assert_eq!(watch.next().unwrap()["result"]["created"], true);

    let mut tokens = std::collections::BTreeSet::new();
    for _ in 0..1000 {
        if tokens.len() <= 256 {
            tokens.insert(log_in(busy, "/v3/auth/authenticate"));
        }
    }
    assert_eq!(tokens.len(), 257);
    cluster.kvctl(&["set", "a", "1"]).expect_code(0);
    for mut stream in events {
        assert_eq!(stream.next().unwrap()["key"], "a");
    }
    assert_eq!(watch.next().unwrap()["result"]["events"][0]["kv"]["key"], base64("a"));
}
