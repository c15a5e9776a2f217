//! The key in the path of a request, and the parameters in its query.

use bytes::Bytes;
use kvstore::store::Keys;
use kvstore::store::command::CommandLimits;
use kvstore::store::txn::TXN_LIST_MAX;
use kvstore::wire::request::Consistency;
use kvstore::{Fence, Revision};
use percent_encoding::percent_decode_str;

use super::error::{Error, quoted};

/// The only parameter that may be repeated.
const FENCE: &str = "fence";

/// Decodes the part of a path that names a key.
pub(super) fn decode_key(text: &str) -> Result<Bytes, Error> {
    if text.is_empty() {
        return Err(Error::usage("the key is empty; to list keys, use /v1/kv?prefix="));
    }
    // Clients and proxies remove such segments, so the path could name different keys on its way.
    if text.split('/').any(|segment| segment == "." || segment == "..") {
        return Err(Error::usage(
            "the path has a `.` or `..` segment; write the slashes of such a key as %2F",
        ));
    }
    let key = decode(text)?;
    Keys::Key(key.clone()).validate(&CommandLimits::default())?;
    Ok(key)
}

/// Decodes percent-encoding. The library alone would keep an invalid escape as text.
fn decode(text: &str) -> Result<Bytes, Error> {
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    if !text.split('%').skip(1).all(is_escape) {
        let text = quoted(text);
        return Err(Error::usage(format!("invalid percent-encoding in {text}; write % as %25")));
    }
    Ok(percent_decode_str(text).collect())
}

/// Parses a decimal number. `str::parse` would also accept a sign.
pub(super) fn decimal(text: &[u8]) -> Option<u64> {
    str::from_utf8(text).ok().filter(|_| text.iter().all(u8::is_ascii_digit))?.parse().ok()
}

/// The decoded parameters of a request.
#[derive(Debug)]
pub(super) struct Query(Vec<(&'static str, Bytes)>);

impl Query {
    /// Rejects unknown and repeated parameters, because a misspelled `ttl` or `fence` must not
    /// result in a write without one.
    pub(super) fn parse(text: &str, known: &[&'static str]) -> Result<Query, Error> {
        let mut query = Query(Vec::new());
        for pair in text.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let Some(&name) = known.iter().find(|known| **known == name) else {
                let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
                let name = quoted(name);
                return Err(Error::usage(format!("unknown parameter {name}; known here: {known}")));
            };
            if query.all(name).count() == if name == FENCE { TXN_LIST_MAX } else { 1 } {
                return Err(Error::usage(format!("the parameter `{name}` is given too often")));
            }
            query.0.push((name, decode(&value.replace('+', " "))?));
        }
        Ok(query)
    }

    fn all(&self, name: &str) -> impl Iterator<Item = &Bytes> {
        self.0.iter().filter(move |(given, _)| *given == name).map(|(_, value)| value)
    }

    pub(super) fn get(&self, name: &str) -> Option<&Bytes> {
        self.all(name).next()
    }

    /// A parameter that is true if it has no value.
    pub(super) fn flag(&self, name: &str) -> Result<bool, Error> {
        match self.get(name).map(Bytes::as_ref) {
            Some(b"" | b"true" | b"1") => Ok(true),
            Some(b"false" | b"0") | None => Ok(false),
            Some(value) => Err(invalid(name, value, "expected no value, true or false")),
        }
    }

    /// A parameter that is a number of at least `min`.
    pub(super) fn number(&self, name: &str, min: u64) -> Result<Option<u64>, Error> {
        let parse = |value: &Bytes| {
            let number = decimal(value).filter(|number| *number >= min);
            number.ok_or_else(|| invalid(name, value, format!("expected an integer from {min} up")))
        };
        self.get(name).map(parse).transpose()
    }

    /// As on the command line, revision 0 is the same as none.
    pub(super) fn revision(&self) -> Result<Option<Revision>, Error> {
        Ok(self.number("rev", 0)?.filter(|number| *number > 0).map(Revision))
    }

    pub(super) fn consistency(&self) -> Result<Consistency, Error> {
        Ok(if self.flag("stale")? { Consistency::Stale } else { Consistency::Linearizable })
    }

    /// The keys that `key` selects, or `prefix` narrowed by `start` and `end`.
    pub(super) fn keys(&self) -> Result<Option<Keys>, Error> {
        let bound = |name| self.get(name).filter(|key| !key.is_empty()).cloned();
        let (start, end) = (bound("start").unwrap_or_default(), bound("end"));
        let prefix = match self.key_or_prefix()? {
            keys if start.is_empty() && end.is_none() => return Ok(keys),
            Some(Keys::Prefix(prefix)) => prefix,
            Some(_) => return Err(Error::usage("use `start` and `end` with `prefix`, not `key`")),
            None => Bytes::new(),
        };
        Keys::Range(start.clone(), end.clone()).validate(&CommandLimits::default())?;
        Ok(Some(Keys::prefix_between(prefix, start, end)))
    }

    fn key_or_prefix(&self) -> Result<Option<Keys>, Error> {
        let keys = match (self.get("key").cloned(), self.get("prefix").cloned()) {
            (Some(_), Some(_)) => return Err(Error::usage("use `key` or `prefix`, not both")),
            (Some(key), None) => Keys::Key(key),
            (None, Some(prefix)) => Keys::Prefix(prefix),
            (None, None) => return Ok(None),
        };
        keys.validate(&CommandLimits::default())?;
        Ok(Some(keys))
    }

    pub(super) fn fences(&self) -> Result<Vec<Fence>, Error> {
        self.all(FENCE).map(|value| parse_text(FENCE, value, str::parse)).collect()
    }
}

/// Parses the value of a parameter that is text.
pub(super) fn parse_text<T, E: std::fmt::Display>(
    name: &str,
    value: &[u8],
    parse: impl Fn(&str) -> Result<T, E>,
) -> Result<T, Error> {
    let text = str::from_utf8(value).map_err(|_| invalid(name, value, "expected UTF-8"))?;
    parse(text).map_err(|problem| invalid(name, value, problem))
}

fn invalid(name: &str, value: &[u8], problem: impl std::fmt::Display) -> Error {
    Error::usage(format!("invalid value {} for `{name}`: {problem}", quoted(value)))
}
