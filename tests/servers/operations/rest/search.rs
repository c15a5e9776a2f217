//! The search by a part of a key's name, in the REST API and in `kvctl show`.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use serde_json::Value;

use super::long_keys::wait_for_long_keys;
use super::pages::pages;
use super::{failure, get, get_failure, jsonl, put, request, single};
use crate::http_cluster::base64;
use crate::operations::clients::enable_auth;

fn names(items: &[Value]) -> String {
    let names = items.iter().map(|it| it["key"].as_str().or(it["prefix"].as_str()).unwrap());
    Vec::from_iter(names).join(" ")
}

#[test]
fn a_list_and_show_find_the_same_keys_after_the_prefix() {
    let (cluster, server) = single("");
    for key in ["app/db/Port", "app/db/port2", "app/host", "app/map", "app/%C3%BC/x", "port"] {
        put(server, key, "port");
    }
    let revision = put(server, "app/import", "v");
    request(server, "DELETE", "/v1/kv/app/import", "", "");
    put(server, "app/web/port", "v");
    for (text, rev, expected) in [
        ("pORt", 0, "app/db/Port app/db/port2 app/web/port"),
        ("port", revision, "app/db/Port app/db/port2 app/import"),
        ("ap", 0, "app/map"),
        ("b/p", 0, "app/db/Port app/db/port2 app/web/port"),
        ("ü", 0, "app/ü/x"),
        ("Ü", 0, ""),
    ] {
        let encoded: String = text.bytes().map(|byte| format!("%{byte:02x}")).collect();
        let shown = jsonl(&cluster, &format!("show app/ --search {text} --rev {rev}"));
        assert_eq!(names(&shown), expected, "{text}");
        for limit in [1, 2, 1000] {
            let url = format!("/v1/kv?prefix=app/&search={encoded}&rev={rev}&limit={limit}");
            assert_eq!(pages(server, &url, "entries", || {}).concat(), shown, "{url}");
        }
    }
    let document = cluster.sh("kvctl show --search HOST -o json").expect_code(0).json();
    assert_eq!(names(document["entries"].as_array().unwrap()), "app/host");
    let table = cluster.sh("kvctl show app/ --search host").expect_output("app/host");
    assert!(!table.stdout.contains("app/map"), "{}", table.stdout);

    let folded = pages(server, "/v1/kv?prefix=app/&search=o&delimiter=/&limit=1", "entries", || {});
    assert_eq!(names(&folded.concat()), "app/db/ app/host app/web/");
    assert_eq!(get(server, "/v1/kv?search="), get(server, "/v1/kv"));

    let cursor = |url| get(server, url)["cursor"].as_str().unwrap().to_owned();
    let (searched, plain) = (cursor("/v1/kv?search=port&limit=2"), cursor("/v1/kv?limit=1"));
    let rest = pages(server, "/v1/kv?search=port&start=app/e", "entries", || {});
    assert_eq!(get(server, &format!("/v1/kv?cursor={searched}"))["entries"][1], rest.concat()[1]);
    for url in [
        format!("/v1/kv?cursor={searched}&search=host"),
        format!("/v1/kv?cursor={searched}&delimiter=/"),
        format!("/v1/kv?cursor={plain}&search=port"),
        format!("/v1/history?cursor={searched}"),
        format!("/v1/kv?search={}", "x".repeat(257)),
    ] {
        assert_eq!(get_failure(server, &url), "400 usage", "{url}");
    }
}

#[test]
fn a_search_that_stops_early_continues_within_the_callers_range() {
    let (cluster, server) = single("");
    wait_for_long_keys(server);
    // Long names exhaust the work of a request with few keys.
    let padding = "x".repeat(60_000);
    for number in 0..300 {
        put(server, &format!("app/{number:03}{padding}"), "");
    }
    for key in ["app/needle", "apo/secret-needle", "app0secret-needle"] {
        put(server, key, "");
    }
    enable_auth(&cluster);
    let login = format!("Authorization: Basic {}\r\n", base64("ana:ana-secret"));
    let list = |query: &str| request(server, "GET", &format!("/v1/kv?{query}"), &login, "");

    let (status, mut page) = list("search=needle&start=app/&end=app0");
    assert_eq!((status, &page["more"], &page["entries"][0]), (200, &true.into(), &Value::Null));
    let mut found = Vec::new();
    while let Some(cursor) = page["cursor"].as_str() {
        let content = BASE64_URL_SAFE_NO_PAD.decode(cursor).unwrap();
        assert!(!String::from_utf8_lossy(&content).contains("secret"));
        page = list(&format!("limit=1&cursor={cursor}")).1;
        found.extend(page["entries"].as_array().unwrap().clone());
    }
    assert_eq!(names(&found), "app/needle");
    for query in ["search=needle", "prefix=app&search=/needle", "start=app/&search=absent"] {
        assert_eq!(failure(list(query)), "403 permission_denied", "{query}");
    }
    cluster.sh("kvctl --user ana:ana-secret show --search needle").expect_code(15);
}
