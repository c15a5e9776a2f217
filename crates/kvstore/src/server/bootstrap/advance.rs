//! Takes the steps of the bootstrap, and starts the replica of a server that is a member.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use raft::bootstrap::{self, InitialCluster, NextStep, Progress};
use raft::storage::{DataDir, Stage, TornTail};
use tokio::time::Instant;

use super::{BootstrapState, blocked_reason};
use crate::clock::unix_time;
use crate::peer_identity::RETRY_AFTER;
use crate::server::error::ServeError;
use crate::server::etcd_cluster_id;
use crate::server::events::Event;
use crate::server::events::event_log::EventLog;
use crate::server::local::{LocalMember, Phase};
use crate::server::peer::Peers;
use crate::server::replica::{RunningReplica, clock_since};
use crate::server::settings::Settings;
use crate::server::state::Server;
use crate::server::warnings::new_cluster::missing_data_warning;
use crate::service::Machine;
use crate::store::{Store, StoreLimits};
use crate::wire::handshake::PeerHello;

/// The pause before the kernel retransmits the first packet of a dial.
const SYN_INTERVAL: Duration = Duration::from_secs(1);

impl Settings {
    /// The bootstrap of a server with these settings.
    pub(crate) fn bootstrap(&self, cluster: &str, data_dir: &DataDir) -> bootstrap::Bootstrap {
        let (me, cluster) = (data_dir.identity().member, cluster.to_owned());
        let agreed = data_dir.initial_cluster().cloned();
        match &self.join {
            None => {
                let servers = self.initial_servers.clone();
                let bootstrap = bootstrap::Bootstrap::new(me, cluster, servers, agreed);
                match self.config.node.cluster_exists {
                    true => bootstrap.of_existing_cluster(),
                    false if self.config.node.bootstrap_majority_after.is_some() => {
                        bootstrap.by_majority(self.peer_has_tls())
                    }
                    false => bootstrap,
                }
            }
            Some(_) => {
                let cluster = Some(cluster).filter(|name| !name.is_empty());
                bootstrap::Bootstrap::joining(me, self.initial_address.clone(), cluster, agreed)
            }
        }
    }
}

/// How long a server that listens on these addresses waits before it creates a cluster. In this
/// time every server that dials it begins to do so twice and is through with it once, with what
/// machines need to wake up. While this server was away a dial may have hung to its end; on its own
/// machine every dial was refused at once.
pub(crate) fn discovery_time(listens_on: &[SocketAddr]) -> Duration {
    let dial = match listens_on.iter().all(|address| address.ip().is_loopback()) {
        true => RETRY_AFTER,
        false => SYN_INTERVAL + RETRY_AFTER,
    };
    dial * 2 + RETRY_AFTER
}

impl Server {
    /// Takes the next steps towards a cluster, as far as they go without news.
    pub(crate) fn advance_bootstrap(&mut self) -> Result<(), ServeError> {
        loop {
            let Phase::Bootstrapping(runner) = &mut self.local.phase else { return Ok(()) };
            match runner.advance(&self.settings.log)? {
                Progress::Ready => return self.start_replica(),
                Progress::Agreed => self.peers.send_bootstrap_status(&self.local),
                Progress::Created(cluster) => {
                    self.bootstrap.has_created_cluster_alone =
                        cluster.configuration.voters().len() == 1;
                    self.on_cluster_created(&cluster)?;
                }
                Progress::Discovering => return Ok(()),
                Progress::Waiting(step) => {
                    self.set_join_targets(&step);
                    self.bootstrap.report_step(&self.local, &self.peers, &self.events, step);
                    return Ok(());
                }
            }
        }
    }

    /// Every server that knows this one has had time to dial it.
    pub(crate) fn end_discovery(&mut self) -> Result<(), ServeError> {
        if let Phase::Bootstrapping(runner) = &mut self.local.phase {
            runner.end_discovery();
        }
        self.advance_bootstrap()
    }

    /// Makes an empty server with etcd's flags wait to join a cluster that was taken over, if that
    /// cluster dials it. The name of such a cluster contains etcd's cluster ID, which the flags
    /// lack.
    pub(crate) fn follow_taken_over_cluster(&mut self, hello: &PeerHello) {
        let local = &mut self.local;
        let is_meant = hello.to.is_empty() || hello.to == local.me.id.as_str();
        if self.settings.config.node.prefer_listed_addr
            && is_meant
            && hello.cluster_id.is_some()
            && etcd_cluster_id(&hello.cluster).is_some()
            && etcd_cluster_id(&local.cluster).is_none()
            && local.data_dir().is_some_and(|it| it.identity().stage == Stage::New)
        {
            local.cluster.clone_from(&hello.cluster);
            local.stop_bootstrap();
        }
    }

