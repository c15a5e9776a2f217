//! The replica of a server that is a member of a cluster, with the data directory that it runs on.

use std::sync::Arc;
use std::time::Duration;

use raft::bootstrap::{ClusterInfo, InitialCluster};
use raft::driver::{Clock, Driver};
use raft::node::{Config as NodeConfig, Index, Node, Term};
use raft::replica::{Fatal, ReclaimOptions, Replica};
use raft::storage::{DataDir, StartupState};

use super::error::ServeError;
use super::etcd_data::etcd_cluster_id;
use super::quorum_loss::clock_term;
use super::settings::Settings;
use super::unapplied_auth::UnappliedAuth;
use crate::comparison::Comparison;
use crate::service::Machine;
use crate::service::ServiceError;
use crate::store::FeatureLevel;

/// What runs from the moment at which a server belongs to a cluster.
pub(super) struct RunningReplica {
    driver: Driver<Machine>,
    /// What the cluster was created with.
    initial_cluster: InitialCluster,
    /// The id that follows from it.
    cluster_id: [u8; 16],
    /// What was known to be committed when this server started: what its snapshot covers.
    commit_at_start: Index,
    /// The limit for one follower from feature level 6 on. A server of an earlier release reports a
    /// full disk if it gets more than a batch of its log has room for.
    in_flight_bytes_max: u64,
    /// The priority from that level on. Earlier releases cannot decode its announcement.
    priority: u8,
    unapplied_auth: UnappliedAuth,
    comparison: Comparison,
    /// Keeps the directory locked.
    data_dir: DataDir,
}

impl RunningReplica {
    /// Starts a replica with what was read from its data directory.
    pub(super) fn start(
        data_dir: DataDir,
        initial_cluster: InitialCluster,
        recovered: StartupState<Machine>,
        settings: &Settings,
        clock: Clock,
    ) -> Result<Self, ServeError> {
        let identity = data_dir.identity();
        let mut config = NodeConfig::new(identity.member, identity.boot);
        config.nonce = Some(identity.nonce);
        let (raft, tick) = (&settings.config.raft, settings.tick.as_nanos().max(1));
        let ticks =
            |time: &Duration| u32::try_from(time.as_nanos().div_ceil(tick)).unwrap_or(u32::MAX);
        config.election_ticks_min = ticks(raft.election.start());
        config.election_ticks_max = ticks(raft.election.end());
        config.snapshot_every_bytes = raft.snapshot_every_bytes;
        config.tail_bytes = config.tail_bytes.min(config.snapshot_every_bytes / 4);
        let wal = &settings.log.wal;
        config.command_bytes_max = wal.record_bytes_max;
        let in_flight_bytes_max = config.in_flight_bytes_max;
        config.in_flight_bytes_max = in_flight_bytes_max.min(wal.batch_bytes_max / 2);
        let seed = getrandom::u64()?;
        let mut replica = Replica::new(config, recovered, seed)?;
        replica.enable_reclaim(reclaim_options(settings, seed));
        // The clients of etcd are waiting for the first leader after a takeover.
        let status = replica.node().status();
        if etcd_cluster_id(&initial_cluster.name).is_some()
            && identity.boot.0 == 1
            && status.snapshot.0 > 0
        {
            // A directory from `etcdutl snapshot restore` is in the first term.
            if status.term <= Term(1) || identity.recovery > 0 {
                replica.raise_term(clock_term());
            }
            replica.expect_no_leader();
        }
        let comparison =
            Comparison::start(&mut replica, &data_dir, settings.config.node.compare_every)?;
        let commit_at_start = replica.node().commit();
        let unapplied_auth = UnappliedAuth::default();
        let cluster_id = initial_cluster.cluster_id().0;
        let driver = Driver::new(replica, settings.tick, clock);
        Ok(Self {
            driver,
            in_flight_bytes_max,
            priority: settings.config.priority_of(settings.id.as_str()),
            initial_cluster,
            cluster_id,
            commit_at_start,
            unapplied_auth,
            comparison,
            data_dir,
        })
    }

    pub(super) fn replica(&self) -> &Replica<Machine> {
        self.driver.replica()
    }

    pub(super) fn node(&self) -> &Node {
        self.driver.replica().node()
    }

    pub(super) fn driver_mut(&mut self) -> &mut Driver<Machine> {
        &mut self.driver
    }

    pub(super) fn comparison(&self) -> &Comparison {
        &self.comparison
    }

    /// The comparison of members, with the parts that it works on.
    pub(super) fn comparison_mut(&mut self) -> (&mut Comparison, &mut Replica<Machine>, &DataDir) {
        (&mut self.comparison, self.driver.replica_mut(), &self.data_dir)
    }

    pub(super) fn initial_cluster(&self) -> &InitialCluster {
        &self.initial_cluster
    }

    pub(super) fn cluster_id(&self) -> [u8; 16] {
        self.cluster_id
    }

    pub(super) fn data_dir(&self) -> &DataDir {
        &self.data_dir
    }

    pub(super) fn data_dir_mut(&mut self) -> &mut DataDir {
        &mut self.data_dir
    }

    /// The node, and the data directory to be changed.
    pub(super) fn node_and_data_dir_mut(&mut self) -> (&Node, &mut DataDir) {
        (self.driver.replica().node(), &mut self.data_dir)
    }

    /// What this member tells other servers of its cluster.
    pub(super) fn cluster_info(&self) -> ClusterInfo {
        ClusterInfo::of_member(self.node(), self.initial_cluster.clone())
    }

    /// The last entry of the log, if this server has not heard since its start that anything after
    /// its snapshot is committed. Then its state lacks all of that, acknowledged or not.
    pub(super) fn unconfirmed_through(&self) -> Option<Index> {
        let node = self.node();
        let has_heard = node.commit() > self.commit_at_start;
        let last = node.last().index;
        (!has_heard && last > self.commit_at_start).then_some(last)
    }

    /// Succeeds if no entry of the log changes the store's users and roles.
    pub(super) fn check_auth_is_current(&mut self) -> Result<(), ServiceError> {
        self.unapplied_auth.check(self.driver.replica_mut())
    }

    /// The same for the changes that the cluster had committed when this server started.
    pub(super) fn check_auth_is_caught_up(&mut self) -> Result<(), ServiceError> {
        self.unapplied_auth.check_caught_up(self.driver.replica_mut())
    }

    pub(super) fn after_turn(&mut self) {
        let replica = self.driver.replica_mut();
        self.unapplied_auth.observe(replica);
        if replica.machine().is_some_and(|it| it.store().level() >= FeatureLevel::FENCES) {
            replica.set_in_flight_bytes_max(self.in_flight_bytes_max);
            replica.set_priority(self.priority);
        }
    }

    /// Closes the log, and then unlocks the directory.
    pub(super) fn close(self) -> Result<(), Fatal> {
        self.driver.stop().close()?;
        drop(self.data_dir);
        Ok(())
    }
}

/// Checks for reclaimable disk space every 100 heartbeats, and at least every 5 seconds.
fn reclaim_options(settings: &Settings, seed: u64) -> ReclaimOptions {
    let ticks = Duration::from_secs(5).div_duration_f32(settings.tick) as u32;
    let interval_ticks = ticks.min(100 * NodeConfig::TICKS_PER_HEARTBEAT);
    let freed_bytes_min = settings.config.raft.snapshot_every_bytes / 4;
    ReclaimOptions { interval_ticks, freed_bytes_min, seed }
}

/// The clock of a server that started at `started`.
pub(super) fn clock_since(started: std::time::Instant) -> Clock {
    Arc::new(move || -> Duration { started.elapsed() })
}
