//! Runs that start from a snapshot. The first server is restored with a reservation for each of the
//! others, which start empty. The snapshot has a lease that no client renews.

use std::num::NonZeroU32;

use kvstore::service::Machine;
use kvstore::store::{Action, FeatureLevel, Store, Ttl};
use model::InlineStore;
use raft::node::{Configuration, Index, Position, Reservation, ReservedRole, SnapshotPoint, Term};
use raft::storage::{
    Gap, RestoreOptions, SnapshotFile, SnapshotWriter, StateHasher, restore_snapshot_reserving,
};
use wal::sim_disk::{Random, SimDisk};

use super::agenda::SECOND;
use super::plan::Plan;
use super::rng::RandomExt;
use super::server::{CLUSTER, address};
use super::world::World;

/// The first claim comes at this time, when a timer of the restored lease would have run out.
pub(super) const FIRST_CLAIM_MICROS: u64 = 3 * SECOND;

/// Makes some runs start from a snapshot, which has the latest level.
pub(super) fn plan_restore(plan: &mut Plan, rng: &mut Random) {
    if plan.store.old_servers | plan.store.holding_servers == 0 && rng.permille(150) {
        plan.is_restored = true;
        (plan.founders, plan.servers) = (1, plan.servers.max(2));
    }
}

impl World {
    /// Writes the directory of the first server, and shows the checks what it contains.
    pub(super) fn restore_first_server(&mut self) {
        let mut store = Store::new(self.plan.store_limits());
        let grant = Action::Grant(None, Ttl(NonZeroU32::MIN));
        for action in [Action::RaiseLevel(FeatureLevel::SUPPORTED), grant] {
            let (index, command) = (store.applied() + 1, action.to_bytes(None));
            let applied = store.apply(index, &command).expect("the command is valid");
            let checked = self.checks.model.on_applied(Index(index), &command, Ok(applied));
            checked.expect("the store follows the model");
        }
        let index = Index(store.applied());
        let reserve = |number: usize| {
            Reservation::new(number as u64, address(number), false, ReservedRole::Voter)
        };
        let reserved: Vec<Reservation> = (1..self.servers.len()).map(reserve).collect();
        self.checks.reservations.on_restored(index, &reserved);
        let server = &self.servers[0];
        let (me, log) = (server.member(), server.log_options(&self.plan));
        let wanted = RestoreOptions {
            cluster: CLUSTER.into(),
            id: me.id,
            address: address(0),
            term: Term(0),
        };
        // The checks keep a record for every index, so this restore skips none.
        let gap = Gap::<Machine> { entries: 0, skip: |_, _| {} };
        let (disk, file) = (server.disk.disk(), save(store));
        restore_snapshot_reserving(&disk, &file, &wanted, &log, me.incarnation, gap, reserved)
            .expect("the disk works");
    }
}

fn save(store: Store) -> SnapshotFile {
    const NAME: &str = "saved";
    let position = Position { index: Index(store.applied()), term: Term(1) };
    let (version, mut state) = (store.level().0, Vec::new());
    store.write_snapshot(&mut state).expect("a vector takes all bytes");
    let (disk, configuration) = (SimDisk::new().disk(), Configuration::default());
    let mut hasher = StateHasher::new(position, &configuration);
    hasher.update(&state);
    let point = SnapshotPoint { position, configuration };
    let written = SnapshotWriter::begin(disk.clone(), NAME, 0, point).and_then(|mut writer| {
        writer.set_state_version(version);
        writer.write(&state)?;
        writer.finish(hasher.finish())
    });
    written.and_then(|_| SnapshotFile::open(&*disk, NAME)).expect("the disk works")
}
