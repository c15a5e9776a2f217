//! Chooses the address of this server if its settings and the log disagree.
//!
//! After an operator has updated the address through etcd's API, the settings are outdated. The
//! data directory records that, because the server would otherwise conclude that it has moved.
//!
//! etcd ignores its advertised URL after the first start, so its flags may also be outdated for
//! other reasons. With `prefer_listed_addr`, a different address alone therefore moves no member.

use std::net::{SocketAddr, ToSocketAddrs, UdpSocket};

use crate::config::{Url, socket_path};
use crate::server::error::Failures;
use crate::server::etcd_data::etcd_cluster_id;
use crate::server::events::event_log::EventLog;
use crate::server::local::LocalMember;

/// Takes the address from the log that was just loaded, if the settings are still outdated.
pub(super) fn choose(local: &mut LocalMember, events: &EventLog, failures: &Failures) {
    let listed = local.own().listed_address().map(str::to_owned);
    let stale = local.data_dir().and_then(|it| it.stale_address());
    let is_stale = stale.as_ref() == Some(&local.settings.initial_address);
    if let Some(listed) = listed.filter(|listed| *listed != local.address)
        && (is_stale || prefers_listed(local, &listed))
    {
        let ignored = std::mem::replace(&mut local.address, listed.clone());
        if !is_stale {
            let text = format!(
                "ignoring the advertised peer address {ignored}, because the cluster lists this \
                 member at {listed}; to change that, run `etcdctl member update`"
            );
            // Warning `address-ignored`: The advertised peer URL differs from the member list,
            // which stays in use.
            events.warn("address-ignored", text);
            // No note is written, so that the next start decides again.
            return;
        }
    }
    note_stale_address(local, failures);
}

/// Follows an update of this member's address.
pub(super) fn adopt(local: &mut LocalMember, to: String, events: &EventLog, failures: &Failures) {
    let from = std::mem::replace(&mut local.address, to.clone());
    note_stale_address(local, failures);
    let text = format!(
        "an operator has changed the address of this server from {from} to {to}; the other servers \
         must be able to reach it there. If that address is wrong and the cluster has lost its \
         quorum, delete the file `stale-address` in this server's data directory (`member/kvctl` \
         with etcd's flags), and restart it"
    );
    // Warning `address-updated`: `etcdctl member update` changed this server's address.
    events.warn("address-updated", text);
}

/// A cluster that was taken over never moves a member without an update, because etcd's flags may
/// have any value. In other clusters, a member moves if it no longer listens at its address.
fn prefers_listed(local: &LocalMember, listed: &str) -> bool {
    let urls = local.members().and_then(|members| members.urls_of(listed)).unwrap_or_default();
    let (listen, tls) = (&local.settings.listen, local.settings.config.tls.as_ref());
    // A member moves by itself only over TCP, and while all members use one scheme.
    let can_search = socket_path(listed).is_none()
        && tls.is_none_or(|tls| tls.peer_policy.plaintext_listen.is_empty());
    local.settings.config.node.prefer_listed_addr
        && (etcd_cluster_id(&local.cluster).is_some()
            || Url::parse_peers(urls).any(|url| url.is_at(&local.address))
            || serves(listen, listed)
            || !can_search)
}

/// Whether one of the listeners accepts connections to `address` without address translation.
fn serves(listen: &[String], address: &str) -> bool {
    let resolve = |text: &str| text.to_socket_addrs().map(Vec::from_iter).unwrap_or_default();
    let bound = Vec::from_iter(listen.iter().flat_map(|it| resolve(it)));
    let is_served = |target: &SocketAddr| {
        let is_wildcard = |it: &SocketAddr| it.ip().is_unspecified() && it.port() == target.port();
        let is_local = || UdpSocket::bind((target.ip(), 0)).is_ok();
        bound.contains(target) || bound.iter().any(is_wildcard) && is_local()
    };
    resolve(address).iter().any(is_served)
}

fn note_stale_address(local: &LocalMember, failures: &Failures) {
    let stale = Some(&*local.settings.initial_address).filter(|it| *it != local.address);
    if let Some(Err(error)) = local.data_dir().map(|it| it.note_stale_address(stale)) {
        failures.report(error.into());
    }
}
