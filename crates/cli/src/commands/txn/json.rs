//! The JSON form of a transaction. An unknown or repeated field is refused: to skip it could drop a
//! condition.

use std::fmt;

use kvstore::store::txn::{Branch, Comparison, Operand, TxnOperation};
use kvstore::{Keys, Revision};
use serde::de::{DeserializeOwned, Error as _, MapAccess, Visitor};
use serde::{Deserialize, Deserializer as _};
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use super::builder::{self, Builder, GetOptions, LeaseOptions, Mistake};
use crate::commands::json_fields::{take_key, take_value};
use crate::output::visible_short;

const KEY_FIELDS: [&str; 4] = ["key", "prefix", "from", "to"];
const COMPARED_FIELDS: [&str; 6] =
    ["value", "value_b64", "version", "create_revision", "mod_revision", "lease"];

/// The entries stay slices of the text, so that their places are known.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Document<'a> {
    #[serde(borrow, rename = "if")]
    comparisons: Vec<&'a RawValue>,
    #[serde(borrow)]
    then: Vec<&'a RawValue>,
    #[serde(borrow, rename = "else")]
    otherwise: Vec<&'a RawValue>,
}

pub(super) fn parse(text: &str) -> Result<Builder, Mistake> {
    if let Some(rest) = text.trim_start().strip_prefix('[') {
        let expected = r#"a transaction must be one object: {"if": [...], "then": [...]}"#;
        return Err(Mistake::new(text.len() - rest.len() - 1, expected));
    }
    let document: Document<'_> = serde_json::from_str(text).map_err(|it| located(text, 0, &it))?;
    let read = |entry: &RawValue| {
        let offset = entry.get().as_ptr().addr() - text.as_ptr().addr();
        let fields = entry.deserialize_map(Fields::default());
        fields.map(|fields| (offset, fields)).map_err(|it| located(entry.get(), offset, &it))
    };
    let mut builder = Builder::default();
    for entry in document.comparisons {
        let (offset, fields) = read(entry)?;
        builder.compare(offset, comparison(fields).map_err(|it| Mistake::new(offset, it))?)?;
    }
    for (branch, entries) in [(Branch::Then, document.then), (Branch::Else, document.otherwise)] {
        for entry in entries {
            let (offset, fields) = read(entry)?;
            let operation = operation(fields).map_err(|text| Mistake::new(offset, text))?;
            builder.push(offset, branch, operation)?;
        }
    }
    Ok(builder)
}

/// An error of the parser in a part of the input that begins at `start`.
fn located(part: &str, start: usize, error: &serde_json::Error) -> Mistake {
    let lines = part.split_inclusive('\n').take(error.line().saturating_sub(1));
    let offset = lines.map(str::len).sum::<usize>() + error.column().saturating_sub(1);
    let text = error.to_string();
    let text = text.rsplit_once(" at line ").map_or(text.as_str(), |(text, _)| text);
    let remedy = match error.is_syntax() {
        true => {
            "\nhint: JSON requires straight double quotes, and allows no comments or trailing \
             commas"
        }
        false => "",
    };
    Mistake::new(start + offset, text.replace(char::is_control, " ") + remedy)
}

fn comparison(mut fields: Fields) -> Result<Comparison, String> {
    fields.refuse_unknown(&[&["relation"], COMPARED_FIELDS.as_slice()].concat())?;
    let keys = fields.take_keys()?;
    let sign: Option<String> = fields.take("relation", "a string")?;
    let relation = builder::relation(sign.as_deref().unwrap_or("="))?;
    if fields.0.len() != 1 {
        return Err(format!("a comparison needs exactly one of {}", COMPARED_FIELDS.join(", ")));
    }
    let operand = if let Some(version) = fields.take_number("version")? {
        Operand::Version(version)
    } else if let Some(revision) = fields.take_number("create_revision")? {
        Operand::CreateRevision(Revision(revision))
    } else if let Some(revision) = fields.take_number("mod_revision")? {
        Operand::ModRevision(Revision(revision))
    } else if let Some(id) = fields.take::<String>("lease", "a string, such as \"0\"")? {
        Operand::Lease(builder::lease_id(&id)?)
    } else {
        Operand::Value(take_value(&mut fields.0)?)
    };
    Ok(Comparison { keys, relation, operand })
}

