//! What one run is like, drawn from its seed: how many servers there are, how small their limits
//! are, and what goes wrong how often. Every seed draws its own mix, since faults that always come
//! together hide each other ("swarm testing").

use std::time::Duration;

use kvstore::config::{Compaction, HistoryConfig};
use kvstore::store::{PageBudget, StoreLimits};
use kvstore::value_files::ValueOptions;
use raft::node::Config;
use raft::storage::SnapshotOptions;
use wal::sim_disk::Random;

use super::agenda::{MILLISECOND, SECOND};
use super::alarms::plan_alarms;
use super::quota::plan_quota;
use super::reclaim::ReclaimPlan;
use super::reservations::plan_member_changes;
use super::restored::plan_restore;
use super::rng::RandomExt;
use super::users::plan_users;

/// One run.
#[derive(Clone, Debug)]
pub(super) struct Plan {
    /// Machines, of which some may be in no cluster at first.
    pub(super) servers: usize,
    /// Those that found the cluster.
    pub(super) founders: usize,
    /// The only founder is restored from a snapshot, with reservations for all other servers.
    pub(super) is_restored: bool,
    /// The servers that cannot dial each other, a bit for each direction.
    pub(super) closed_dials: u64,
    /// How often the operator replaces a disk with an older copy.
    pub(super) rollback_permille: u64,
    /// Whether servers have different priorities until the faults stop.
    pub(super) has_priorities: bool,
    pub(super) clients: usize,
    /// So many of them share a session, and have requests of it under way at once.
    pub(super) clients_per_session: usize,
    /// So many of a thousand reads are asked of any server, and not of the leader.
    pub(super) reads_anywhere_permille: u64,
    pub(super) keys: u64,
    /// How long things go wrong, in microseconds.
    pub(super) length: u64,
    /// What is mostly looked at now and then, since it takes long, is looked at every time.
    pub(super) looks_closely: bool,
    pub(super) network: NetworkPlan,
    pub(super) disk: DiskPlan,
    pub(super) faults: FaultPlan,
    pub(super) limits: LimitPlan,
    pub(super) store: StorePlan,
    pub(super) reclaim: ReclaimPlan,
    pub(super) values: ValueOptions,
}

/// A time that does not come, or a limit that is not set.
pub(super) const NEVER: u64 = u64::MAX;

/// Feature levels, transactions and the history. Times are in microseconds.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct StorePlan {
    /// The servers that begin with the previous release, a bit for each.
    pub(super) old_servers: u64,
    /// Each of them is upgraded before this moment.
    pub(super) upgraded_by: u64,
    /// The servers that hold the feature level until a further restart, a bit for each.
    pub(super) holding_servers: u64,
    /// The level at which they hold it.
    pub(super) held_level: u64,
    /// The operator adds old servers that wait as learners.
    pub(super) adds_old_learners: bool,
    /// So many of a thousand requests are transactions, reads of the past or compactions.
    pub(super) requests_permille: u64,
    pub(super) live_bytes_max: u64,
    pub(super) age_max: u64,
    pub(super) bytes_max: u64,
    pub(super) revisions_max: u64,
    /// How long a minute of the wall clock takes.
    pub(super) minute_micros: u64,
    pub(super) page: PageBudget,
    pub(super) watchers: usize,
    /// Clients with leases and locks.
    pub(super) holders: usize,
    /// The mean time between two forwarded writes.
    pub(super) forwards_every: u64,
    pub(super) quota_bytes: u64,
    /// An operator raises and clears alarms.
    pub(super) has_alarms: bool,
    /// A client writes to prefixes that have quotas.
    pub(super) has_tenant: bool,
    /// The limits of the history are configured, but leaders must ignore them.
    pub(super) clients_compact: bool,
    /// The mean time between two requests of users.
    pub(super) users_every: u64,
    /// The mean time between two actions of the operator who uses etcd's API.
    pub(super) member_changes_every: u64,
}

