//! The URLs at which the members serve HTTP clients. They are replicated, so that any member can
//! list them all.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};

use super::codec;
use super::command::Words;

/// The maximum number of URLs of one member.
pub const CLIENT_URLS_MAX: usize = 16;

/// The maximum length of a URL, and of a server id in a [`MemberKey`].
pub const CLIENT_URL_BYTES_MAX: usize = 512;

/// The maximum number of members with URLs: twice the size of the largest cluster, because the
/// leader deletes the URLs of a removed member only after the removal.
const MEMBERS_MAX: usize = 128;

/// Identifies a member. The store is also built without the `raft` crate, which has its own type.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MemberKey {
    /// The server's id.
    #[serde(deserialize_with = "short_text")]
    pub id: String,
    /// The incarnation of its data directory.
    pub incarnation: u64,
}

/// The URLs of one member, within the size limits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct UrlList(Vec<String>);

/// The URLs of all members that have any.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientUrls(Arc<BTreeMap<MemberKey, UrlList>>);

impl UrlList {
    /// `None` if there are too many URLs, or if one is too long.
    #[must_use]
    pub fn new(urls: Vec<String>) -> Option<UrlList> {
        let is_short = |url: &String| url.len() <= CLIENT_URL_BYTES_MAX;
        (urls.len() <= CLIENT_URLS_MAX && urls.iter().all(is_short)).then_some(UrlList(urls))
    }

    /// The URLs, in the order in which the member has listed them.
    #[must_use]
    pub fn as_slice(&self) -> &[String] {
        &self.0
    }
}

impl<'de> Deserialize<'de> for UrlList {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<UrlList, D::Error> {
        let urls = codec::at_most::<CLIENT_URLS_MAX, _, _>(deserializer)?;
        UrlList::new(urls).ok_or_else(|| D::Error::custom("a client URL is too long"))
    }
}

fn short_text<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    match <&str>::deserialize(deserializer)? {
        text if text.len() <= CLIENT_URL_BYTES_MAX => Ok(text.to_owned()),
        _ => Err(D::Error::custom("a server id is too long")),
    }
}

impl fmt::Display for UrlList {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.is_empty() {
            true => formatter.write_str("none"),
            false => Words(self.0.join(",").as_bytes()).fmt(formatter),
        }
    }
}

impl ClientUrls {
    /// The URLs of a member. The list is empty if the member has published none.
    #[must_use]
    pub fn of(&self, id: &str, incarnation: u64) -> &[String] {
        let found = self.iter().find(|(key, _)| key.incarnation == incarnation && key.id == id);
        found.map_or(&[], |(_, urls)| urls.as_slice())
    }

    /// All members that have URLs, in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = (&MemberKey, &UrlList)> {
        self.0.iter()
    }

    /// Replaces the URLs of a member. A new member is ignored while the table is full. It announces
    /// its URLs again later.
    pub fn set(&mut self, member: &MemberKey, urls: &UrlList) {
        let table = Arc::make_mut(&mut self.0);
        if urls.0.is_empty() {
            table.remove(member);
        } else if table.len() < MEMBERS_MAX || table.contains_key(member) {
            table.insert(member.clone(), urls.clone());
        }
    }
}

#[cfg(feature = "server")]
impl ClientUrls {
    /// An empty table adds nothing, so that the digests of earlier snapshots stay valid.
    pub(super) fn digest(&self, digest: &mut super::digest::Digest) {
        for (member, urls) in self.iter() {
            digest.bytes(member.id.as_bytes());
            digest.word(member.incarnation);
            digest.word(urls.0.len() as u64);
            urls.0.iter().for_each(|url| digest.bytes(url.as_bytes()));
        }
    }

    /// An upper bound of the size of its snapshot records.
    pub(super) fn records_bytes_max(&self) -> u64 {
        // The record's length and kind, the incarnation and the number of URLs.
        const FIXED_BYTES: usize = 4 + 1 + 10 + 1;
        let record_bytes = |(member, urls): (&MemberKey, &UrlList)| {
            let texts = urls.0.iter().chain([&member.id]);
            FIXED_BYTES + texts.map(|text| 2 + text.len()).sum::<usize>()
        };
        self.iter().map(record_bytes).sum::<usize>() as u64
    }
}
