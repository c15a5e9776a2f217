//! How etcd's API and etcd's files describe a member.

use raft::node::{Configuration, Member};

use crate::config::Url;

/// The number by which etcd's API names a member: that of the reservation which it has claimed, or
/// else one that depends on its data directory. It is never 0.
#[must_use]
pub fn member_number(configuration: &Configuration, member: Member) -> u64 {
    // The incarnation is a random number already.
    let name = u64::from(crc32fast::hash(member.id.as_str().as_bytes()));
    configuration.claimed_id(member).unwrap_or((member.incarnation.0 ^ (name << 32)).max(1))
}

/// The URLs of the member or reservation at `address`. `has_tls` applies if none are recorded.
#[must_use]
pub fn peer_urls(configuration: &Configuration, address: &str, has_tls: bool) -> Vec<String> {
    let implied = || vec![Url { has_tls, address: address.to_owned() }.to_string()];
    configuration.urls_of(address).map_or_else(implied, <[String]>::to_vec)
}
