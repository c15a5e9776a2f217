//! Keys and values in JSON input, in the fields that JSON output has for them.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use data_encoding::HEXLOWER_PERMISSIVE;
use kvhttp::json::json_key;
use serde_json::{Map, Value};

/// Takes the field `name`, or the same with `_hex`.
pub(super) fn take_key(fields: &mut Map<String, Value>, name: &str) -> Result<Bytes, String> {
    let decode = |text: &str| HEXLOWER_PERMISSIVE.decode(text.as_bytes()).ok();
    take_bytes(fields, name, &format!("{name}_hex"), decode)
}

/// Takes `value` or `value_b64`.
pub(super) fn take_value(fields: &mut Map<String, Value>) -> Result<Bytes, String> {
    take_bytes(fields, "value", "value_b64", |text| STANDARD.decode(text).ok())
}

/// The bytes of the field `plain` or of the field `encoded`; exactly one must be there.
fn take_bytes(
    fields: &mut Map<String, Value>,
    plain: &str,
    encoded: &str,
    decode: fn(&str) -> Option<Vec<u8>>,
) -> Result<Bytes, String> {
    let mut take = |name| fields.remove(name).filter(|value| !value.is_null());
    match (take(plain), take(encoded)) {
        (Some(Value::String(text)), None) => Ok(text.into()),
        (Some(_), None) => Err(format!("`{plain}` must be a string\nhint: put it in quotes")),
        (None, Some(text)) => text.as_str().and_then(decode).map(Bytes::from).ok_or_else(|| {
            format!("cannot decode `{encoded}`\nhint: use `{plain}` for plain text")
        }),
        (Some(_), Some(_)) => {
            Err(format!("both `{plain}` and `{encoded}` are set\nhint: remove one of them"))
        }
        (None, None) => Err(format!("missing field `{plain}` or `{encoded}`")),
    }
}

/// An object with `key` or `key_hex`, as [`take_key`] reads it.
pub(crate) fn key_json(key: &[u8]) -> Value {
    let mut object = Map::new();
    json_key(&mut object, key);
    object.into()
}
