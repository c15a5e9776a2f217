//! The lines of the audit log. `docs/operating/ZONES_AND_TENANTS.md` describes their fields.

use std::fmt::Write;

use data_encoding::HEXLOWER;
use serde_json::{Map, Value, json};

use crate::activity::description::{Description, Outcome};
use crate::activity::holders::Identity;
use crate::clock;
use crate::service::Effect;
use crate::store::Keys;

/// A line has this much of a key or of an administrative request's arguments, and about this much
/// of all keys.
const KEY_BYTES_MAX: usize = 1024;
const KEYS_BYTES_MAX: usize = 64 << 10;

/// What a key takes in a line besides its bytes.
const KEY_OVERHEAD_BYTES: usize = 32;

/// A request with many keys gets several lines, so that it cannot hide one of them. A request that
/// was not applied names only its first key, so that it cannot fill the log.
pub(super) fn request(server: &str, identity: &Identity, request: &Description) -> Vec<String> {
    let (fields, all) = (fields(server, identity, request), &request.subject.keys);
    let is_rejected =
        matches!(&request.outcome, Outcome::Failed(it) if it.effect == Effect::NotApplied);
    let shown = all.get(..1).filter(|_| is_rejected).unwrap_or(all);
    let mut bytes = 0;
    let fits = |_: &(&str, Keys), (_, keys): &(&str, Keys)| {
        bytes += keys.bytes().min(2 * KEY_BYTES_MAX) + KEY_OVERHEAD_BYTES;
        bytes *= usize::from(bytes <= KEYS_BYTES_MAX);
        bytes > 0
    };
    let lines = shown.chunk_by(fits).enumerate().map(|(number, part)| {
        let mut line = fields.clone();
        line.insert("keys".into(), part.iter().map(|(verb, keys)| keys_json(verb, keys)).collect());
        line.extend((number > 0).then(|| ("continued".to_owned(), true.into())));
        let omitted = all.len() - shown.len();
        line.extend((omitted > 0).then(|| ("omitted_keys".to_owned(), omitted.into())));
        finish(line)
    });
    if shown.is_empty() { vec![finish(fields)] } else { lines.collect() }
}

fn fields(server: &str, (user, address): &Identity, request: &Description) -> Map<String, Value> {
    let Description { subject, outcome, bytes, took_us, .. } = request;
    let mut line = head(server, subject.operation);
    let mut add = |name: &str, value: Value| drop(line.insert(name.to_owned(), value));
    add("user", json!(Some(user).filter(|user| !user.is_empty())));
    add("address", json!(address.map(|address| address.to_string())));
    add("result", outcome.name().into());
    subject.lease.iter().for_each(|lease| add("lease", lease.to_string().into()));
    match outcome {
        Outcome::Ok(Some(revision)) => add("revision", revision.0.into()),
        Outcome::Granted(lease) => add("lease", lease.to_string().into()),
        Outcome::Failed(error) => add("error", error.message.lines().next().into()),
        Outcome::Ok(None) | Outcome::Unchanged | Outcome::Cancelled => {}
    }
    if let Some(detail) = &subject.detail {
        add("detail", detail.get(..detail.floor_char_boundary(KEY_BYTES_MAX)).into());
    }
    add("bytes", (*bytes).into());
    add("took_us", (*took_us).into());
    line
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
            Err(_) => object.insert(format!("{name}_hex"), HEXLOWER.encode(shown).into()),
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