    /// Announces this server to every member of the cluster that it may join.
    fn set_join_targets(&mut self, step: &NextStep) {
        let NextStep::RequestJoin(cluster) = step else { return };
        if self.local.cluster.is_empty() {
            self.local.cluster.clone_from(&cluster.name);
        }
        if self.local.join_targets != cluster.members {
            self.local.join_targets.clone_from(&cluster.members);
            self.peers.on_members_changed();
        }
    }

    /// Opens the log and begins to take part.
    fn start_replica(&mut self) -> Result<(), ServeError> {
        let Phase::Bootstrapping(runner) = std::mem::replace(&mut self.local.phase, Phase::Stopped)
        else {
            return Ok(());
        };
        let data_dir = runner.into_data_dir();
        let Some(cluster) = data_dir.initial_cluster().cloned() else { return Ok(()) };
        self.bootstrap.cluster_created_at = data_dir.founded_at();
        self.warnings.warn_of_repaired_identity(&data_dir);
        let start = Instant::now();
        let empty = || Machine::new(Store::new(StoreLimits::default()));
        let values = Arc::new(self.settings.values);
        let recovered = data_dir.load_with_attachments(&self.settings.log, Some(values), empty)?;
        super::alone::check_can_serve(&recovered, &data_dir).map_err(|damage| {
            ServeError::Data {
                path: self.settings.data.clone(),
                source: std::io::Error::other(damage),
            }
        })?;
        self.events.emit(&Event::Recovered {
            term: recovered.state.hard_state.term.0,
            entries: recovered.log_findings.entries,
            snapshot: recovered.state.snapshot.map_or(0, |snapshot| snapshot.position.index.0),
            took: start.elapsed(),
        });
        self.warnings.warn_of_snapshots(&recovered.snapshot_findings, recovered.machine.as_ref());
        if let Some(TornTail { segment, offset, bytes }) = recovered.log_findings.torn_tail.clone()
        {
            self.events.emit(&Event::TornTail { segment, offset, bytes });
        }
        if let Some(damage) = &recovered.log_findings.discarded {
            self.warnings.warn_of_start(
                "damage-at-start",
                format!(
                    "discarded the oldest part of the log because it is damaged ({damage}); a \
                 snapshot covers those entries"
                ),
            );
        }
        if let Some(index) = recovered.log_findings.lost_through {
            let text = format!(
                "the log has lost its end: it stops at entry {}, but had reached entry {index}. \
                 The server does not lead until a leader has sent those entries again; check its \
                 disk. If no member has them, see `kvctl help recovery`",
                recovered.state.last.index
            );
            self.warnings.warn_of_start("damage-at-start", text);
        }
        let clock = clock_since(self.local.started.into_std());
        let running = RunningReplica::start(data_dir, cluster, recovered, &self.settings, clock)?;
        self.local.phase = Phase::Running(Box::new(running));
        self.on_log_loaded();
        self.local.leaderless_since = Instant::now();
        self.peers.on_members_changed();
        // Connections made before have not said which cluster this server belongs to.
        self.peers.connections.reconnect();
        self.bootstrap.joined.notify_waiters();
        self.inbox.wake();
        Ok(())
    }

    /// This server has created its cluster: it says where, and remembers when.
    fn on_cluster_created(&self, created: &InitialCluster) -> Result<(), ServeError> {
        if let Some(data_dir) = self.local.data_dir() {
            data_dir.note_founded_at(unix_time().as_secs())?;
        }
        self.events.emit(&Event::Founded {
            cluster: created.cluster_id().to_string(),
            members: created.configuration.members().map(|member| member.id).collect(),
            data: self.settings.data_path().display().to_string(),
        });
        Ok(())
    }
}

impl BootstrapState {
    fn report_step(
        &mut self,
        local: &LocalMember,
        peers: &Peers,
        events: &EventLog,
        step: NextStep,
    ) {
        let is_over = matches!(&local.phase, Phase::Bootstrapping(it) if it.discovery_is_over());
        let is_early = local.settings.config.node.cluster_exists && !is_over;
        // Until then other servers may still say that they know this one.
        let is_reported = self.last_reported_step.as_ref() == Some(&step);
        if is_reported || step == NextStep::FindCluster && is_early {
            return;
        }
        match &step {
            NextStep::WaitForPeers(missing) => {
                events.emit(&Event::Waiting { missing: missing.clone() });
            }
            NextStep::Blocked(reason) => {
                events.emit(&Event::Stuck { reason: blocked_reason(reason) })
            }
            NextStep::RequestJoin(cluster) => {
                events.emit(&Event::Joining { cluster: cluster.clone() });
                // Servers that the configuration names have connections already.
                peers.send_bootstrap_status(local);
            }
            NextStep::FindCluster if local.settings.config.node.cluster_exists => {
                if let Some(reason) = missing_data_warning(local) {
                    events.emit(&Event::Stuck { reason });
                }
            }
            NextStep::FindCluster => {
                events.emit(&Event::Seeking { join: local.settings.join.clone() })
            }
            NextStep::Agree(_) | NextStep::Create(_) => {}
        }
        self.last_reported_step = Some(step);
    }
}