impl StorePlan {
    fn draw(rng: &mut Random, plan: &Plan) -> StorePlan {
        let all = (1 << SERVERS_MAX) - 1;
        let few = (1 << rng.below(plan.servers as u64)) | (1 << rng.below(plan.servers as u64));
        let (holders, early) = (rng.pick(&[all, few]), plan.length / rng.between(1, 4));
        let (old_servers, holding_servers, held_level, upgraded_by) = match rng.below(20) {
            // Every log begins at level 0, and a cluster serves there until the level can rise.
            0..=1 => (0, all, 0, NEVER),
            2..=4 => (0, holders, 0, early),
            // Rolling upgrades from the previous release, without a hold and with one.
            5..=6 => (all, 0, 0, plan.length),
            7..=8 => (rng.between(1, all), 0, 0, early),
            9..=11 => (all, holders, 4, plan.length / rng.between(1, 2)),
            12 => (rng.between(1, all), few, rng.pick(&[0, 4, 5]), early),
            _ => (0, 0, 0, NEVER),
        };
        // A long history makes every snapshot and every hash slow, so it needs few of these.
        let may_be_long = plan.limits.snapshot_every_bytes >= 20_000 && !plan.looks_closely;
        let bytes_most = if may_be_long { 100_000 } else { 3000 };
        // About half of the keys fit into a small store.
        let (small, large) = (5 * plan.keys + 8, StoreLimits::default().live_bytes_max);
        let is_small = rng.permille(250);
        StorePlan {
            old_servers,
            upgraded_by,
            holding_servers,
            held_level,
            adds_old_learners: old_servers != 0 && rng.permille(500),
            requests_permille: if is_small { 600 } else { rng.pick(&[100, 300, 500]) },
            live_bytes_max: if is_small { small } else { large },
            age_max: rng.pick(&[100 * MILLISECOND, 300 * MILLISECOND, SECOND, NEVER, NEVER]),
            bytes_max: rng.pick(&[300, 1500, bytes_most, bytes_most, bytes_most]),
            revisions_max: rng.pick(&[1, 10, 130, NEVER, NEVER, NEVER, NEVER]),
            minute_micros: rng.pick(&[SECOND / 2, 5 * SECOND]),
            page: PageBudget { steps: rng.pick(&[1, 3, 20]), bytes: rng.pick(&[1, 150, 2000]) },
            watchers: rng.pick(&[0, 2, 3, 3]),
            holders: rng.pick(&[0, 4, 6, 6]),
            forwards_every: rng.pick(&[NEVER, 20 * MILLISECOND, 80 * MILLISECOND]),
            quota_bytes: NEVER,
            has_alarms: false,
            has_tenant: false,
            clients_compact: false,
            users_every: NEVER,
            member_changes_every: NEVER,
        }
    }

    pub(super) fn history(&self) -> HistoryConfig {
        let mut config = HistoryConfig::default();
        config.age_max = Duration::from_micros(self.age_max);
        config.bytes_max = self.bytes_max;
        config.grace = Duration::from_micros(SECOND / 2);
        config.revisions_max = Some(self.revisions_max).filter(|count| *count != NEVER);
        config.quota_bytes = Some(self.quota_bytes).filter(|bytes| *bytes != NEVER);
        if self.clients_compact {
            config.compaction = Compaction::Clients;
        }
        config
    }

    /// Whether a hold may keep the cluster at level 0, where it has no history.
    pub(super) fn holds_level_0(&self) -> bool {
        self.holding_servers != 0 && self.held_level == 0
    }

    /// Whether the level rises far enough for etcd's API, at least in the end.
    pub(super) fn reaches_etcd_level(&self) -> bool {
        !self.holds_level_0() || self.upgraded_by != NEVER
    }

    /// Whether the store may be too full for a set.
    pub(super) fn is_small(&self) -> bool {
        self.live_bytes_max < StoreLimits::default().live_bytes_max
    }
}

