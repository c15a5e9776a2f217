//! The lines of the audit log. `docs/operating/CLIENTS.md` describes their fields.

use std::fmt::Write;

use serde_json::{Map, Value, json};

use crate::activity::description::{Description, Outcome};
use crate::activity::holders::Identity;
use crate::clock;
use crate::store::Keys;

/// A line has this much of a key, and this much of all keys.
const KEY_BYTES_MAX: usize = 1024;
const KEYS_BYTES_MAX: usize = 64 << 10;

/// What a key takes in a line besides its bytes.
const KEY_OVERHEAD_BYTES: usize = 32;

pub(super) fn request(server: &str, (user, address): &Identity, request: &Description) -> String {
    let Description { subject, outcome, bytes, took_us, .. } = request;
    let mut line = head(server, subject.operation);
    let mut add = |name: &str, value: Value| drop(line.insert(name.to_owned(), value));
    add("user", json!(Some(user).filter(|user| !user.is_empty())));
    add("address", json!(address.map(|address| address.to_string())));
    add("result", outcome.name().into());
    match outcome {
        Outcome::Ok(Some(revision)) => add("revision", revision.0.into()),
        Outcome::Failed(error) => add("error", error.message.lines().next().into()),
        Outcome::Ok(None) | Outcome::Unchanged | Outcome::Cancelled => {}
    }
    let mut keys_bytes = 0;
    let keys = Vec::from_iter(subject.keys.iter().map_while(|(verb, keys)| {
        keys_bytes += keys.bytes().min(2 * KEY_BYTES_MAX) + KEY_OVERHEAD_BYTES;
        (keys_bytes <= KEYS_BYTES_MAX).then(|| keys_json(verb, keys))
    }));
    if keys.len() < subject.keys.len() {
        add("omitted_keys", (subject.keys.len() - keys.len()).into());
    }
    if !keys.is_empty() {
        add("keys", keys.into());
    }
    subject.lease.iter().for_each(|lease| add("lease", lease.to_string().into()));
    subject.detail.iter().for_each(|detail| add("detail", detail.as_str().into()));
    add("bytes", (*bytes).into());
    add("took_us", (*took_us).into());
    finish(line)
}

/// The line that stands for `count` lines which were dropped.
pub(super) fn lost(server: &str, count: u64) -> String {
    let mut line = head(server, "lost");
    line.insert("lines".to_owned(), count.into());
    finish(line)
}

fn head(server: &str, operation: &str) -> Map<String, Value> {
    let time = clock::utc_time_with_ms(clock::unix_time());
    let fields = [("time", time.as_str()), ("server", server), ("operation", operation)];
    fields.into_iter().map(|(name, text)| (name.to_owned(), text.into())).collect()
}

fn keys_json(verb: &str, keys: &Keys) -> Value {
    let mut object = Map::from_iter([("operation".to_owned(), verb.into())]);
    let mut add = |name: &str, whole: &[u8]| {
        let shown = whole.get(..KEY_BYTES_MAX).unwrap_or(whole);
        match str::from_utf8(whole) {
            Ok(text) => {
                object.insert(name.into(), text.get(..text.floor_char_boundary(shown.len())).into())
            }
            Err(_) => object.insert(format!("{name}_hex"), hex(shown).into()),
        };
        if shown.len() < whole.len() {
            object.insert("truncated".to_owned(), true.into());
        }
    };
    match keys.as_prefix_if_possible() {
        Keys::Key(key) => add("key", &key),
        Keys::Prefix(prefix) => add("prefix", &prefix),
        Keys::Range(from, to) => {
            add("from", &from);
            to.iter().for_each(|to| add("to", to));
        }
    }
    object.into()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}

/// JSON allows some characters in a string that terminals and editors act on.
fn finish(line: Map<String, Value>) -> String {
    let json = Value::Object(line).to_string();
    let mut text = String::with_capacity(json.len() + 1);
    for character in json.chars() {
        match character {
            '\u{7f}'..='\u{9f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => {
                let _ = write!(text, "\\u{:04x}", u32::from(character));
            }
            _ => text.push(character),
        }
    }
    text + "\n"
}
