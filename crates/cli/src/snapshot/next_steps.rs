//! The commands that start a restored server and add the others, as they are typed.

use std::path::Path;

use kvstore::config::{Config, HttpConfig, Source, is_loopback};
use raft::storage::RestoreOptions;

use crate::commands::serve::DEFAULT_HTTP_ADDRESS;
use crate::invocation::Invocation;
use crate::quote::quoted;

/// What to type after a restore.
pub(super) struct NextSteps {
    /// Starts the restored server.
    pub(super) start: String,
    /// For each other server: what starts it, and what adds it.
    pub(super) join: Vec<[String; 2]>,
    /// Whether these commands give the servers an HTTP address.
    pub(super) serves_http: bool,
}

impl NextSteps {
    pub(super) fn new(
        invocation: &Invocation,
        config: &Config,
        http: &HttpConfig,
        restored: &RestoreOptions,
        data: &Path,
    ) -> NextSteps {
        let (own_id, own_address) = (restored.id.to_string(), &restored.address);
        let own = quoted(own_address);
        let serve = |id: &str, address: &str, options: String| {
            let listen = config.listen_address(id).unwrap_or(address);
            let insecure =
                if config.requires_tls() || is_loopback(listen) { "" } else { " --insecure" };
            format!("{} --id {id} {options}{insecure}", invocation.typed("kvctl serve"))
        };
        // Only with `--join` does `serve` take an address that the configuration does not have.
        let unlisted = |address: &str, data: &Path| {
            format!("--data {} --join {own} --addr {}", quoted(data), quoted(address))
        };
        let is_listed = config.cluster == restored.cluster
            && config.server(&own_id).is_ok_and(|server| server.address == *own_address);
        let options = match is_listed {
            true => format!("--data {}", quoted(data)),
            false => unlisted(own_address, data),
        };
        let own_http = match (http.addresses.get(&own_id), &config.source) {
            (Some(address), _) => address.advertised.first().map(|url| url.address.as_str()),
            (None, Source::Default) if is_listed => Some(DEFAULT_HTTP_ADDRESS),
            (None, _) => None,
        };
        let start = serve(&own_id, own_address, options);
        let steps = |id: &str, address: &str, options| {
            let add = format!("kvctl -e {own} member add {id} {}", quoted(address));
            [serve(id, address, options), add]
        };
        let join = if is_listed && config.source != Source::Default && config.servers.len() > 1 {
            let others = config.servers.iter().filter(|server| server.id != own_id);
            others.map(|it| steps(&it.id, &it.address, format!("--join {own}"))).collect()
        } else {
            let ids = ["s2", "s3", "s1"].into_iter().filter(|id| *id != own_id);
            let example = |(id, offset)| {
                let address = example_address(own_address, offset);
                let name = match data.file_name().map(|name| name.to_string_lossy()) {
                    Some(name) if name != own_id => format!("{name}-{id}"),
                    _ => String::from(id),
                };
                let mut options = unlisted(&address, &data.with_file_name(name));
                options
                    .extend(own_http.map(|it| format!(" --http {}", example_address(it, offset))));
                steps(id, &address, options)
            };
            ids.zip(1..=2).map(example).collect()
        };
        NextSteps { start, join, serves_http: own_http.is_some() }
    }
}

/// A port nearby if the cluster is on one machine; the names of other machines are not known.
fn example_address(own: &str, offset: u16) -> String {
    let nearby = own.rsplit_once(':').filter(|_| is_loopback(own)).and_then(|(host, port)| {
        Some(format!("{host}:{}", port.parse::<u16>().ok()?.checked_add(offset)?))
    });
    nearby.unwrap_or_else(|| "HOST:PORT".to_owned())
}
