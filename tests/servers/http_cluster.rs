//! A cluster whose servers have HTTP addresses.

use verify::cluster::{Cluster, Settings};
pub(crate) use verify::http::{Exchange, Gateway, LIMIT, base64};

pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_kvctl-under-test");

/// A cluster whose servers have HTTP addresses and do not run yet. `extra` is appended to the
/// configuration, directly after `data` in `[node]`.
pub(crate) fn configured(servers: u16, extra: &str) -> Cluster {
    let settings = Settings { servers, extra: format!("{extra}\n"), parent: None };
    let cluster = Cluster::with(PROGRAM, &settings);
    cluster.servers().iter().for_each(|server| cluster.add_http_address(server.id()));
    cluster
}

/// The same, with every server running and healthy.
pub(crate) fn started(servers: u16, extra: &str) -> Cluster {
    let mut cluster = configured(servers, extra);
    cluster.start_all();
    cluster.servers().iter().for_each(|server| Gateway::of(server).wait_until_healthy());
    cluster
}
