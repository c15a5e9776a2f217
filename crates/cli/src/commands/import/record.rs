//! The record that each line or entry of an import yields, and the parser of JSON Lines.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use kvstore::LeaseId;
use kvstore::store::command::CommandLimits;
use serde_json::Value;

use crate::commands::json_fields::{take_key, take_value};
use crate::commands::leased_keys::is_lock_key;
use crate::output::visible_short;

/// The maximum length of a line or an entry. The largest key and value fit, with every byte escaped
/// as `\u0000`.
pub(super) const RECORD_BYTES_MAX: usize = 10 << 20;

/// The cluster that a key is written to gives it these anew.
const IGNORED_FIELDS: [&str; 4] = ["create_revision", "mod_revision", "version", "revision"];

/// The content of a line or an entry.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Record {
    /// A key to write.
    Set { key: Bytes, value: Bytes },
    /// A key with a lease. Without its owner it would never expire, so it is skipped.
    Leased,
    /// The key of a lock. It is skipped too, but no data is lost.
    Lock,
    /// An empty line.
    Blank,
}

impl Record {
    /// The record of a key with a lease, whose ID may be unreadable.
    pub(super) fn leased(key: &[u8], lease: Option<LeaseId>) -> Record {
        if lease.is_some_and(|id| is_lock_key(key, id)) { Record::Lock } else { Record::Leased }
    }
}

/// Which records an import accepts.
#[derive(Clone)]
pub(super) struct Rules {
    pub(super) limits: CommandLimits,
    /// The number of the first line or entry to import.
    pub(super) from_line: u64,
    /// Whether etcd's output may lack all values.
    pub(super) allows_empty_values: bool,
    /// Whether etcd's output may end before its last page.
    pub(super) allows_partial: bool,
    /// Whether Consul's keys may lose their flags.
    pub(super) drops_flags: bool,
}

impl Rules {
    /// The record that sets a key, or the reason why the cluster would refuse it.
    pub(super) fn set(&self, key: Bytes, value: Bytes) -> Result<Record, String> {
        if key.is_empty() {
            return Err("the key is empty".to_owned());
        }
        let limits = &self.limits;
        let sizes = [
            ("key", key.len(), limits.key_bytes_max),
            ("value", value.len(), limits.value_bytes_max),
        ];
        match sizes.into_iter().find(|(_, bytes, max)| *bytes as u64 > u64::from(*max)) {
            Some((name, bytes, max)) => Err(format!(
                "the {name} is too large: {bytes} bytes (limit {max}, {name}_bytes_max)"
            )),
            None => Ok(Record::Set { key, value }),
        }
    }
}

/// Reads a line, or says what is wrong with it.
pub(super) fn parse(line: &str, rules: &Rules) -> Result<Record, String> {
    if line.trim().is_empty() {
        return Ok(Record::Blank);
    }
    let Value::Object(mut fields) = serde_json::from_str(line).map_err(syntax_error)? else {
        return Err("expected a JSON object".to_owned());
    };
    if fields.contains_key("flags") {
        return Err(
            "`flags` is a field of Consul's export, whose values are base64\nhint: import the \
            output of `consul kv export` unchanged, or restore its array with `jq --slurp .`"
                .to_owned(),
        );
    }
    let key = take_key(&mut fields, "key")?;
    let value = take_value(&mut fields)?;
    if let Some(lease) = fields.remove("lease").filter(is_lease) {
        return Ok(Record::leased(&key, lease.as_str().and_then(|id| id.parse().ok())));
    }
    // Such a field may change what the others mean.
    if let Some(name) = fields.keys().find(|name| !IGNORED_FIELDS.contains(&name.as_str())) {
        return Err(format!(
            "unknown field `{}`\nhint: remove the field, or import the file with the release that \
             exported it",
            visible_short(name.as_bytes())
        ));
    }
    rules.set(key, value)
}

/// Whether a line looks like an element of etcd's `kvs`. Its base64 would be stored without
/// decoding. In an export of kvctl, the value follows the key.
pub(super) fn resembles_etcd(line: &str) -> bool {
    let Ok(Value::Object(fields)) = serde_json::from_str(line) else { return false };
    let is_base64 = |name: &str| {
        fields.get(name).and_then(Value::as_str).is_some_and(|text| STANDARD.decode(text).is_ok())
    };
    fields.keys().take(2).eq(["key", "create_revision"]) && is_base64("key") && is_base64("value")
}

fn syntax_error(error: serde_json::Error) -> String {
    if error.is_eof() {
        return "incomplete JSON: the input is truncated, or an object spans several lines\nhint: \
            to put each object on one line, use `jq -c .`"
            .to_owned();
    }
    format!("invalid JSON: {}", error.to_string().replace(" line 1 column", " column"))
}

/// Null, zero and the empty string are what tools write for a key without a lease.
fn is_lease(lease: &Value) -> bool {
    match lease {
        Value::String(id) => id.bytes().any(|digit| digit != b'0'),
        other => !other.is_null() && *other != 0,
    }
}
