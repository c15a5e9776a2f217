//! Reads and writes of one key.

use serde_json::json;
use verify::cluster::eventually;

use super::{failure, get, get_failure, jsonl, put, request, single};
use crate::http_cluster::LIMIT;

#[test]
fn a_key_has_the_json_of_the_command_line_and_its_value_is_served_as_bytes() {
    let (cluster, server) = single("");
    let first = put(server, "page", "old");
    let (_, written) = request(server, "PUT", "/v1/kv/page", "Content-Type: text/html\r\n", "<b>");
    let mut response = server.send("GET", "/v1/kv/page", "Accept: text/html, */*\r\n", "");
    for (name, value) in [
        ("content-type", "application/octet-stream"),
        ("x-content-type-options", "nosniff"),
        ("etag", &format!("\"{}\"", written["revision"])),
        ("kvctl-revision", &written["revision"].to_string()),
    ] {
        assert_eq!(response.header(name).as_deref(), Some(value), "{name}");
    }
    assert_eq!(response.finish(), (200, "<b>".into()));
    assert_eq!(server.get(&format!("/v1/kv/page?stale&rev={first}")), (200, "old".into()));
    assert_eq!(get_failure(server, "/v1/kv/page?rev=99"), "400 refused");
    let refused = "Accept: application/json;q=0\r\n";
    assert_eq!(server.send("GET", "/v1/kv/page", refused, "").finish().1, "<b>");

    cluster.kvctl_with_input(&["set", "binary", "-", "--ttl", "1h"], b"\xff\0").expect_code(0);
    assert_eq!([get(server, "/v1/kv/binary")], *jsonl(&cluster, "get binary"));
    let fields = |object: &serde_json::Value| -> Vec<String> {
        object.as_object().unwrap().keys().cloned().collect()
    };
    assert_eq!(fields(&written), fields(&jsonl(&cluster, "set page 1")[0]));
    let (_, deleted) = request(server, "DELETE", "/v1/kv/page", "", "");
    assert_eq!(fields(&deleted), fields(&jsonl(&cluster, "del binary")[0]));
    assert_eq!(get_failure(server, "/v1/kv/page"), "404 not_found");
    assert_eq!(failure(request(server, "DELETE", "/v1/kv/page", "", "")), "404 not_found");
}

#[test]
fn preconditions_follow_rfc_9110() {
    let (_cluster, server) = single("");
    // `R` is the revision of the key. The statuses are those of GET, PUT and DELETE, and of PUT if
    // the key is missing.
    for (headers, expected) in [
        ("If-Match: \"R\"", [200, 200, 200, 412]),
        ("If-Match: R", [200, 200, 200, 412]),
        ("If-Match: *", [200, 200, 200, 412]),
        ("If-Match: \"1\", \"a,b\", \"R\", \"9999\"", [200, 200, 200, 412]),
        ("If-Match: \"9999\"\r\nIf-Match: \"R\"", [200, 200, 200, 412]),
        ("If-Match: \"1\", \"9999\"", [412, 412, 412, 412]),
        ("If-Match: W/\"R\"", [412, 412, 412, 412]),
        ("If-Match: \"0\", \"0R\", \"\"", [412, 412, 412, 412]),
        ("If-None-Match: *", [304, 412, 412, 200]),
        ("If-None-Match: \"1\", W/\"R\"", [304, 412, 412, 200]),
        ("If-None-Match: \"1\"", [200, 200, 200, 200]),
        ("If-Match: \"1\"\r\nIf-None-Match: \"R\"", [412, 412, 412, 412]),
        ("If-Match: \"R\"\r\nIf-None-Match: *", [304, 412, 412, 412]),
        ("If-Match: ", [400; 4]),
        ("If-Match: \"R", [400; 4]),
        ("If-None-Match: *, \"R\"", [400; 4]),
    ] {
        let found =
            [("GET", "k"), ("PUT", "k"), ("DELETE", "k"), ("PUT", "new")].map(|(verb, key)| {
                server.send("DELETE", "/v1/kv/new", "", "").status();
                let revision = put(server, "k", "old");
                let headers = format!("{}\r\n", headers.replace('R', &revision.to_string()));
                let mut response = server.send(verb, &format!("/v1/kv/{key}"), &headers, "");
                let status = response.status();
                if [304, 412].contains(&status) && key == "k" {
                    assert_eq!(response.header("etag"), Some(format!("\"{revision}\"")));
                }
                let has_written = get(server, "/v1/status")["revision"] != revision;
                assert_eq!(has_written, status == 200 && verb != "GET", "{verb} {headers}");
                status
            });
        assert_eq!(found, expected, "{headers}");
    }
    for verb in ["GET", "DELETE"] {
        let response = request(server, verb, "/v1/kv/missing", "If-Match: *\r\n", "");
        assert_eq!(failure(response), "404 not_found");
    }
}

#[test]
fn a_holder_that_writes_its_own_key_keeps_it_on_its_lease() {
    let (cluster, server) = single("");
    let granted = cluster.kvctl(&["lease", "grant", "1h", "-o", "value"]).expect_code(0).stdout;
    let lease = granted.trim();
    let key = format!("election/{lease}");
    let token = &jsonl(&cluster, &format!("set {key} old --lease {lease}"))[0]["revision"];
    let path = format!("/v1/kv/{key}?fence={key}:{token}");
    let (status, written) = request(server, "PUT", &path, "", "new");
    assert_eq!((status, &written["lease"]), (200, &json!(lease)));
    assert_eq!(failure(request(server, "PUT", &format!("{path}&ttl=9h"), "", "")), "400 usage");
    cluster.kvctl(&["lease", "revoke", lease]).expect_code(0);
    assert_eq!(failure(request(server, "PUT", &path, "", "late")), "409 lease_lost");
}

#[test]
fn a_ttl_expires_and_a_failed_write_leaves_no_lease() {
    let (cluster, server) = single("");
    let token = put(server, "lock/a%20b", "");
    let held = format!("fence=lock/a%2520b:{token}");
    let write = |query: &str, headers| request(server, "PUT", query, headers, "v");
    let absent = "If-None-Match: *\r\n";
    assert_eq!(failure(write("/v1/kv/lock/a%20b?ttl=1h", absent)), "412 condition_failed");
    let one_is_lost = format!("/v1/kv/k?ttl=1h&{held}&fence=other:{token}");
    assert_eq!(failure(write(&one_is_lost, "")), "409 lease_lost");
    assert_eq!(server.call("/v3/lease/leases", &json!({})).get("leases"), None);

    let (status, written) = write(&format!("/v1/kv/k?ttl=1h30m&{held}"), absent);
    assert_eq!((status, &written["lease"]), (200, &jsonl(&cluster, "get k")[0]["lease"]));
    assert!(written["lease"].is_string(), "{written}");
    put(server, "k?ttl=1", "v");
    eventually("the key to expire", LIMIT, || (server.get("/v1/kv/k").0 == 404).then_some(()));
    let delete = || request(server, "DELETE", &format!("/v1/kv/lock/a%20b?{held}"), "", "");
    assert_eq!(delete().0, 200);
    assert_eq!(failure(delete()), "409 lease_lost");
}
