//! What one line of an import says.

use bytes::Bytes;
use kvstore::store::command::CommandLimits;
use serde_json::Value;

use crate::commands::json_fields::{take_key, take_value};
use crate::output::visible_short;

/// The cluster that a key is written to gives it these anew.
const IGNORED_FIELDS: [&str; 4] = ["create_revision", "mod_revision", "version", "revision"];

/// The content of a line.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Record {
    /// A key to write.
    Set { key: Bytes, value: Bytes },
    /// A key with a lease. Without its owner it would never expire, so it is skipped.
    Leased,
    /// An empty line.
    Blank,
}

/// Reads a line, or says what is wrong with it.
pub(super) fn parse(line: &str, limits: &CommandLimits) -> Result<Record, String> {
    if line.trim().is_empty() {
        return Ok(Record::Blank);
    }
    let Value::Object(mut fields) = serde_json::from_str(line).map_err(syntax_error)? else {
        return Err("expected a JSON object".to_owned());
    };
    let key = take_key(&mut fields, "key")?;
    let value = take_value(&mut fields)?;
    if fields.remove("lease").is_some_and(|lease| is_lease(&lease)) {
        return Ok(Record::Leased);
    }
    // Such a field may change what the others mean: Consul's `flags` come with values in base64.
    if let Some(name) = fields.keys().find(|name| !IGNORED_FIELDS.contains(&name.as_str())) {
        return Err(format!(
            "unknown field `{}`\nhint: remove the field, or import the file with the release that \
             exported it",
            visible_short(name.as_bytes())
        ));
    }
    if key.is_empty() {
        return Err("the key is empty".to_owned());
    }
    let sizes =
        [("key", key.len(), limits.key_bytes_max), ("value", value.len(), limits.value_bytes_max)];
    match sizes.into_iter().find(|(_, bytes, max)| *bytes as u64 > u64::from(*max)) {
        Some((name, bytes, max)) => {
            Err(format!("the {name} is too large: {bytes} bytes (limit {max}, {name}_bytes_max)"))
        }
        None => Ok(Record::Set { key, value }),
    }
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