/// What happens to frames on their way. Times are in microseconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct NetworkPlan {
    pub(super) delay_min: u64,
    pub(super) delay_max: u64,
    /// So many of a thousand take up to a hundred times as long.
    pub(super) late_permille: u64,
    pub(super) lost_permille: u64,
    pub(super) repeated_permille: u64,
    /// A bit of the frame flips; whoever reads it ends the connection.
    pub(super) flipped_permille: u64,
    /// The frame arrives even if its connection is gone by then.
    pub(super) outlives_permille: u64,
    /// So many of a thousand requests of clients are lost, and as many answers to them.
    pub(super) clients_lost_permille: u64,
    /// So many of a thousand writes of clients come a second time, and late.
    pub(super) clients_repeated_permille: u64,
}

/// How the disks are. Times are in microseconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct DiskPlan {
    /// The disk has a thread of its own.
    pub(super) is_beside: bool,
    /// The chance that a turn switches between that thread and inline writes.
    pub(super) switch_permille: u64,
    pub(super) sync_min: u64,
    pub(super) sync_max: u64,
    pub(super) job_max: u64,
}

/// What is done to servers and paths.
#[derive(Clone, Copy, Debug)]
pub(super) struct FaultPlan {
    /// Between two faults of a kind, on average, in microseconds; `None` if it is turned off.
    every: [Option<u64>; FaultKind::ALL.len()],
    /// How long most of them last, at most, in microseconds.
    pub(super) lasts_max: u64,
    /// How much the clocks may be off, in parts per million.
    pub(super) drift_ppm_max: u64,
    /// So many of a thousand changes of the membership are followed by another one at once.
    pub(super) hasty_permille: u64,
    /// So many of a thousand parts of snapshots end the connection that they come over.
    pub(super) snapshot_cut_permille: u64,
    /// A leader that hands over may hear of its successor late.
    pub(super) deafens_leaders: bool,
    /// During so many of a thousand starts the power goes, or a sync fails.
    pub(super) broken_starts_permille: u64,
}

/// What can go wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FaultKind {
    /// A process dies, its machine lives.
    Kill,
    /// A process stands still.
    Pause,
    /// Servers are cut off from each other, both ways.
    Partition,
    /// A path carries nothing, in one direction.
    PartitionOneWay,
    /// Frames are lost, repeated, changed or come late; connections are reset; strangers and the
    /// dead speak.
    Message,
    /// A server's clock jumps ahead, or begins to run at another pace.
    Clock,
    /// A machine loses power, now or at one of its next disk operations, and with it some of what
    /// was not synced.
    TornWrite,
    /// Bits of durable bytes flip.
    BitFlip,
    /// A write is lost although it was synced, or is found somewhere else.
    MisdirectedWrite,
    /// A sync fails.
    FsyncError,
    /// A disk is full for a while.
    NoSpace,
    /// A disk takes long for its next writes.
    SlowDisk,
    /// Somebody changes who belongs to the cluster, or who leads it.
    Membership,
    /// The transfer of a snapshot is cut short.
    Snapshot,
    /// All machines lose power.
    RestartAll,
    /// A leader is cut off, and given much to do: its log ends with what nobody else has.
    LeaderIsolation,
    /// With its power a machine loses the end of its log, which its disk had called durable.
    LostEnd,
    /// The files of a log are removed while its server runs.
    RemovedLog,
}

impl FaultKind {
    /// All of them.
    pub const ALL: [FaultKind; 18] = [
        FaultKind::Kill,
        FaultKind::Pause,
        FaultKind::Partition,
        FaultKind::PartitionOneWay,
        FaultKind::Message,
        FaultKind::Clock,
        FaultKind::TornWrite,
        FaultKind::BitFlip,
        FaultKind::MisdirectedWrite,
        FaultKind::FsyncError,
        FaultKind::NoSpace,
        FaultKind::SlowDisk,
        FaultKind::Membership,
        FaultKind::Snapshot,
        FaultKind::RestartAll,
        FaultKind::LeaderIsolation,
        FaultKind::LostEnd,
        FaultKind::RemovedLog,
    ];

