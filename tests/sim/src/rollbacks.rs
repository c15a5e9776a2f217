//! Runs in which a server's disk is replaced with an older copy, while most voters are unharmed.
//!
//! It starts with the incarnation that it takes when a peer reports the rollback, and must rejoin
//! by itself.

use raft::node::Incarnation;
use raft::storage::{DataDir, SuccessionCause};
use wal::sim_disk::{Random, SimDisk};

use super::happening::Happening;
use super::plan::Plan;
use super::rng::RandomExt;
use super::server::{CLUSTER, LIVES_APART, RESTART_MICROS, Server};
use super::world::World;

pub(super) fn plan_rollbacks(plan: &mut Plan, rng: &mut Random) {
    if plan.closed_dials == 0 && !plan.is_restored && plan.founders >= 3 && rng.permille(250) {
        plan.rollback_permille = 700;
    }
}

impl Server {
    /// An older copy takes the place of its disk.
    fn put_back(&mut self, copy: SimDisk) {
        let (id, life) = (self.member().id, self.life);
        self.disk.clear_faults();
        let latest = DataDir::open(self.disk.disk(), id, CLUSTER, || Incarnation(life));
        let boot = latest.map_or(4 * life, |it| it.identity().boot.0);
        (self.disk, self.is_short_of_space) = (copy, false);
        let open = || DataDir::open(self.disk.disk(), id, CLUSTER, || Incarnation(life));
        // Frames outlive their connections here, so no boot number may be used again.
        while open().expect("the copy is intact").identity().boot.0 <= boot {}
        self.incarnation.0 += LIVES_APART;
        let mut data_dir = open().expect("it is intact");
        data_dir.reincarnate(self.incarnation, SuccessionCause::Rollback).expect("its disk works");
    }
}

impl World {
    /// Sometimes copies a disk, or puts the copy back.
    pub(super) fn roll_back(&mut self) {
        let permille = self.plan.rollback_permille;
        // Like every other harm, it waits until the bootstrap no longer needs all founders.
        if permille == 0
            || !self.rng.operator.permille(permille)
            || !self.is_founded
            || self.has_old_servers()
        {
            return;
        }
        let server = self.rng.operator.place(self.servers.len().min(3));
        let (it, member) = (&self.servers[server], self.servers[server].member());
        // A copy that is a quorum by itself needs no peer, so no peer can stop it.
        if it.node().is_none_or(|it| it.configuration().voters().len() <= 2) {
            return;
        }
        let is_well = !self.budget.is_harmed(member) && it.disk.disk().list().is_ok();
        if !is_well || !self.budget.contains(member) || !self.budget.allows(member) {
            return;
        }
        let Some((_, copy)) = self.servers[server].copy.take().filter(|(of, _)| *of == member)
        else {
            let copy = self.servers[server].disk.fork();
            copy.clear_faults();
            copy.set_room(None);
            copy.crash(self.rng.operator.draw());
            self.servers[server].copy = Some((member, copy));
            return;
        };
        let now = self.now();
        self.trace.tell(now, || format!("s{} is rolled back", server + 1));
        self.stop_for_good(server);
        self.servers[server].put_back(copy);
        self.budget.lose(member);
        self.checks.client_urls.on_moved(member, self.servers[server].member());
        self.checks.reported_rollbacks += 1;
        self.plan_in(RESTART_MICROS, Happening::Start(server));
    }
}
