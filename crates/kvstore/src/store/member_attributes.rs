//! The attributes that each member publishes: its full name, the scheme of its peer URL, and its
//! client URLs. They are replicated, so that any member can list them all.
//!
//! They are in the store and not in the Raft configuration, where every new URL would be a
//! membership change.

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

/// The maximum length of a member's full name.
pub const MEMBER_NAME_BYTES_MAX: usize = 512;

/// The maximum number of members with attributes: twice the size of the largest cluster, because
/// the leader deletes the attributes of a removed member only after the removal.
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

/// The attributes of one member, within the size limits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberAttributes {
    #[serde(deserialize_with = "short_name")]
    name: Option<String>,
    peer_has_tls: bool,
    client_urls: UrlList,
}

/// The attributes of all members that have any.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberTable(Arc<BTreeMap<MemberKey, MemberAttributes>>);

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

    fn has_tls(&self) -> bool {
        self.0.iter().any(|url| url.starts_with("https://"))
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

fn short_name<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    match Option::<&str>::deserialize(deserializer)? {
        Some(name) if name.len() > MEMBER_NAME_BYTES_MAX => {
            Err(D::Error::custom("a member name is too long"))
        }
        name => Ok(name.map(str::to_owned)),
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

impl MemberAttributes {
    /// The attributes of a member that has published none.
    pub const NONE: MemberAttributes =
        MemberAttributes { name: None, peer_has_tls: false, client_urls: UrlList(Vec::new()) };

    /// The attributes of the server `id`. `None` if the name is too long.
    #[must_use]
    pub fn new(id: &str, name: &str, peer_has_tls: bool, client_urls: UrlList) -> Option<Self> {
        let attributes = MemberAttributes {
            name: (name != id).then(|| name.to_owned()),
            peer_has_tls,
            client_urls,
        };
        (name.len() <= MEMBER_NAME_BYTES_MAX).then_some(attributes)
    }

    /// The member's full name, if it differs from its id.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        self.name.as_deref()
    }

    /// Whether the scheme of the member's peer URL is `https`.
    #[must_use]
    pub fn peer_has_tls(&self) -> bool {
        self.peer_has_tls
    }

    /// The URLs at which the member serves HTTP clients.
    #[must_use]
    pub fn client_urls(&self) -> &[String] {
        self.client_urls.as_slice()
    }

    /// The short form: the client URLs, if they imply the other attributes. Commands, messages,
    /// snapshots and the digest use it whenever it exists.
    #[must_use]
    pub fn short_form(&self) -> Option<&UrlList> {
        let is_implied = self.name.is_none() && self.peer_has_tls == self.client_urls.has_tls();
        is_implied.then_some(&self.client_urls)
    }
}

/// Expands the [short form](MemberAttributes::short_form).
impl From<UrlList> for MemberAttributes {
    fn from(client_urls: UrlList) -> MemberAttributes {
        MemberAttributes { name: None, peer_has_tls: client_urls.has_tls(), client_urls }
    }
}

impl fmt::Display for MemberAttributes {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(name) = &self.name {
            write!(formatter, "name {}, ", Words(name.as_bytes()))?;
        }
        let scheme = if self.peer_has_tls { "https" } else { "http" };
        write!(formatter, "peer scheme {scheme}, client URLs {}", self.client_urls)
    }
}

impl MemberTable {
    /// The attributes that a member has published.
    #[must_use]
    pub fn of(&self, id: &str, incarnation: u64) -> &MemberAttributes {
        static NONE: MemberAttributes = MemberAttributes::NONE;
        let found = self.iter().find(|(key, _)| key.incarnation == incarnation && key.id == id);
        found.map_or(&NONE, |(_, attributes)| attributes)
    }

    /// All members that have attributes, in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = (&MemberKey, &MemberAttributes)> {
        self.0.iter()
    }

    /// Replaces the attributes of a member. A new member is ignored while the table is full. It
    /// announces its attributes again later.
    pub fn set(&mut self, member: &MemberKey, attributes: MemberAttributes) {
        let table = Arc::make_mut(&mut self.0);
        if attributes == MemberAttributes::NONE {
            table.remove(member);
        } else if table.len() < MEMBERS_MAX || table.contains_key(member) {
            table.insert(member.clone(), attributes);
        }
    }
}

#[cfg(feature = "service")]
impl MemberTable {
    /// An empty table adds nothing, so that the digests of earlier snapshots stay valid.
    pub(super) fn digest(&self, digest: &mut super::digest::Digest) {
        for (member, attributes) in self.iter() {
            digest.bytes(member.id.as_bytes());
            digest.word(member.incarnation);
            if let Some(urls) = attributes.short_form() {
                digest.word(urls.0.len() as u64);
                urls.0.iter().for_each(|url| digest.bytes(url.as_bytes()));
            } else {
                // No list has this length, so the two forms cannot be confused.
                digest.word(u64::MAX);
                digest.encoded(attributes);
            }
        }
    }

    /// An upper bound of the size of its snapshot records.
    pub(super) fn records_bytes_max(&self) -> u64 {
        // The record's length and kind, the incarnation, two flags and the number of URLs.
        const FIXED_BYTES: usize = 4 + 1 + 10 + 2 + 1;
        let record_bytes = |(member, attributes): (&MemberKey, &MemberAttributes)| {
            let texts = attributes.client_urls().iter().chain(&attributes.name).chain([&member.id]);
            FIXED_BYTES + texts.map(|text| 2 + text.len()).sum::<usize>()
        };
        self.iter().map(record_bytes).sum::<usize>() as u64
    }
}