    /// Its name in reports and on the command line.
    pub fn name(self) -> &'static str {
        match self {
            FaultKind::Kill => "kill",
            FaultKind::Pause => "pause",
            FaultKind::Partition => "partition",
            FaultKind::PartitionOneWay => "partition_one_way",
            FaultKind::Message => "message",
            FaultKind::Clock => "clock",
            FaultKind::TornWrite => "torn_write",
            FaultKind::BitFlip => "bit_flip",
            FaultKind::MisdirectedWrite => "misdirected_write",
            FaultKind::FsyncError => "fsync_error",
            FaultKind::NoSpace => "no_space",
            FaultKind::SlowDisk => "slow_disk",
            FaultKind::Membership => "membership",
            FaultKind::Snapshot => "snapshot",
            FaultKind::RestartAll => "restart_all",
            FaultKind::LeaderIsolation => "coup",
            FaultKind::LostEnd => "lost_end",
            FaultKind::RemovedLog => "removed_log",
        }
    }
}

/// Which faults may happen. Those that may not leave the others as they are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Allowed(Option<Vec<FaultKind>>);

impl Allowed {
    /// Everything may go wrong.
    pub const ALL: Allowed = Allowed(None);

    /// Nothing but this.
    pub fn only(kinds: Vec<FaultKind>) -> Allowed {
        Allowed(Some(kinds))
    }

    fn allows(&self, kind: FaultKind) -> bool {
        self.0.as_ref().is_none_or(|kinds| kinds.contains(&kind))
    }
}

/// Small limits, so that what is rare in production is common here.
#[derive(Clone, Copy, Debug)]
pub(super) struct LimitPlan {
    pub(super) segment_bytes: u64,
    pub(super) cache_bytes: u64,
    pub(super) window_bytes_max: u64,
    pub(super) message_bytes_max: u64,
    pub(super) in_flight_bytes_max: u64,
    pub(super) apply_bytes_max: u64,
    pub(super) snapshot_every_bytes: u64,
    pub(super) tail_bytes: u64,
    pub(super) pinned_bytes_max: u64,
    pub(super) snapshots: SnapshotOptions,
    /// Sessions of clients that the store remembers.
    pub(super) sessions_max: u64,
}

impl LimitPlan {
    pub(super) fn apply_to(&self, config: &mut Config) {
        config.window_bytes_max = self.window_bytes_max;
        config.message_bytes_max = self.message_bytes_max;
        config.in_flight_bytes_max = self.in_flight_bytes_max;
        config.in_flight_total_bytes_max = self.in_flight_bytes_max * 4;
        config.apply_bytes_max = self.apply_bytes_max;
        config.snapshot_every_bytes = self.snapshot_every_bytes;
        config.snapshot_growth_percent = 0;
        config.tail_bytes = self.tail_bytes;
        config.pinned_bytes_max = self.pinned_bytes_max;
    }
}

impl DiskPlan {
    /// Whether servers switch between inline writes and a disk thread.
    pub(super) fn switches(&self) -> bool {
        self.is_beside && self.switch_permille > 0
    }
}

