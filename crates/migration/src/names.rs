//! Converts the names, tokens and URLs in etcd's flags to server ids, cluster names and addresses.
//!
//! The results are stored in data directories, so the derivation of a name must never change.

use std::net::ToSocketAddrs;

use kvstore::config::{SERVERS_MAX, Url, check_cluster_name};
use kvstore::wire::handshake::{CLUSTER_NAME_BYTES_MAX, NODE_ID_BYTES_MAX};
use ring::digest::{SHA256, digest};

/// etcd's default for `--name`.
pub const DEFAULT_NAME: &str = "default";

/// etcd's default for `--initial-cluster-token`.
pub const DEFAULT_TOKEN: &str = "etcd-cluster";

/// How many bytes of a name's SHA-256 a derived name contains.
const HASH_BYTES: usize = 5;

/// The most peer URLs of one member.
const URLS_MAX: usize = 16;

/// One member of `--initial-cluster`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialMember {
    /// The name as it was written; see [`server_id`].
    pub name: String,
    /// The peer URL that supplies the member's address.
    pub url: Url,
    /// All its peer URLs.
    pub urls: Vec<Url>,
}

impl InitialMember {
    /// A member with one peer URL.
    pub fn new(name: String, url: Url) -> InitialMember {
        InitialMember { name, urls: vec![url.clone()], url }
    }

    /// Adds a peer URL, unless the member has it.
    pub fn add_url(&mut self, url: Url) {
        if !self.urls.contains(&url) {
            self.urls.push(url.clone());
            self.url = std::cmp::min_by_key(self.url.clone(), url, Url::rank);
        }
    }

    /// Its part of `--initial-cluster`.
    pub fn entries(&self) -> String {
        Vec::from_iter(self.urls.iter().map(|url| format!("{}={url}", self.name))).join(",")
    }
}

/// The id of the member with this name: the name itself if it is a valid id.
pub fn server_id(name: &str) -> String {
    derive(name, NODE_ID_BYTES_MAX)
}

/// The name of the cluster with this token: the token itself if it is a valid name.
pub fn cluster_name(token: &str) -> String {
    derive(token, CLUSTER_NAME_BYTES_MAX)
}

/// Long names often differ only at the end, so a hash of the whole name follows the prefix.
fn derive(name: &str, bytes_max: usize) -> String {
    if name.len() <= bytes_max && check_cluster_name(name).is_ok() {
        return name.to_owned();
    }
    let hash = digest(&SHA256, name.as_bytes());
    let hash: String =
        hash.as_ref().iter().take(HASH_BYTES).map(|it| format!("{it:02x}")).collect();
    let prefix: String = name
        .chars()
        .skip_while(|it| !it.is_ascii_alphanumeric())
        .map(|it| if it.is_ascii_alphanumeric() || matches!(it, '_' | '.') { it } else { '-' })
        .take(bytes_max - hash.len() - 1)
        .collect();
    match prefix.trim_end_matches(['-', '.']) {
        "" => hash,
        prefix => format!("{prefix}-{hash}"),
    }
}

/// Parses `NAME=URL,NAME=URL,...` in order. The members have distinct ids and addresses.
pub fn parse_initial_cluster(text: &str) -> Result<Vec<InitialMember>, String> {
    let mut members: Vec<InitialMember> = Vec::new();
    for entry in text.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
        let Some((name, url)) = entry.split_once('=') else {
            let url = Url::parse(entry).map_or("http://HOST:2380".to_owned(), |it| it.to_string());
            return Err(format!("each member must have the form NAME=URL, such as s1={url}"));
        };
        let (name, url) = (name.trim().to_owned(), Url::parse_peer(url)?);
        let is_taken = |other: &&InitialMember| {
            other.urls.iter().any(|it| it.address == url.address) && other.name != name
        };
        if let Some(other) = members.iter().find(is_taken) {
            let (other, address) = (&other.name, &url.address);
            return Err(format!("{other:?} and {name:?} have the same address {address}"));
        }
        if let Some(earlier) = members.iter_mut().find(|other| other.name == name) {
            if earlier.urls.len() == URLS_MAX {
                return Err(format!("{name:?} has too many URLs (limit {URLS_MAX})"));
            }
            earlier.add_url(url);
            continue;
        }
        if let Some(other) = members.iter().find(|it| server_id(&it.name) == server_id(&name)) {
            return Err(format!("{:?} and {name:?} have the same server ID", other.name));
        }
        if members.len() == SERVERS_MAX {
            return Err(format!("too many members (limit {SERVERS_MAX})"));
        }
        members.push(InitialMember::new(name, url));
    }
    if members.is_empty() {
        return Err("no member is listed; use NAME=URL,NAME=URL,...".to_owned());
    }
    Ok(members)
}

/// Like etcd, this accepts a host name in one URL and its address in the other.
pub fn is_same_endpoint(one: &Url, other: &Url) -> bool {
    let resolve = |url: &Url| url.address.to_socket_addrs().map(Vec::from_iter).unwrap_or_default();
    one == other
        || one.has_tls == other.has_tls && {
            let addresses = resolve(other);
            resolve(one).iter().any(|address| addresses.contains(address))
        }
}
