//! `kvctl du` and `/v1/usage`.

use super::{get, get_failure, put, single};

#[test]
fn du_and_the_rest_api_show_the_same_tree() {
    let (cluster, server) = single("");
    put(server, "app/logo", &"x".repeat(4088));
    put(server, "app/logo", &"x".repeat(2040));
    put(server, "app/port", "80");
    put(server, "%1bc", "");
    let expected = [
        "      keys       live    history  prefix",
        "         3    2.0 KiB      4 KiB  (all keys)",
        "         2    2.0 KiB      4 KiB    app/",
        "         1      2 KiB      4 KiB      app/logo",
        "         1   10 bytes    0 bytes      app/port",
        "         1    2 bytes    0 bytes    \\u{1b}c",
    ];
    assert_eq!(Vec::from_iter(cluster.kvctl(&["du"]).expect_code(0).stdout.lines()), expected);

    let json = cluster.kvctl(&["du", "app/", "--limit", "1", "-o", "json"]).expect_code(0).json();
    assert_eq!(json, get(server, "/v1/usage?prefix=app/&limit=1"));
    assert_eq!([&json["rows"][1]["name"], &json["rows"][2]["kind"]], ["app/logo", "others"]);
    assert_eq!([&json["rows"][1]["live_bytes"], &json["rows"][1]["history_bytes"]], [2048, 4096]);

    cluster.kvctl(&["du", "--depth", "17"]).expect_text(2, "the depth must be from 0 to 16");
    for query in ["limit=0", "limit=99999999999", "delimiter=", "depth=x"] {
        assert_eq!(get_failure(server, &format!("/v1/usage?{query}")), "400 usage", "{query}");
    }
}
