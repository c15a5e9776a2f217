//! Looks for rivals before a restored or recovered server first serves.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::probe;
use crate::membership::{Standing, Verdict};
use crate::peer_identity::RETRY_AFTER;
use crate::server::error::ServeError;
use crate::server::peer::dial::Purpose;
use crate::server::state::SharedServer;

/// How long a rival may take to yield. After that, this server yields instead.
const WAIT_MAX: Duration = Duration::from_secs(15);

/// Fails if another configured server runs a new cluster of the same name. The server must already
/// listen, and its node must not run yet.
pub(in crate::server) async fn check(server: &SharedServer) -> Result<(), ServeError> {
    let mut probes = JoinSet::new();
    for address in addresses_to_probe(server) {
        probes.spawn_local(find_rival(Rc::clone(server), address));
    }
    let Some(rival) = probes.join_all().await.into_iter().flatten().min_by_key(|it| it.member.id)
    else {
        return Ok(());
    };
    let local = &server.borrow().local;
    Err(ServeError::RivalCluster {
        id: local.me.id,
        cluster: local.cluster.clone(),
        peer: rival.member.id,
        path: local.settings.data_path(),
    })
}

fn addresses_to_probe(server: &SharedServer) -> BTreeSet<String> {
    let local = &server.borrow().local;
    let Some(data_dir) = local.data_dir().filter(|_| local.own().is_unproven_cluster()) else {
        return BTreeSet::new();
    };
    let servers = local.settings.initial_servers.iter().cloned().chain(data_dir.former_members());
    servers.map(|it| it.address).filter(|address| *address != local.address).collect()
}

async fn find_rival(server: SharedServer, address: String) -> Option<Standing> {
    let deadline = Instant::now() + WAIT_MAX;
    loop {
        let (standing, _) = probe::request(&server, &address, Purpose::ProbeAnyCluster).await?;
        let verdict = server.borrow().local.own().judge_rival(&standing);
        match verdict {
            Verdict::Serve => return None,
            Verdict::Wait if Instant::now() < deadline => sleep(RETRY_AFTER).await,
            Verdict::Wait | Verdict::Yield => return Some(standing),
        }
    }
}