fn operation(mut fields: Fields) -> Result<TxnOperation, String> {
    match fields.take::<String>("op", "a string")?.as_deref() {
        Some("get") => {
            fields.refuse_unknown(&["limit", "keys_only", "count", "reverse"])?;
            let options = GetOptions {
                limit: fields.take_number("limit")?,
                keys_only: fields.take_flag("keys_only")?,
                count: fields.take_flag("count")?,
                reverse: fields.take_flag("reverse")?,
            };
            Ok(options.into_operation(fields.take_keys()?)?)
        }
        Some("set" | "put") => {
            fields.refuse_unknown(&["value", "value_b64", "ttl", "lease", "keep_lease"])?;
            let Keys::Key(key) = fields.take_keys()? else {
                return Err("a set writes a single key\nhint: specify it in `key`".to_owned());
            };
            let options = LeaseOptions {
                ttl: fields
                    .0
                    .remove("ttl")
                    .map(|it| it.as_str().map_or(it.to_string(), str::to_owned)),
                lease: fields.take("lease", "a string")?,
                keep_lease: fields.take_flag("keep_lease")?,
            };
            Ok(TxnOperation::Set {
                key,
                value: take_value(&mut fields.0)?,
                lease: options.parse()?,
            })
        }
        Some("del" | "delete") => {
            fields.refuse_unknown(&[])?;
            fields.take_keys().map(TxnOperation::Delete)
        }
        _ => Err(r#"an operation requires "op": "get", "set" or "del""#.to_owned()),
    }
}

/// The fields of an entry that have not been taken yet. One that is null counts as absent.
#[derive(Default)]
struct Fields(Map<String, Value>);

impl Fields {
    /// `known` are the fields beside those that name keys.
    fn refuse_unknown(&self, known: &[&str]) -> Result<(), String> {
        let names_keys =
            |name: &str| KEY_FIELDS.contains(&name.strip_suffix("_hex").unwrap_or(name));
        match self.0.keys().find(|name| !names_keys(name) && !known.contains(&name.as_str())) {
            Some(name) => Err(format!(
                "unknown field `{}`, expected one of {}",
                visible_short(name.as_bytes()),
                [KEY_FIELDS.as_slice(), known].concat().join(", ")
            )),
            None => Ok(()),
        }
    }

    fn take<T: DeserializeOwned>(&mut self, name: &str, kind: &str) -> Result<Option<T>, String> {
        let value = self.0.remove(name).map(serde_json::from_value).transpose();
        value.map_err(|_| format!("`{name}` must be {kind}"))
    }

    fn take_number(&mut self, name: &str) -> Result<Option<u64>, String> {
        self.take(name, "an integer without quotes, such as 17")
    }

    fn take_flag(&mut self, name: &str) -> Result<bool, String> {
        self.take(name, "true or false").map(Option::unwrap_or_default)
    }

    fn take_keys(&mut self) -> Result<Keys, String> {
        let [key, prefix, from, to] = KEY_FIELDS.map(|name| {
            let is_given = self.0.contains_key(name) || self.0.contains_key(&format!("{name}_hex"));
            is_given.then(|| take_key(&mut self.0, name))
        });
        match (key, prefix, from, to) {
            (Some(key), None, None, None) => Ok(Keys::Key(key?)),
            (None, Some(prefix), None, None) => Ok(Keys::Prefix(prefix?)),
            (None, None, Some(from), Some(to)) => Ok(Keys::range(from?..to?)),
            _ => Err("expected exactly one of `key`, `prefix`, or `from` with `to`".to_owned()),
        }
    }
}

impl<'de> Visitor<'de> for Fields {
    type Value = Fields;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Fields, A::Error> {
        while let Some((name, value)) = map.next_entry::<String, Value>()? {
            if self.0.insert(name.clone(), value).is_some() {
                return Err(A::Error::custom(format!("duplicate field `{name}`")));
            }
        }
        self.0.retain(|_, value| !value.is_null());
        Ok(self)
    }
}
