//! Keys that do not fit in a URL.

use serde_json::Value;
use verify::cluster::eventually;

use super::{failure, get, put, request, single};
use crate::http_cluster::{Gateway, LIMIT};

const KEY_BYTES_MAX: usize = 1536 << 10;

pub(super) fn wait_for_long_keys(server: Gateway) {
    eventually("feature level 4", LIMIT, || {
        (get(server, "/v1/status")["feature_level"].as_u64() >= Some(4)).then_some(())
    });
}

/// Sends a request with its method and URL in the body.
fn enveloped(server: Gateway, line: &str, headers: &str, body: &str) -> (u16, Value) {
    request(server, "POST", "/v1/request", headers, &format!("{line}\n{body}"))
}

#[test]
fn a_url_or_header_that_is_too_long_gets_an_error_with_the_remedy() {
    let (_cluster, server) = single("");
    // This client reads nothing until it has sent everything.
    for bytes in [200 << 10, 8 << 20] {
        let long = "k".repeat(bytes);
        for (key, headers) in [(long.as_str(), String::new()), ("k", format!("X: {long}\r\n"))] {
            let (status, body) = request(server, "GET", &format!("/v1/kv/{key}"), &headers, "");
            assert!([414, 431].contains(&status), "{status}");
            assert_eq!(body["error"]["kind"], "refused");
            assert!(body["error"]["message"].as_str().unwrap().contains("POST /v1/request"));
        }
    }
}

#[test]
fn the_longest_key_is_written_read_listed_and_deleted() {
    let (_cluster, server) = single("");
    wait_for_long_keys(server);
    let prefix = "k".repeat(KEY_BYTES_MAX - 1);
    let [first, second] = ["1", "2"].map(|end| format!("{prefix}{end}"));
    let call = |line: String, headers: &str, body: &str| {
        let (status, body) = enveloped(server, &line, headers, body);
        assert_eq!(status, 200, "{line:.20}: {}", body["error"]);
        body
    };
    call(format!("PUT /v1/kv/{first}"), "", "one\r\n");
    call(format!("PUT /v1/kv/{second}?ttl=1h"), "", "two");
    let read = call(format!("GET /v1/kv/{first}"), "Accept: application/json\r\n", "");
    assert!(read["key"] == first && read["value"] == "one\r\n");
    let page = call(format!("GET /v1/kv?prefix={prefix}&limit=1"), "", "");
    let next = call(format!("GET /v1/kv?cursor={}", page["cursor"].as_str().unwrap()), "", "");
    assert!(page["entries"][0]["key"] == first && next["entries"][0]["key"] == second);
    assert_eq!(call(format!("GET /v1/history?key={second}"), "", "")["changes"][0]["value"], "two");
    assert_eq!(call(format!("DELETE /v1/kv/{first}"), "", "")["deleted"], 1);
    let too_long = enveloped(server, &format!("PUT /v1/kv/{first}x"), "", "");
    assert_eq!(failure(too_long), "413 refused");
}

#[test]
fn a_request_in_a_body_keeps_its_headers_and_limits_and_an_invalid_one_writes_nothing() {
    let (_cluster, server) = single("");
    let revision = put(server, "k", "v");
    let write = |headers: &str, body: &str| request(server, "POST", "/v1/request", headers, body);
    let line = "PUT /v1/kv/k\n";
    assert_eq!(failure(write("If-None-Match: *\r\n", line)), "412 condition_failed");
    assert_eq!(failure(write("Origin: http://other.test\r\n", line)), "403 refused");
    // A browser sends this without a preflight, so even an allowed origin must not suffice.
    let origin = format!("Host: {0}\r\nOrigin: http://{0}\r\n", server.address);
    assert_eq!(failure(write(&origin, line)), "403 refused");
    let from_script = origin + "X-Requested-With: a\r\nIf-None-Match: *\r\n";
    assert_eq!(failure(write(&from_script, line)), "412 condition_failed");
    for body in ["", "\n", "PUT /v1/kv/k", "PUT /v1/kv/k HTTP/1.1\n", "POST /v1/request\n"] {
        assert_eq!(failure(write("", body)), "400 usage", "{body:?}");
    }
    assert_eq!(failure(write("", "POST /v3/kv/put\n{}")), "404 usage");
    assert_eq!(failure(write("", &"k".repeat(9 << 20))), "413 refused");
    let largest = format!("{line}{}", "v".repeat(1536 << 10));
    assert_eq!(failure(write("", &format!("{largest}v"))), "413 refused");
    assert_eq!(get(server, "/v1/status")["revision"], revision);
    assert_eq!(write(&format!("If-Match: {revision}\r\n"), &largest).0, 200);

    let mut chunked = server.send("POST", "/v1/request", "Transfer-Encoding: chunked\r\n", "");
    ["PUT /v1/k", "v/%2E\r", "\na\n", "b", ""].into_iter().for_each(|chunk| chunked.write(chunk));
    assert_eq!(chunked.status(), 200);
    assert_eq!(server.get("/v1/kv/%2E"), (200, "a\nb".into()));
}
