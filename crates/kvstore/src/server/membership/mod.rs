//! Runs the [`Membership`](crate::membership::Membership) of this server: passes it reports and the
//! time, and executes its actions. No rule is decided here.
//!
//! - `execute.rs` executes the actions, and `probe.rs` has both sides of a probe.
//! - `notices.rs` has the texts for operators.
//! - `damaged.rs` lets a server wait with a damaged data directory, and `set_aside.rs` moves it.
//! - `exchanged.rs` lets a server run on the volume of another member.
//! - `new_cluster.rs` looks for rivals after a restore or a recovery.
//! - `origin.rs` detects that the files of the data directory are a copy.
//! - `own_address.rs` chooses between the configured and the listed address at the start.

pub(super) mod damaged;
pub(super) mod exchanged;
mod execute;
pub(super) mod new_cluster;
mod notices;
mod origin;
mod own_address;
pub(super) mod probe;
pub(super) mod set_aside;
pub(super) mod state;

use std::future::pending;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use raft::bootstrap::ServerAddr;
use tokio::task::{JoinSet, spawn_blocking, spawn_local};
use tokio::time::{Instant, timeout};

use self::state::MembershipTask;
use super::local::LocalMember;
use super::peer::server_addresses;
use super::state::{Server, SharedServer};
use super::warnings::current::warn_after_joining;
use crate::config::Config;
use crate::frontend::WorkerPool;
use crate::membership::{Action, Others, STEP_INTERVAL};

/// The pause between two readings of the configuration file.
const READ_INTERVAL: Duration = Duration::from_secs(1);

impl MembershipTask {
    /// Keeps the HTTP listeners until the server is removed. Completes if it must then exit.
    ///
    /// etcd's clients spread their requests over all endpoints that accept connections, and do not
    /// retry a write that one of them refuses.
    pub(super) fn wait_for_removal<'a>(
        &self,
        local: &LocalMember,
        workers: &'a WorkerPool,
        listeners: JoinSet<()>,
    ) -> impl Future<Output = ()> + use<'a> {
        let (removed, exits) =
            (Rc::clone(&self.removed), local.settings.config.node.exit_when_removed);
        async move {
            removed.notified().await;
            drop(listeners);
            workers.state().set_removed();
            if !exits {
                pending::<()>().await;
            }
        }
    }
}

/// Runs for as long as the server does.
pub(super) async fn run(server: SharedServer) {
    let wake = Rc::clone(&server.borrow().membership_task.wake);
    let (mut has_checked_file, mut read_at) = (false, Instant::now());
    loop {
        let _ = timeout(STEP_INTERVAL, wake.notified()).await;
        if server.borrow().local.membership.is_searching() && read_at.elapsed() > READ_INTERVAL {
            read_at = Instant::now();
            spawn_local(read_configuration(Rc::clone(&server)));
        }
        let actions = server.borrow_mut().step_membership();
        for action in actions {
            match action {
                Action::Probe(address) => {
                    drop(spawn_local(probe::run(Rc::clone(&server), address)))
                }
                action => server.borrow_mut().execute(action),
            }
        }
        let server = &mut *server.borrow_mut();
        server.log_obstacle();
        if !has_checked_file && has_settled_members(&server.local) {
            has_checked_file = true;
            warn_after_joining(&server.local, &server.events);
        }
    }
}

/// The other servers may have moved since this one has read its configuration file.
async fn read_configuration(server: SharedServer) {
    let settings = Rc::clone(&server.borrow().settings);
    let file = settings.config.file().filter(|_| settings.join.is_none());
    let Some(path) = file.map(Path::to_owned) else { return };
    // The file may be invalid for a moment while it is being written.
    if let Ok(Ok(config)) = spawn_blocking(move || Config::load(&path)).await {
        server.borrow_mut().membership_task.configured = Some(server_addresses(&config));
    }
}

/// Whether the member list can be compared with the configuration file. A server that is still
/// catching up has an earlier list.
fn has_settled_members(local: &LocalMember) -> bool {
    local.own().is_listed_for_good()
        && local.node().is_some_and(|node| {
            node.term_at(node.commit()) == Some(node.term()) && !node.configuration().is_joint()
        })
}

impl Server {
    fn step_membership(&mut self) -> Vec<Action> {
        let Server { local, peers, settings, membership_task, .. } = self;
        if local.data_dir().is_none() {
            return Vec::new();
        }
        let applicants = peers.join_requests();
        let applicants =
            applicants.map(|it| ServerAddr { id: it.member.id, address: it.address.clone() });
        let others = Others {
            peers: &peers.known.peers(&local.identity()),
            configured: membership_task.configured.as_ref().unwrap_or(&settings.initial_servers),
            applicants: &Vec::from_iter(applicants),
        };
        let now = local.started.elapsed();
        local.with_membership(|membership, own| membership.step(own, &others, now))
    }
}
