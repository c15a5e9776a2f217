//! Keys, changes and reports as JSON objects. The REST API and `kvctl -o json` print the same ones.

use base64::prelude::{BASE64_STANDARD, Engine};
use data_encoding::HEXLOWER;
use kvstore::clock::utc_time;
use kvstore::diagnosis::Finding;
use kvstore::store::usage::{RowKind, Usage, UsageRow};
use kvstore::store::{Content, EntryRef};
use kvstore::wire::latency::{Latency, LatencyReport};
use serde_json::{Map, Value, json};

/// Inserts a key as `key`, or as `key_hex` if it is not UTF-8.
pub fn json_key(object: &mut Map<String, Value>, key: &[u8]) {
    json_bytes(object, "key", key);
}

/// Inserts bytes as `NAME`, or as `NAME_hex` if they are not UTF-8.
pub fn json_bytes(object: &mut Map<String, Value>, name: &str, bytes: &[u8]) {
    let (name, text) = match str::from_utf8(bytes) {
        Ok(text) => (name.to_owned(), text.to_owned()),
        Err(_) => (format!("{name}_hex"), HEXLOWER.encode(bytes)),
    };
    object.insert(name, Value::String(text));
}

/// Inserts a value as `value`, or as `value_b64` if it is not UTF-8.
fn json_value(object: &mut Map<String, Value>, value: &[u8]) {
    let (name, text) = match str::from_utf8(value) {
        Ok(text) => ("value", text.to_owned()),
        Err(_) => ("value_b64", BASE64_STANDARD.encode(value)),
    };
    object.insert(name.to_owned(), Value::String(text));
}

/// A key with its metadata, and with its value if `content` includes values.
#[must_use]
pub fn entry(entry: EntryRef<'_>, content: Content) -> Map<String, Value> {
    let mut object = Map::new();
    json_key(&mut object, entry.key);
    if content == Content::KeysAndValues {
        json_value(&mut object, entry.value);
    }
    object.insert("create_revision".to_owned(), json!(entry.state.create_revision.0));
    object.insert("mod_revision".to_owned(), json!(entry.state.mod_revision.0));
    object.insert("version".to_owned(), json!(entry.state.version));
    object.extend(entry.lease.map(|id| ("lease".to_owned(), json!(id.to_string()))));
    object
}

/// The change that has left a key as `after`, in the given minute since 1970. A deleted key has
/// version 0.
#[must_use]
pub fn change(after: EntryRef<'_>, minute: Option<u32>) -> Map<String, Value> {
    let (kind, content) = match after.state.version {
        0 => ("delete", Content::KeysOnly),
        _ => ("put", Content::KeysAndValues),
    };
    let mut object = Map::from_iter([("type".to_owned(), json!(kind))]);
    object.extend(entry(after, content));
    object.insert("time".to_owned(), json!(minute.map(|it| utc_time(i64::from(it) * 60))));
    object
}

/// A row of `kvctl du`.
#[must_use]
pub fn usage_row(row: &UsageRow) -> Map<String, Value> {
    let kind = match row.kind {
        RowKind::Prefix => "prefix",
        RowKind::Key => "key",
        RowKind::Others => "others",
    };
    let mut object = Map::new();
    json_bytes(&mut object, "name", &row.name);
    object.insert("kind".to_owned(), kind.into());
    let Usage { keys, live_bytes, history_bytes } = row.usage;
    let numbers = [
        ("depth", row.depth.into()),
        ("keys", keys),
        ("live_bytes", live_bytes),
        ("history_bytes", history_bytes),
    ];
    object.extend(numbers.map(|(name, number)| (name.to_owned(), number.into())));
    object
}

/// A slow disk or link.
#[must_use]
pub fn finding(Finding { server, cause, message }: &Finding) -> Value {
    json!({ "server": server, "kind": cause.name(), "message": message })
}

/// The latency of one member's disk, and of its links if it is the leader.
#[must_use]
pub fn latency(report: &LatencyReport) -> Value {
    let round_trip = |(id, it): &(String, Latency)| (id.clone(), json!(it.recent_us));
    json!({
        "sync_us": report.sync.map(|sync| sync.recent_us),
        "sync_hanging_us": report.hang().map(|_| report.sync_pending_us),
        "round_trip_us": report.round_trips.iter().map(round_trip).collect::<Map<_, _>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_that_are_not_utf8_have_their_own_fields() {
        for (bytes, expected) in [
            (b"a4", json!({ "key": "a4", "value": "a4" })),
            (b"\xff\x00", json!({ "key_hex": "ff00", "value_b64": "/wA=" })),
        ] {
            let mut object = Map::new();
            json_key(&mut object, bytes);
            json_value(&mut object, bytes);
            assert_eq!(Value::Object(object), expected);
        }
    }
}
