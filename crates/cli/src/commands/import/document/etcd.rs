//! etcd's responses to a get, in which keys and values are base64:
//! `{"header":{...},"kvs":[{"key":"cA==","value":"ODA4MQ==",...}],"more":true,"count":2}`.

use std::fmt;

use kvstore::LeaseId;
use serde::de::{DeserializeSeed, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

use super::{Dialect, Entries, EntryList, Integer, from_base64};
use crate::commands::import::record::Record;
use crate::output::visible_short;

/// The memory for the entries that precede the first value.
const WITHHELD_BYTES_MAX: usize = 16 << 20;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct KeyValue {
    key: String,
    /// etcd omits an empty value.
    value: Option<String>,
    #[serde(default)]
    lease: Integer,
    #[serde(default, rename = "create_revision", alias = "createRevision")]
    _create_revision: Integer,
    #[serde(default, rename = "mod_revision", alias = "modRevision")]
    _mod_revision: Integer,
    #[serde(default, rename = "version")]
    _version: Integer,
}

pub(super) struct Etcd<'a> {
    entries: Entries<'a>,
    /// The output of `--keys-only` looks like keys with empty values, and importing it would erase
    /// data. Records therefore wait here until an entry has a value. `None` from then until the
    /// next response.
    withheld: Option<Vec<Record>>,
    withheld_bytes: usize,
    /// The `more` of the last response. In earlier ones, it is a normal part of pagination.
    is_partial: bool,
}

impl<'a> Etcd<'a> {
    pub(super) fn new(entries: Entries<'a>) -> Etcd<'a> {
        Etcd { entries, withheld: None, withheld_bytes: 0, is_partial: false }
    }

    fn release(&mut self) {
        self.withheld_bytes = 0;
        self.withheld.take().into_iter().flatten().for_each(&mut self.entries.emit);
    }

    fn keys_only(count: u64) -> String {
        let keys = match count {
            1 => "the only key of a response has no value".to_owned(),
            _ => format!("none of {count} keys has a value"),
        };
        format!(
            "{keys}, as in the output of `etcdctl get --keys-only`\n\
             hint: export the keys without --keys-only, or pass --allow-empty-values if the values \
             are empty"
        )
    }
}

impl<'a> Dialect<'a> for Etcd<'a> {
    type Entry = KeyValue;
    const HINT: &'static str = "import the output of `etcdctl get PREFIX --prefix -w json`";

    fn entries(&mut self) -> &mut Entries<'a> {
        &mut self.entries
    }

    fn read_document<'de, D: Deserializer<'de>>(&mut self, json: D) -> Result<(), D::Error> {
        self.deserialize(json)
    }

    fn accept(&mut self, entry: KeyValue) -> Result<(), String> {
        if entry.value.is_some() {
            self.release();
        }
        if self.entries.is_skipped() {
            return Ok(());
        }
        let key = from_base64("key", Some(&entry.key))?;
        let record = match entry.lease {
            Integer(0) => {
                self.entries.rules.set(key, from_base64("value", entry.value.as_deref())?)?
            }
            Integer(id) => Record::leased(&key, u64::try_from(id).ok().and_then(LeaseId::new)),
        };
        let Some(withheld) = &mut self.withheld else {
            (self.entries.emit)(record);
            return Ok(());
        };
        withheld.push(record);
        self.withheld_bytes += size_of::<Record>() + entry.key.len();
        match self.withheld_bytes > WITHHELD_BYTES_MAX {
            true => Err(Etcd::keys_only(withheld.len() as u64)),
            false => Ok(()),
        }
    }

    fn finish(self) -> Result<Vec<String>, String> {
        if self.is_partial && !self.entries.rules.allows_partial {
            return Err("the input has only some of the requested keys (`\"more\":true`)\nhint: \
                export the keys without --limit, or pass --allow-partial"
                .to_owned());
        }
        Ok(Vec::new())
    }
}

impl<'de> DeserializeSeed<'de> for &mut Etcd<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<(), D::Error> {
        json.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for &mut Etcd<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("etcd's response to a get")
    }

    /// `jq --slurp` puts the responses into an array.
    fn visit_seq<S: SeqAccess<'de>>(self, mut responses: S) -> Result<(), S::Error> {
        while responses.next_element_seed(&mut *self)?.is_some() {
            self.entries.progress.end_entry();
        }
        Ok(())
    }

    fn visit_map<M: MapAccess<'de>>(self, mut fields: M) -> Result<(), M::Error> {
        let entries_before = self.entries.count;
        let (mut count, mut has_list) = (Integer::default(), false);
        self.is_partial = false;
        if !self.entries.rules.allows_empty_values {
            self.withheld.get_or_insert_default();
        }
        while let Some(name) = fields.next_key::<String>()? {
            match name.as_str() {
                "header" => _ = fields.next_value::<IgnoredAny>()?,
                "count" => count = fields.next_value()?,
                "more" => self.is_partial = fields.next_value::<Option<bool>>()? == Some(true),
                "kvs" => {
                    has_list = true;
                    fields.next_value_seed(EntryList(&mut *self))?;
                }
                _ => {
                    return Err(self.entries.reject(format!(
                        "etcd's response to a get has no field `{}`\nhint: {}",
                        visible_short(name.as_bytes()),
                        Etcd::HINT
                    )));
                }
            }
        }
        if count.0 != 0 && !has_list {
            return Err(self.entries.reject(
                "the response has a count, but no keys\nhint: export the keys without `count_only`",
            ));
        }
        // Keys with a lease are skipped, so they erase nothing.
        if self.withheld.iter().flatten().any(|record| matches!(record, Record::Set { .. })) {
            let count = self.entries.count - entries_before;
            return Err(self.entries.reject(Etcd::keys_only(count)));
        }
        self.release();
        Ok(())
    }
}
