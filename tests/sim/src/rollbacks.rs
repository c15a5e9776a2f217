//! Runs in which a server's disk is replaced with an older copy, while most voters are unharmed.
//!
//! If its peers have dialed it, they report the rollback, and it must rejoin by itself. If its port
//! is closed, nothing shows the rollback, and it must not count until the log records its start.

use kvstore::peer_identity::RejoinStep;
use raft::node::{Change, Incarnation};
use raft::storage::DataDir;
use wal::sim_disk::{Random, SimDisk};

use super::happening::Happening;
use super::plan::Plan;
use super::rng::RandomExt;
use super::server::{CLUSTER, LIVES_APART, RESTART_MICROS, Server};
use super::world::World;
use crate::check::Broken;

pub(super) fn plan_rollbacks(plan: &mut Plan, rng: &mut Random) {
    if plan.closed_dials == 0 && !plan.is_restored && plan.founders >= 3 && rng.permille(250) {
        plan.rollback_permille = 700;
    }
}

impl Server {
    /// An older copy takes the place of its disk. If peers would report that, the server has taken
    /// another incarnation by its next start.
    fn put_back(&mut self, copy: SimDisk, is_reported: bool) {
        let (id, life) = (self.member().id, self.life);
        self.disk.clear_faults();
        let latest = DataDir::open(self.disk.disk(), id, CLUSTER, || Incarnation(life));
        let boot = latest.map_or(4 * life, |it| it.identity().boot.0);
        (self.disk, self.is_short_of_space) = (copy, false);
        let open = || DataDir::open(self.disk.disk(), id, CLUSTER, || Incarnation(life));
        // Frames outlive their connections here, so no boot number may be used again.
        while open().expect("the copy is intact").identity().boot.0 <= boot {}
        if is_reported {
            self.incarnation.0 += LIVES_APART;
            open().expect("it is intact").reincarnate(self.incarnation).expect("its disk works");
        }
    }
}

impl World {
    /// Sometimes copies a disk, or puts the copy back.
    pub(super) fn roll_back(&mut self) {
        let permille = self.plan.rollback_permille;
        // Like every other harm, it waits until the bootstrap no longer needs all founders.
        if permille == 0 || !self.rng.operator.permille(permille) || !self.is_founded {
            return;
        }
        let mut servers = 0..self.servers.len();
        let server = match servers.find(|it| self.is_port_closed(*it)) {
            Some(closed) => closed,
            None if self.plan.closed_dials != 0 => return,
            None => self.rng.operator.place(self.servers.len().min(3)),
        };
        let (it, member) = (&self.servers[server], self.servers[server].member());
        // A copy that is a quorum by itself needs no peer, so no peer can stop it.
        let Some(node) = it.node().filter(|it| it.configuration().voters().len() > 2) else {
            return;
        };
        let is_well = !self.budget.is_harmed(member) && it.disk.disk().list().is_ok();
        if !is_well || !self.budget.contains(member) || !self.budget.allows(member) {
            return;
        }
        let last = node.last().index.min(self.checks.committed());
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
        let reached = self.servers[server].node().map_or(last, |node| node.last().index);
        self.stop_for_good(server);
        let is_reported = !self.is_port_closed(server);
        self.servers[server].put_back(copy, is_reported);
        if is_reported {
            self.budget.lose(member);
            self.checks.client_urls.on_moved(member, self.servers[server].member());
            self.checks.reported_rollbacks += 1;
        } else {
            self.budget.lack(member, last);
            self.checks.on_rolled_back(member, reached);
        }
        self.plan_in(RESTART_MICROS, Happening::Start(server));
    }

    /// Takes the steps by which members rejoin.
    ///
    /// # Errors
    /// A server would give up the quorum, although most voters are unharmed.
    pub(super) fn rejoin(&mut self) -> Result<(), Broken> {
        if self.plan.rollback_permille == 0 {
            return Ok(());
        }
        for server in 0..self.servers.len() {
            let it = &self.servers[server];
            let (Some(process), Some(host)) = (&it.process, it.host()) else { continue };
            let own = process.former().map(|_| host.me);
            let applicants = Vec::from_iter(process.joiners.values().copied().chain(own));
            // The log of a server that lags may list voters that were replaced long ago.
            let is_current = self.budget.in_force().any(|it| Some(it) == host.members());
            match host.rejoin_step(&it.known_peers, &applicants) {
                Some(RejoinStep::Replace(member)) => {
                    let Some(process) = &mut self.servers[server].process else { continue };
                    let change = Change::Replace { old: member.id, member, address: String::new() };
                    let members = process.node().configuration();
                    self.checks.reservations.on_ordinary_change(members, &change);
                    let has_begun = process.driver.replica_mut().replace_incarnation(member);
                    self.checks.rejoins += u64::from(has_begun);
                    self.wake(server);
                }
                Some(step) if is_current => {
                    let what = format!("{} would take the step {step:?}", host.me);
                    return Err(Broken::new("a rolled-back minority costs no quorum", what));
                }
                Some(_) | None => {}
            }
        }
        Ok(())
    }
}
