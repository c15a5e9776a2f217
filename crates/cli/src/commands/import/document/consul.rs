//! Consul's export, in which keys are text and values are base64:
//! `[{"key":"p","flags":0,"value":"ODA4MQ=="}]`. Its HTTP API capitalizes the fields, and has more.

use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};

use serde::de::DeserializeSeed;
use serde::{Deserialize, Deserializer};

use super::{Dialect, Entries, EntryList, Integer, from_base64};
use crate::commands::import::record::Record;
use crate::output::visible_short;

/// How many keys with a replacement character are compared with later keys.
const LOSSY_KEYS_MAX: usize = 100_000;

/// The flags with which Consul's clients mark the keys of locks and semaphores: `LockFlagValue` and
/// `SemaphoreFlagValue` of its Go package `api`.
const LOCK_FLAGS: [u64; 2] = [0x2ddc_cbc0_58a5_0c18, 0xe0f6_9a2b_aa41_4de0];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Pair {
    #[serde(alias = "Key")]
    key: String,
    /// It is required, because in an array from another source the values may be plain text.
    #[serde(alias = "Flags")]
    flags: Integer,
    #[serde(alias = "Value")]
    value: Option<String>,
    #[serde(alias = "Namespace")]
    namespace: Option<String>,
    #[serde(alias = "Partition")]
    partition: Option<String>,
    /// The session that holds the key as a lock.
    #[serde(rename = "Session")]
    session: Option<String>,
    #[serde(default, rename = "LockIndex")]
    _lock_index: Integer,
    #[serde(default, rename = "CreateIndex")]
    _create_index: Integer,
    #[serde(default, rename = "ModifyIndex")]
    _modify_index: Integer,
}

pub(super) struct Consul<'a> {
    entries: Entries<'a>,
    /// The partition and the namespace of the first entry.
    scope: Option<[Option<String>; 2]>,
    /// Consul exports U+FFFD for each byte of a key that is not UTF-8, so different keys can get
    /// the same name. These are the hashes of such names in the current document.
    lossy_keys: HashSet<u64>,
    hasher: RandomState,
    lossy_count: u64,
}

impl<'a> Consul<'a> {
    pub(super) fn new(entries: Entries<'a>) -> Consul<'a> {
        let (lossy_keys, hasher) = Default::default();
        Consul { entries, scope: None, lossy_keys, hasher, lossy_count: 0 }
    }

    fn check_distinct(&mut self, key: &str) -> Result<(), String> {
        if !key.contains(char::REPLACEMENT_CHARACTER) {
            return Ok(());
        }
        self.lossy_count += 1;
        let hash = self.hasher.hash_one(key);
        if self.lossy_keys.contains(&hash) {
            return Err(format!(
                "Consul has exported different keys as `{}`, because they are not UTF-8\nhint: \
                 rename these keys in Consul or in the file",
                visible_short(key.as_bytes())
            ));
        }
        if self.lossy_keys.len() < LOSSY_KEYS_MAX {
            self.lossy_keys.insert(hash);
        }
        Ok(())
    }
}

impl<'a> Dialect<'a> for Consul<'a> {
    type Entry = Pair;
    const HINT: &'static str = "import the whole output of `consul kv export` or `etcdctl get -w \
        json`; convert another array with `jq -c '.[]'` only if its keys and values are plain text";

    fn entries(&mut self) -> &mut Entries<'a> {
        &mut self.entries
    }

    fn read_document<'de, D: Deserializer<'de>>(&mut self, json: D) -> Result<(), D::Error> {
        self.lossy_keys.clear();
        EntryList(self).deserialize(json)
    }

    fn accept(&mut self, pair: Pair) -> Result<(), String> {
        // A resumed import must still notice a collision with an entry that it skips.
        let scope = [pair.partition, pair.namespace];
        if *self.scope.get_or_insert_with(|| scope.clone()) != scope {
            return Err("the keys are from several namespaces or partitions, so their names may \
                collide\nhint: import each namespace separately"
                .to_owned());
        }
        self.check_distinct(&pair.key)?;
        if self.entries.is_skipped() {
            return Ok(());
        }
        // The comparison has the precision of jq's numbers.
        let is_lock = LOCK_FLAGS.map(|flags| flags as f64).contains(&(pair.flags.0 as f64));
        if is_lock || pair.session.is_some_and(|session| !session.is_empty()) {
            (self.entries.emit)(Record::Lock);
            return Ok(());
        }
        if pair.flags.0 != 0 && !self.entries.rules.drops_flags {
            return Err(format!(
                "`{}` has the flags {}, which kvctl cannot store\nhint: to import the keys without \
                 their flags, add --drop-flags",
                visible_short(pair.key.as_bytes()),
                pair.flags.0
            ));
        }
        let value = from_base64("value", pair.value.as_deref())?;
        (self.entries.emit)(self.entries.rules.set(pair.key.into(), value)?);
        Ok(())
    }

    fn finish(self) -> Result<Vec<String>, String> {
        let what = "U+FFFD in the name, which Consul exports for bytes that are not UTF-8";
        Ok(match self.lossy_count {
            0 => Vec::new(),
            1 => vec![format!("1 key has {what}")],
            count => vec![format!("{count} keys have {what}")],
        })
    }
}
