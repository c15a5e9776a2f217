//! The commands that start a restored cluster with etcd's flags.

use std::path::{Path, PathBuf};

use kvstore::config::{Url, ip_of, is_loopback, port_of, with_port};
use migration::names::InitialMember;

use super::target::EtcdFlags;
use crate::quote::quoted;

const PEER_TLS_FLAGS: &str = " --peer-cert-file CERT --peer-key-file KEY --peer-trusted-ca-file CA";

/// The command of the restored server, and those of the other members.
pub(super) fn commands(
    EtcdFlags { member: first, token }: &EtcdFlags,
    others: &[InitialMember],
    data: &Path,
) -> (String, Vec<String>) {
    let all: Vec<&InitialMember> = [first].into_iter().chain(others).collect();
    let list: Vec<String> = all.iter().map(|it| it.entries()).collect();
    let command = |InitialMember { name, url, urls }: &InitialMember, data: &Path| {
        let listen = Vec::from_iter(urls.iter().map(listen_url));
        let mut flags = vec![
            ("name", quoted(name)),
            ("data-dir", quoted(data)),
            ("initial-advertise-peer-urls", quoted(Url::sorted_texts(urls).join(","))),
            ("listen-peer-urls", quoted(Url::sorted_texts(&listen).join(","))),
            ("initial-cluster", quoted(list.join(","))),
            ("initial-cluster-token", quoted(token)),
        ];
        // Without this, the empty members could bootstrap a cluster of their own.
        if *name != first.name {
            flags.push(("initial-cluster-state", "existing".to_owned()));
        }
        if let Some(client) = local_client_url(url, &all).map(quoted) {
            flags.extend([
                ("listen-client-urls", client.clone()),
                ("advertise-client-urls", client),
            ]);
        }
        let flags: String =
            flags.iter().map(|(flag, value)| format!(" --{flag}={value}")).collect();
        format!("kvctl etcd{flags}{}", if url.has_tls { PEER_TLS_FLAGS } else { "" })
    };
    // Members on other machines usually have the same path as this one.
    let directory = |member: &InitialMember| match is_loopback(&member.url.address) {
        true => data.with_file_name(format!("{}.etcd", member.name.replace('/', "-"))),
        false => PathBuf::from(data),
    };
    (command(first, data), others.iter().map(|it| command(it, &directory(it))).collect())
}

/// As in etcd, a listener needs an IP address or `localhost`.
fn listen_url(url: &Url) -> Url {
    let is_usable = ip_of(&url.address).is_some() || is_loopback(&url.address);
    match port_of(&url.address) {
        Some(port) if !is_usable => Url { address: format!("0.0.0.0:{port}"), ..url.clone() },
        _ => url.clone(),
    }
}

/// Members on one machine cannot share the default client URL. Like etcd, they use the port below
/// their peer port, unless another member has it.
fn local_client_url(peer: &Url, all: &[&InitialMember]) -> Option<String> {
    let port = port_of(&peer.address).filter(|_| is_loopback(&peer.address))?;
    let ports = [port.checked_sub(1), port.checked_add(1000), port.checked_sub(1000)];
    let mut addresses = ports.into_iter().flatten().map(|port| with_port(&peer.address, port));
    let address = addresses.find(|address| all.iter().all(|it| it.url.address != *address))?;
    Some(format!("http://{address}"))
}