impl Plan {
    pub(super) fn draw(rng: &mut Random, allowed: &Allowed) -> Plan {
        let founders = rng.pick(&[1, 2, 3, 3, 3, 3, 4, 5, 5, 7]);
        let outside = rng.pick(&[0, 0, 1, 2, 3]);
        let mut plan = Plan {
            servers: SERVERS_MAX.min(founders + outside),
            founders,
            is_restored: false,
            closed_dials: 0,
            rollback_permille: 0,
            has_priorities: false,
            clients: rng.pick(&[1, 3, 6, CLIENTS_MAX]),
            clients_per_session: 1,
            reads_anywhere_permille: rng.pick(&[0, 300, 900]),
            keys: rng.pick(&[1, 3, 8]),
            length: rng.pick(&[5, 15, 40]) * SECOND,
            looks_closely: rng.permille(10),
            network: NetworkPlan::draw(rng),
            disk: DiskPlan {
                is_beside: rng.permille(600),
                switch_permille: 0,
                sync_min: rng.pick(&[20, 80]),
                sync_max: rng.pick(&[100, 500, 5000]),
                job_max: rng.pick(&[100, 5000, 100_000]),
            },
            faults: FaultPlan::draw(rng),
            limits: LimitPlan::draw(rng),
            store: StorePlan::default(),
            reclaim: ReclaimPlan::default(),
            values: ValueOptions::default(),
        };
        // What came later is drawn last, so that a seed's other faults stay as they were.
        plan.clients_per_session = rng.pick(&[1, 1, 3, 6]);
        plan.faults.every[FaultKind::LostEnd as usize] =
            rng.pick(&[None, None, Some(SECOND), Some(5 * SECOND)]);
        plan.network.clients_repeated_permille = rng.pick(&[0, 0, 50, 200]);
        plan.store = StorePlan::draw(rng, &plan);
        plan_quota(&mut plan, rng);
        plan_users(&mut plan, rng);
        plan.reclaim = ReclaimPlan::draw(rng);
        plan_member_changes(&mut plan, rng);
        plan_restore(&mut plan, rng);
        plan.disk.switch_permille = rng.pick(&[0, 0, 0, 0, 10, 300]);
        plan_alarms(&mut plan, rng);
        plan.values = super::stored_values::draw_options(rng);
        super::tenant::plan_tenant(&mut plan, rng);
        plan.faults.every[FaultKind::RemovedLog as usize] =
            rng.pick(&[None, None, None, Some(10 * SECOND)]);
        super::one_way::plan_closed_dials(&mut plan, rng);
        super::rollbacks::plan_rollbacks(&mut plan, rng);
        plan.has_priorities = rng.permille(400);
        plan.turn_off(allowed);
        plan
    }

    pub(super) fn store_limits(&self) -> StoreLimits {
        let mut limits = StoreLimits::default();
        limits.sessions.sessions_max = self.limits.sessions_max;
        StoreLimits { live_bytes_max: self.store.live_bytes_max, ..limits }
    }

    /// Turns off what may not happen.
    fn turn_off(&mut self, allowed: &Allowed) {
        for (kind, every) in FaultKind::ALL.into_iter().zip(&mut self.faults.every) {
            *every = every.filter(|_| allowed.allows(kind));
        }
        if !allowed.allows(FaultKind::Message) {
            self.network = self.network.calm();
        }
        if !allowed.allows(FaultKind::Clock) {
            self.faults.drift_ppm_max = 0;
        }
        if !allowed.allows(FaultKind::Snapshot) {
            self.faults.snapshot_cut_permille = 0;
        }
        if !allowed.allows(FaultKind::TornWrite) || !allowed.allows(FaultKind::FsyncError) {
            self.faults.broken_starts_permille = 0;
        }
        if !allowed.allows(FaultKind::Membership) {
            self.store.member_changes_every = NEVER;
        }
        if *allowed != Allowed::ALL {
            (self.closed_dials, self.rollback_permille) = (0, 0);
        }
        self.store.adds_old_learners &= allowed.allows(FaultKind::Membership);
        self.faults.deafens_leaders = self.faults.every(FaultKind::LeaderIsolation).is_some();
    }
}

/// A name's number has one digit, and a round of votes stays short.
pub(super) const SERVERS_MAX: usize = 7;

/// Clients are given so many streams of chance.
pub(super) const CLIENTS_MAX: usize = 12;

