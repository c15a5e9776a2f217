//! Lists and histories, and their cursors.

use serde_json::Value;

use super::{get, get_failure, jsonl, put, request, single};
use crate::http_cluster::Gateway;

/// Follows the cursors of a request, and calls `between` after each page. Returns the items of
/// each page.
pub(super) fn pages(
    server: Gateway,
    url: &str,
    items: &str,
    between: impl Fn(),
) -> Vec<Vec<Value>> {
    let (mut pages, mut cursor) = (Vec::new(), String::new());
    loop {
        assert!(pages.len() < 1000, "{url} has no last page");
        let page = get(server, &format!("{url}&cursor={cursor}"));
        pages.push(page[items].as_array().unwrap().clone());
        assert_eq!(page["more"], page["cursor"].is_string());
        let Some(next) = page["cursor"].as_str() else { return pages };
        next.clone_into(&mut cursor);
        between();
    }
}

#[test]
fn the_pages_of_a_list_and_of_a_history_show_one_revision() {
    let (cluster, server) = single("");
    let txn = "set a/3 x; set b x; set a/1 x; set a/2 x; set a/%FF x";
    cluster.kvctl(&["txn", "--text", txn]).expect_code(0);
    put(server, "a/%FF%00", "y");
    request(server, "DELETE", "/v1/kv/a/2", "", "");
    let write = || _ = ["a/3", "a/4"].map(|key| put(server, key, "later"));
    for limit in 1..=4 {
        for (path, items, command) in [("kv", "entries", "get"), ("history", "changes", "history")]
        {
            let expected = jsonl(&cluster, &format!("{command} --prefix a/"));
            let url = format!("/v1/{path}?prefix=a/&limit={limit}");
            let between: &dyn Fn() = if limit == 4 { &write } else { &|| {} };
            let found = pages(server, &url, items, between);
            assert_eq!(found, expected.chunks(limit).collect::<Vec<_>>(), "{url}");
        }
    }
    let history = get(server, "/v1/history?key=a/2&rev=3");
    assert_eq!(history["changes"].as_array().unwrap(), &jsonl(&cluster, "history a/2 --rev 3"));
    let keys = get(server, "/v1/kv?prefix=a/&keys_only&rev=2");
    let expected = jsonl(&cluster, "get --prefix a/ --keys-only --rev 2");
    assert_eq!(keys["entries"].as_array().unwrap(), &expected);
}

#[test]
fn large_values_make_short_pages() {
    let (_cluster, server) = single("");
    for number in 0..5 {
        put(server, &number.to_string(), &"v".repeat(600_000));
    }
    for (url, items) in [("/v1/kv?limit=100", "entries"), ("/v1/history?limit=100", "changes")] {
        let lengths: Vec<_> = pages(server, url, items, || {}).iter().map(Vec::len).collect();
        assert_eq!(lengths, [2, 2, 1], "{url}");
    }
}

#[test]
fn a_cursor_fails_for_other_keys_in_another_cluster_and_after_a_compaction() {
    let ((cluster, server), (_other_cluster, other)) = (single(""), single(""));
    for key in ["a/1", "a/2"] {
        put(server, key, "");
        put(other, key, "");
    }
    let page = get(server, "/v1/kv?prefix=a/&limit=1");
    let cursor = page["cursor"].as_str().unwrap();
    assert_eq!(get(server, &format!("/v1/kv?cursor={cursor}"))["entries"][0]["key"], "a/2");
    for (server, url) in [
        (server, format!("/v1/kv?prefix=&cursor={cursor}")),
        (server, format!("/v1/kv?rev=2&cursor={cursor}")),
        (server, format!("/v1/kv?cursor={}", &cursor[..cursor.len() - 4])),
        (server, format!("/v1/history?cursor={cursor}")),
        (other, format!("/v1/kv?cursor={cursor}")),
    ] {
        assert_eq!(get_failure(server, &url), "400 usage", "{url}");
    }
    let changes = get(server, "/v1/history?rev=2&limit=1")["cursor"].clone();
    let history = format!("/v1/history?cursor={}", changes.as_str().unwrap());
    assert_eq!(get(server, &format!("{history}&rev=2"))["changes"][0]["key"], "a/2");
    assert_eq!(get_failure(server, &format!("{history}&rev=3")), "400 usage");
    let latest = put(server, "b", "");
    cluster.kvctl(&["compact", &latest.to_string()]).expect_code(0);
    let list = format!("/v1/kv?cursor={cursor}");
    for url in [&list, &history, "/v1/kv/b?rev=2", "/v1/history?rev=2", "/v1/watch?rev=2"] {
        assert_eq!(get_failure(server, url), "410 compacted", "{url}");
        assert_eq!(request(server, "GET", url, "", "").1["error"]["oldest_revision"], latest);
    }
}
