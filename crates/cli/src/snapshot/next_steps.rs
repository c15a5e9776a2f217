//! The commands that start a restored server and add the others, as they are typed.

use std::path::{Path, PathBuf};

use kvstore::config::{Config, Source, is_loopback, port_of, with_port};
use migration::names::{InitialMember, server_id};
use raft::storage::RestoreOptions;

use super::etcd_steps;
use super::target::RestoreTarget;
use crate::invocation::Invocation;
use crate::new_cluster::DEFAULT_HTTP_ADDRESS;
use crate::quote::quoted;

/// What to type after a restore.
pub(super) struct NextSteps {
    /// Starts the restored server.
    pub(super) start: String,
    /// For each other server: what starts it, and what adds it.
    pub(super) join: Vec<[String; 2]>,
    /// Starts each member that has a reservation.
    pub(super) reserved: Vec<String>,
    /// Whether these commands give the servers an HTTP address.
    pub(super) serves_http: bool,
}

impl NextSteps {
    /// The commands are spelled like the options of the restore.
    pub(super) fn for_target(invocation: &Invocation, target: &RestoreTarget) -> NextSteps {
        let RestoreTarget { config, data, first, others, etcd_flags } = target;
        let Some(flags) = etcd_flags else {
            return NextSteps::new(invocation, config, first, others, data);
        };
        let (start, reserved) = etcd_steps::commands(flags, others, data);
        NextSteps { start, join: Vec::new(), reserved, serves_http: true }
    }

    fn new(
        invocation: &Invocation,
        config: &Config,
        restored: &RestoreOptions,
        others: &[InitialMember],
        data: &Path,
    ) -> NextSteps {
        let (own_id, own_address) = (restored.id.to_string(), &restored.address);
        let own = quoted(own_address);
        let serve = |id: &str, address: &str, options: String| {
            let listen = config.server(id).ok().and_then(|server| server.listen.first());
            let listen = listen.map_or(address, String::as_str);
            let insecure =
                if config.requires_tls() || is_loopback(listen) { "" } else { " --insecure" };
            format!("{} --id {id} {options}{insecure}", invocation.typed("kvctl serve"))
        };
        // Only with `--join` does `serve` take an address that the configuration does not have.
        let unlisted = |address: &str, data: &Path| {
            format!("--data {} --join {own} --addr {}", quoted(data), quoted(address))
        };
        let lists = |id: &str, address: &str| {
            config.cluster == restored.cluster
                && config.server(id).is_ok_and(|server| server.address == address)
        };
        let is_listed = lists(&own_id, own_address);
        let options = match is_listed {
            true => format!("--data {}", quoted(data)),
            false => unlisted(own_address, data),
        };
        let http = config.server(&own_id).ok().and_then(|server| server.http.as_ref());
        let own_http = match (http, &config.source) {
            (Some(address), _) => address.advertised.first().map(|url| url.address.as_str()),
            (None, Source::Default) if is_listed => Some(DEFAULT_HTTP_ADDRESS),
            (None, _) => None,
        };
        let start = serve(&own_id, own_address, options);
        let other = |id: &str, address: &str, offset| {
            if is_listed && config.source != Source::Default && lists(id, address) {
                return serve(id, address, format!("--join {own}"));
            }
            let mut options = unlisted(address, &example_directory(data, &own_id, id));
            options.extend(own_http.map(|it| format!(" --http {}", example_address(it, offset))));
            serve(id, address, options)
        };
        let reserved = others.iter().zip(1..);
        let reserved = reserved.map(|(it, n)| other(&server_id(&it.name), &it.url.address, n));
        let steps = |((id, address), offset): ((String, String), u16)| {
            let add = format!("kvctl -e {own} member add {id} {}", quoted(&address));
            [other(&id, &address, offset), add]
        };
        let added: Vec<(String, String)> = if !others.is_empty() {
            Vec::new()
        } else if is_listed && config.source != Source::Default && config.servers.len() > 1 {
            let others = config.servers.iter().filter(|server| server.id != own_id);
            others.map(|it| (it.id.clone(), it.address.clone())).collect()
        } else {
            let ids = ["s2", "s3", "s1"].into_iter().filter(|id| *id != own_id).zip(1..=2);
            ids.map(|(id, offset)| (id.to_owned(), example_address(own_address, offset))).collect()
        };
        let join = added.into_iter().zip(1..).map(steps).collect();
        NextSteps { start, join, reserved: reserved.collect(), serves_http: own_http.is_some() }
    }
}

/// A directory for the server `id`, next to that of the restored server.
fn example_directory(data: &Path, own_id: &str, id: &str) -> PathBuf {
    match data.file_name().map(|name| name.to_string_lossy()) {
        Some(name) if name != own_id => data.with_file_name(format!("{name}-{id}")),
        _ => data.with_file_name(id),
    }
}

/// A port nearby if the cluster is on one machine; the names of other machines are not known.
fn example_address(own: &str, offset: u16) -> String {
    let nearby = port_of(own).filter(|_| is_loopback(own)).and_then(|it| it.checked_add(offset));
    nearby.map_or_else(|| "HOST:PORT".to_owned(), |port| with_port(own, port))
}
