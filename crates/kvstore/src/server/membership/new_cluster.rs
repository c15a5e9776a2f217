//! Looks for rivals before a restored or recovered server first serves.

use std::rc::Rc;
use std::time::Duration;

use raft::node::NodeId;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::probe;
use crate::membership::Verdict;
use crate::peer_identity::RETRY_AFTER;
use crate::server::error::ServeError;
use crate::server::peer::dial::Purpose;
use crate::server::state::SharedServer;

/// How long a server that is down or hangs may delay the start.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a rival may take to yield. After that, this server yields instead.
const WAIT_MAX: Duration = Duration::from_secs(15);

/// Fails if another configured server runs a new cluster of the same name, or did so at an earlier
/// start. The server must already listen, and its node must not run yet.
pub(in crate::server) async fn check(server: &SharedServer) -> Result<(), ServeError> {
    if !server.borrow().local.own().is_unproven_cluster() {
        return Ok(());
    }
    let rival = find_rival(server).await;
    let local = &server.borrow().local;
    let Some(data_dir) = local.data_dir() else { return Ok(()) };
    // A supervisor restarts this server, and the rival may be down at that moment.
    rival.map_or(Ok(()), |rival| data_dir.note_yielded_to(rival))?;
    let Some((peer, record)) = data_dir.yielded_to() else { return Ok(()) };
    Err(ServeError::RivalCluster {
        id: local.me.id,
        peer,
        path: local.settings.data_path(),
        record,
    })
}

async fn find_rival(server: &SharedServer) -> Option<NodeId> {
    let mut probes = JoinSet::new();
    {
        let local = &server.borrow().local;
        let former = local.data_dir()?.former_members();
        let others = local.settings.initial_servers.iter().cloned().chain(former);
        for other in others.filter(|it| it.address != local.address) {
            probes.spawn_local(rival_at(Rc::clone(server), other.address));
        }
    }
    loop {
        if let Ok(Some(rival)) = probes.join_next().await? {
            return Some(rival);
        }
    }
}

async fn rival_at(server: SharedServer, address: String) -> Option<NodeId> {
    let deadline = Instant::now() + WAIT_MAX;
    loop {
        let probe = probe::request(&server, &address, Purpose::ProbeAnyCluster);
        let (standing, _) = timeout(PROBE_TIMEOUT, probe).await.ok()??;
        let verdict = server.borrow().local.own().judge_rival(&standing);
        match verdict {
            Verdict::Serve => return None,
            Verdict::Wait if Instant::now() < deadline => sleep(RETRY_AFTER).await,
            Verdict::Wait | Verdict::Yield => return Some(standing.member.id),
        }
    }
}
