//! Looks for the cluster from which this one was recovered. Its members dial only the recovered
//! server, and a firewall may block that direction. A refused dial informs both sides; see
//! `warnings/other_cluster.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use raft::bootstrap::ServerAddr;
use raft::storage::DataDir;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::sleep;

use super::dial::{self, Purpose};
use crate::server::state::{Server, SharedServer};

/// The pause between two dials to one address.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// Runs for as long as the server does.
pub(crate) async fn run(server: SharedServer) {
    let former = server.borrow().local.data_dir().map(DataDir::former_members);
    server.borrow_mut().peers.former_members = former.unwrap_or_default();
    // The dials run in parallel, so that an unreachable machine delays no other one.
    let mut dials = BTreeMap::<ServerAddr, JoinHandle<()>>::new();
    loop {
        dials.retain(|_, dial| !dial.is_finished());
        for to in server.borrow().servers_to_probe() {
            let start = |to: &ServerAddr| spawn_local(probe(Rc::clone(&server), to.clone()));
            dials.entry(to).or_insert_with_key(start);
        }
        sleep(PROBE_INTERVAL).await;
    }
}

async fn probe(server: SharedServer, to: ServerAddr) {
    if let Ok(welcomed) = dial::connect(&server, Some(&to), &to.address, Purpose::Probe).await {
        welcomed.socket.close();
    }
}

impl Server {
    /// The addresses at which the old cluster may run, except those that are dialed anyway.
    fn servers_to_probe(&self) -> BTreeSet<ServerAddr> {
        let local = &self.local;
        let Some(running) = local.running().filter(|_| local.knows_members()) else {
            return BTreeSet::new();
        };
        // Only a recovered server has the old member list. A server that was restored or has joined
        // knows only that its cluster began with one member, so it relies on its configuration.
        let may_be_recovered = local.own().has_sole_founder;
        let configured = self.authorizer.configured_servers().iter().filter(|_| may_be_recovered);
        let is_listed = |address: &str| {
            let mut listed = running.node().configuration().addresses();
            address == local.address || listed.any(|(_, at)| at == address)
        };
        let servers = self.peers.former_members.iter().chain(configured);
        servers.filter(|it| it.id != local.me.id && !is_listed(&it.address)).cloned().collect()
    }
}