impl NetworkPlan {
    fn draw(rng: &mut Random) -> NetworkPlan {
        NetworkPlan {
            delay_min: rng.pick(&[20, 100, 1000]),
            delay_max: rng.pick(&[1000, 2000, 20_000]),
            late_permille: rng.pick(&[0, 1, 20]),
            lost_permille: rng.pick(&[0, 0, 5, 50, 200]),
            repeated_permille: rng.pick(&[0, 0, 10, 100]),
            flipped_permille: rng.pick(&[0, 0, 1, 5]),
            outlives_permille: rng.pick(&[0, 100, 500]),
            clients_lost_permille: rng.pick(&[0, 0, 20, 100]),
            clients_repeated_permille: 0,
        }
    }

    /// Nothing goes wrong.
    pub(super) fn calm(&self) -> NetworkPlan {
        NetworkPlan {
            late_permille: 0,
            lost_permille: 0,
            repeated_permille: 0,
            flipped_permille: 0,
            outlives_permille: 0,
            clients_lost_permille: 0,
            clients_repeated_permille: 0,
            ..*self
        }
    }
}

impl FaultPlan {
    fn draw(rng: &mut Random) -> FaultPlan {
        let base = rng.pick(&[200, 500, 2000]) * MILLISECOND;
        let mut every = [None; FaultKind::ALL.len()];
        for every in &mut every[..FaultKind::LostEnd as usize] {
            let weight = rng.pick(&[0, 0, 1, 4]);
            *every = (10 * base).checked_div(weight);
        }
        // Whatever else goes wrong needs a cluster that runs, which takes a while to come back.
        let all = &mut every[FaultKind::RestartAll as usize];
        *all = all.map(|micros| 5 * micros);
        // One slow disk leaves the others to go on, and hides nothing.
        every[FaultKind::SlowDisk as usize].get_or_insert(10 * base);
        FaultPlan {
            every,
            lasts_max: rng.pick(&[300, 1500, 6000]) * MILLISECOND,
            drift_ppm_max: rng.pick(&[0, 1000, 50_000]),
            snapshot_cut_permille: rng.pick(&[0, 20, 200]),
            hasty_permille: rng.pick(&[0, 300, 800]),
            deafens_leaders: false,
            broken_starts_permille: rng.pick(&[0, 0, 50, 300]),
        }
    }

    /// Between two faults of this kind, on average; `None` if it does not happen.
    pub(super) fn every(&self, kind: FaultKind) -> Option<u64> {
        self.every[kind as usize]
    }
}

impl LimitPlan {
    /// Often all are as small as they get: what takes several small ones would be rare otherwise.
    fn draw(rng: &mut Random) -> LimitPlan {
        let snapshots = SnapshotOptions {
            block_bytes: 64,
            piece_bytes_max: rng.pick(&[64, 500, 2000]),
            window_bytes: rng.pick(&[128, 1000, 4000]),
            chunk_bytes_max: rng.pick(&[200, 700, 3000]),
            bytes_per_heartbeat: rng.pick(&[2000, 10_000, 100_000]),
        };
        let are_smallest = rng.permille(400);
        let mut pick = |values: &[u64]| if are_smallest { values[0] } else { rng.pick(values) };
        LimitPlan {
            segment_bytes: pick(&[16, 16, 64]) << 10,
            cache_bytes: pick(&[500, 5000]),
            window_bytes_max: pick(&[300, 1000, 10_000]),
            message_bytes_max: pick(&[200, 1000, 4000]),
            in_flight_bytes_max: pick(&[400, 2000, 8000]),
            apply_bytes_max: pick(&[300, 3000]),
            snapshot_every_bytes: pick(&[300, 2000, 20_000, u64::MAX]),
            tail_bytes: pick(&[0, 0, 200, 2000]),
            pinned_bytes_max: pick(&[0, 5000, 50_000]),
            snapshots,
            sessions_max: rng.pick(&[3, 10, 1000, 1000]),
        }
    }
}
