//! Lists with a delimiter, compared with a model that looks at every key.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::pages::pages;
use super::{get, get_failure, single};
use crate::http_cluster::base64;

/// Whether an item is a prefix, and its bytes.
type Item = (bool, Vec<u8>);

fn model(keys: &BTreeSet<Vec<u8>>, prefix: &[u8], delimiter: &[u8]) -> Vec<Item> {
    let item = |key: &Vec<u8>| {
        let end =
            (prefix.len()..=key.len()).find(|end| key[prefix.len()..*end].ends_with(delimiter));
        (end.is_some(), key[..end.unwrap_or(key.len())].to_vec())
    };
    let mut items: Vec<Item> = keys.iter().filter(|it| it.starts_with(prefix)).map(item).collect();
    items.dedup();
    items
}

fn item(object: &Value) -> Item {
    let bytes = |name: &str| match object[format!("{name}_hex")].as_str() {
        Some(hex) => {
            let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
            Some((0..hex.len()).step_by(2).map(byte).collect())
        }
        None => Some(object[name].as_str()?.as_bytes().to_vec()),
    };
    bytes("prefix").map_or_else(|| (false, bytes("key").unwrap()), |prefix| (true, prefix))
}

fn encoded(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("%{byte:02x}")).collect()
}

/// All keys of one to four bytes over a small alphabet.
fn all_keys() -> BTreeSet<Vec<u8>> {
    (0..4).fold(BTreeSet::new(), |keys, _| {
        let stems = keys.into_iter().chain([Vec::new()]);
        stems.flat_map(|stem| b"/0\xff".map(|byte| [&stem[..], &[byte]].concat())).collect()
    })
}

#[test]
fn a_list_with_a_delimiter_agrees_with_the_model_at_every_revision() {
    let (_cluster, server) = single("");
    // The keys of each step replace those of the previous one. The second loses whole prefixes.
    let sparse = all_keys().into_iter().step_by(7).filter(|key| !key.starts_with(b"0/")).collect();
    let steps: [BTreeSet<Vec<u8>>; 3] =
        [all_keys(), sparse, all_keys().into_iter().step_by(2).collect()];
    let steps = steps.map(|keys| {
        let operation = |key: &Vec<u8>| match keys.contains(key) {
            true => json!({ "request_put": { "key": base64(key) } }),
            false => json!({ "request_delete_range": { "key": base64(key) } }),
        };
        let success: Value = all_keys().iter().map(operation).collect();
        server.call("/v3/kv/txn", &json!({ "success": success }));
        (get(server, "/v1/kv?limit=1")["revision"].clone(), keys)
    });
    for (revision, keys) in &steps {
        for prefix in [&b""[..], b"0", b"/", b"\xff"] {
            for (delimiter, limit) in [(&b"/"[..], 1), (b"\xff", 3), (b"//", 7), (b"0\xff", 1000)] {
                let (from, by) = (encoded(prefix), encoded(delimiter));
                let url =
                    format!("/v1/kv?prefix={from}&delimiter={by}&limit={limit}&rev={revision}");
                let found = pages(server, &url, "entries", || {});
                let found: Vec<Vec<Item>> =
                    found.iter().map(|it| it.iter().map(item).collect()).collect();
                let expected = model(keys, prefix, delimiter);
                assert_eq!(found, expected.chunks(limit).collect::<Vec<_>>(), "{url}");
            }
        }
    }

    let keys = &steps[2].1;
    for (start, end) in
        [(&b"0/0"[..], &b"0\xff/"[..]), (b"/", b"\xff"), (b"00", b"00"), (b"1", b"2")]
    {
        let url = format!(
            "/v1/kv?prefix=0&delimiter=/&limit=2&start={}&end={}",
            encoded(start),
            encoded(end)
        );
        let found: Vec<Item> =
            pages(server, &url, "entries", || {}).concat().iter().map(item).collect();
        let within = keys.range(start.to_vec()..end.to_vec()).cloned().collect();
        assert_eq!(found, model(&within, b"0", b"/"), "{url}");
    }
    assert_eq!(
        item(&get(server, "/v1/kv?key=/&delimiter=/")["entries"][0]),
        (false, b"/".to_vec())
    );

    let cursor = |url| get(server, url)["cursor"].as_str().unwrap().to_owned();
    let (folded, plain) =
        (cursor("/v1/kv?delimiter=/&limit=1"), cursor("/v1/kv?delimiter=&limit=1"));
    let rest = get(server, &format!("/v1/kv?cursor={folded}"));
    let rest: Vec<Item> = rest["entries"].as_array().unwrap().iter().map(item).collect();
    assert_eq!(rest, model(keys, b"", b"/")[1..]);
    for url in [
        format!("/v1/kv?cursor={folded}&delimiter=0"),
        format!("/v1/kv?cursor={plain}&delimiter=/"),
        "/v1/kv?start=b&end=a".to_owned(),
        "/v1/kv?key=a&start=a".to_owned(),
        format!("/v1/history?cursor={folded}"),
        format!("/v1/kv?delimiter={}", "/".repeat(65)),
    ] {
        assert_eq!(get_failure(server, &url), "400 usage", "{url}");
    }
}
