//! Finds the keys of etcd's v2 API, which a takeover would lose.
//!
//! The log has requests but not their results, and some results depend on the index of the v2
//! store, which releases of etcd count differently. This model therefore removes a key only if it
//! is certainly gone. A recursive delete always clears it, and a snapshot of etcd makes it exact.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kvhttp::replay::V2Request;
use kvstore::escape::visible_short;
use serde::Deserialize;

/// The directory of the v2 store that has the keys of clients.
const ROOT: &str = "/1/";

/// etcd ignores an expiration before the year 2000.
const EXPIRATION_NS_MIN: i128 = 946_684_800 * 1_000_000_000;

/// A refusal names at most this many keys and directories.
const NAMED_MAX: usize = 5;

const TAKE_SNAPSHOT: &str = "restart etcd once with --snapshot-count=1";

/// Every key that may exist, by its path in the v2 store. Directories are not keys.
#[derive(Debug, Default)]
pub(super) struct V2Keys(BTreeMap<Vec<u8>, Key>);

/// What is known about a key if it exists.
#[derive(Debug)]
struct Key {
    value: Option<Bytes>,
    /// It expires at this time at the latest.
    expiration_ns: i128,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct SavedStore {
    root: SavedNode,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct SavedNode {
    pub(super) path: String,
    pub(super) value: String,
    expire_time: String,
    /// `None` for a key.
    children: Option<BTreeMap<String, SavedNode>>,
}

/// The keys of the v2 store in a snapshot, which include etcd's own.
pub(super) fn saved_keys(json: &[u8]) -> Result<Vec<SavedNode>, String> {
    if json.is_empty() {
        return Ok(Vec::new());
    }
    let saved: SavedStore = serde_json::from_slice(json)
        .map_err(|error| format!("its last snapshot cannot be decoded: {error}"))?;
    let (mut nodes, mut keys) = (vec![saved.root], Vec::new());
    while let Some(mut node) = nodes.pop() {
        match node.children.take() {
            Some(children) => nodes.extend(children.into_values()),
            None => keys.push(node),
        }
    }
    Ok(keys)
}

impl V2Keys {
    /// The keys of clients among those of a snapshot.
    pub(super) fn new(saved: Vec<SavedNode>) -> V2Keys {
        let key = |SavedNode { path, value, expire_time, .. }| {
            let time_ns = expire_time.parse().map_or(0, jiff::Timestamp::as_nanosecond);
            (
                path.into_bytes(),
                Key { value: Some(value.into()), expiration_ns: expiration(time_ns) },
            )
        };
        V2Keys(saved.into_iter().filter(|it| it.path.starts_with(ROOT)).map(key).collect())
    }

    /// Applies a [write of keys](V2Request::key_write), which may have failed in etcd.
    pub(super) fn apply(&mut self, request: &V2Request) {
        match &*request.method {
            b"DELETE" => self.delete(request),
            b"PUT" => self.put(request),
            _ if request.is_directory => {}
            // The name of the new key is unknown. No request has a path that ends with a slash.
            _ => {
                let path = [&request.path, b"/".as_slice()].concat();
                let expiration_ns = expiration(request.expiration_ns.into());
                let key = self.0.entry(path).or_insert(Key { value: None, expiration_ns });
                key.expiration_ns = key.expiration_ns.max(expiration_ns);
            }
        }
    }

    fn put(&mut self, request: &V2Request) {
        let expiration_ns = expiration(request.expiration_ns.into());
        let is_create = request.must_exist == Some(false);
        // The request may prolong a key that a `POST` has named.
        let name_start = request.path.iter().rposition(|byte| *byte == b'/').map_or(0, |it| it + 1);
        let (directory, name) = request.path.split_at(name_start);
        if let Some(posted) = self.0.get_mut(directory)
            && name.iter().all(u8::is_ascii_digit)
        {
            posted.expiration_ns = posted.expiration_ns.max(expiration_ns);
        }
        let Some(key) = self.0.get_mut(&*request.path) else {
            let is_set = request.must_exist.is_none() && !is_conditional(request);
            if (is_create || is_set && !request.is_refresh) && !request.is_directory {
                let value = Some(request.value.clone());
                self.0.insert(request.path.to_vec(), Key { value, expiration_ns });
            }
            return;
        };
        // A create succeeds only if the key is gone, which this model may not know.
        match if is_create { None } else { key.meets_conditions(request) } {
            Some(false) => {}
            Some(true) if request.is_refresh => key.expiration_ns = expiration_ns,
            Some(true) => *key = Key { value: Some(request.value.clone()), expiration_ns },
            None => {
                key.value.take_if(|value| *value != request.value);
                key.expiration_ns = key.expiration_ns.max(expiration_ns);
            }
        }
    }

    fn delete(&mut self, request: &V2Request) {
        let path = &*request.path;
        if self.0.get(path).is_some_and(|key| key.meets_conditions(request) == Some(true)) {
            self.0.remove(path);
        }
        // etcd refuses to delete the root.
        if request.is_recursive && !is_conditional(request) && path.len() > ROOT.len() {
            // The digit 0 follows the slash in ASCII.
            let below = [path, b"/"].concat()..[path, b"0"].concat();
            self.0.extract_if(below, |_, _| true).for_each(drop);
        }
    }

    /// The reason to refuse the takeover, if a key may exist at this time.
    pub(super) fn problem(&self, now_ns: i128) -> Option<String> {
        let live = self.0.iter().filter(|(_, key)| key.expiration_ns > now_ns);
        let first_names = live.filter_map(|(path, _)| path.split(|byte| *byte == b'/').nth(2));
        let first_names = BTreeSet::from_iter(first_names);
        let named = first_names.iter().take(NAMED_MAX).map(|it| format!("/{}", visible_short(it)));
        let more = first_names.len().saturating_sub(NAMED_MAX);
        let named = Vec::from_iter(named.chain((more > 0).then(|| format!("and {more} more"))));
        (!named.is_empty()).then(|| {
            format!(
                "etcd has keys of the v2 API, which kvctl does not serve: {}; copy those that you \
                 need, and delete each with `ETCDCTL_API=2 etcdctl rm --recursive KEY` while etcd \
                 runs with --enable-v2; if they are already gone, {TAKE_SNAPSHOT}",
                named.join(", ")
            )
        })
    }

    /// The reason to refuse the takeover if the v2 store cannot be read.
    pub(super) fn unknown(why: &str) -> String {
        format!("etcd may have keys of the v2 API, and {why}; delete any, and {TAKE_SNAPSHOT}")
    }
}

impl Key {
    /// Whether the key has the value and the index that a request requires, if that is known.
    fn meets_conditions(&self, request: &V2Request) -> Option<bool> {
        let required = &request.previous_value;
        if !required.is_empty() && self.value.as_ref()? != required {
            return Some(false);
        }
        (request.previous_index == 0).then_some(true)
    }
}

fn is_conditional(request: &V2Request) -> bool {
    request.previous_index > 0 || !request.previous_value.is_empty()
}

fn expiration(time_ns: i128) -> i128 {
    if time_ns < EXPIRATION_NS_MIN { i128::MAX } else { time_ns }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const NOW_NS: i64 = 1_800_000_000 * 1_000_000_000;

    /// Parses requests such as `PUT /a value=1 previous=0`, separated by semicolons.
    fn has_keys_after(mut keys: V2Keys, requests: &'static str) -> bool {
        for line in requests.split_terminator("; ") {
            let mut words = line.split(' ');
            let method = words.next().unwrap().into();
            let path = format!("/1{}", words.next().unwrap().trim_end_matches('/')).into();
            let mut request = V2Request { method, path, ..Default::default() };
            for word in words {
                match word.split_once('=').unwrap_or((word, "")) {
                    ("value", value) => request.value = value.into(),
                    ("previous", value) => request.previous_value = value.into(),
                    ("index", index) => request.previous_index = index.parse().unwrap(),
                    ("exists", exists) => request.must_exist = exists.parse().ok(),
                    ("ttl", ttl) => request.expiration_ns = NOW_NS + ttl.parse::<i64>().unwrap(),
                    ("directory", _) => request.is_directory = true,
                    ("recursive", _) => request.is_recursive = true,
                    ("refresh", _) => request.is_refresh = true,
                    _ => panic!("{word}"),
                }
            }
            keys.apply(&request);
        }
        keys.problem(NOW_NS.into()).is_some()
    }

    #[test]
    fn a_key_that_may_exist_is_reported() {
        for requests in [
            "PUT /a",
            "POST /",
            "PUT /a/b; DELETE /a directory",
            "PUT /a; DELETE / recursive",
            "PUT /ab; PUT /a0; DELETE /a recursive",
            "PUT /a/b; DELETE /a recursive previous=1",
            "PUT /a value=1; DELETE /a previous=2",
            "PUT /a value=1; DELETE /a index=7",
            "PUT /a value=1; PUT /a value=2 index=7; DELETE /a previous=1",
            "PUT /a value=1; PUT /a value=2 exists=false; DELETE /a previous=2",
            "PUT /a value=1 ttl=-1; PUT /a value=2 exists=false",
            "PUT /a value=1; PUT /a previous=2 ttl=-1",
            "PUT /a ttl=-1; PUT /a refresh ttl=1",
            "POST /q ttl=-1; PUT /q/00000000000000000007 refresh ttl=1",
            "POST /q; POST /q ttl=-1; DELETE /q/00000000000000000007",
        ] {
            assert!(has_keys_after(V2Keys::default(), requests), "{requests}");
        }
    }

    #[test]
    fn a_key_that_was_deleted_or_has_expired_is_not_reported() {
        for requests in [
            "PUT /a directory; POST /a directory",
            "PUT /a/b; DELETE /a/b",
            "PUT /a/b/c; POST /a; DELETE /a recursive",
            "PUT /a exists=true; PUT /b previous=1; PUT /c refresh",
            "PUT /a value=1; PUT /a value=2 previous=1; DELETE /a previous=2",
            "PUT /a value=1; PUT /a refresh ttl=1; DELETE /a previous=1",
            "PUT /a; PUT /a ttl=-1; POST /q ttl=-1",
        ] {
            assert!(!has_keys_after(V2Keys::default(), requests), "{requests}");
        }
    }

    fn saved(expire_time: &str) -> String {
        let node = |path: &str, time: &str, children: &str| {
            format!(
                r#"{{"Path":"{path}","Value":"1","ExpireTime":"{time}","Children":{children}}}"#
            )
        };
        let parent =
            |path, child| node(path, "0001-01-01T00:00:00Z", &format!(r#"{{"":{child}}}"#));
        format!(r#"{{"Root":{}}}"#, parent("/", parent("/1", node("/1/a", expire_time, "null"))))
    }

    #[test]
    fn the_keys_of_a_snapshot_can_be_deleted_or_expire() {
        let keys = |time| V2Keys::new(saved_keys(saved(time).as_bytes()).unwrap());
        assert!(has_keys_after(keys("0001-01-01T00:00:00Z"), ""));
        assert!(has_keys_after(keys("2100-01-01T00:00:00.5+01:00"), ""));
        assert!(!has_keys_after(keys("2020-01-01T00:00:00.5+01:00"), ""));
        assert!(!has_keys_after(keys("0001-01-01T00:00:00Z"), "DELETE /a previous=1"));
    }

    proptest! {
        #[test]
        fn a_truncated_snapshot_is_an_error(end: prop::sample::Index) {
            let json = saved("0001-01-01T00:00:00Z");
            let end = 1 + end.index(json.len() - 1);
            prop_assert!(saved_keys(&json.as_bytes()[..end]).is_err());
        }
    }
}
