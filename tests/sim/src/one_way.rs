//! Runs in which some servers cannot dial others. Frames still travel both ways on a connection
//! that the other side has made. The dials stay closed until a quorum has served alone.

use wal::sim_disk::Random;

use super::network::{ConnectionKey, Path, Purpose};
use super::plan::{Plan, SERVERS_MAX};
use super::rng::RandomExt;
use super::world::World;
use crate::check::Broken;

fn bit((from, to): Path) -> u64 {
    1 << (from * SERVERS_MAX + to)
}

/// Closes the port of one server, or all dials of one server, or one direction of random links.
pub(super) fn plan_closed_dials(plan: &mut Plan, rng: &mut Random) {
    let is_plain = plan.store.old_servers | plan.store.holding_servers == 0 && !plan.is_restored;
    if !is_plain || plan.founders < 2 || !rng.permille(300) {
        return;
    }
    let (odd_one, shape) = (rng.place(plan.founders), rng.below(4));
    for (one, other) in (0..plan.servers).flat_map(|one| (0..one).map(move |other| (one, other))) {
        let inward = if one == odd_one { (other, one) } else { (one, other) };
        plan.closed_dials |= match shape {
            3 => rng.pick(&[0, bit((one, other)), bit((other, one))]),
            _ if one != odd_one && other != odd_one => 0,
            2 => bit((inward.1, inward.0)),
            _ => bit(inward),
        };
    }
}

impl World {
    pub(super) fn is_dial_closed(&self, path: Path) -> bool {
        self.plan.closed_dials & bit(path) != 0
    }

    /// Whether a dial would reach a server that responds.
    pub(super) fn can_dial(&self, (from, to): Path) -> bool {
        !self.network.is_cut((from, to))
            && !self.network.is_cut((to, from))
            && !self.is_dial_closed((from, to))
            && self.servers[to].busy_until <= self.now()
            && self.servers[to].is_up()
    }

    /// Whether the leader and a new member cannot connect: the leader cannot dial it, its log is
    /// empty, and it knows the leader's address neither from its configuration file nor from
    /// another server. It must catch up once the dials are open.
    pub(super) fn is_stranded(&self, server: usize) -> bool {
        let it = &self.servers[server];
        let is_empty = it.node().is_some_and(|node| node.last().index.0 == 0);
        self.leader().is_some_and(|leader| {
            let is_configured = !it.joins && leader < self.plan.founders;
            let knows_leader = is_configured || self.seeks(server, leader);
            is_empty && !knows_leader && self.is_dial_closed((leader, server))
        })
    }

    /// The connection that `to` has made, if `from` must send on it.
    pub(super) fn accepted_way(&self, (from, to): Path) -> Option<ConnectionKey> {
        let way = ((to, from), Purpose::Raft);
        let caller = &self.network.up(way).filter(|up| up.caller.is_duplex)?.caller;
        let (it, host) = (&self.servers[from], self.servers[from].host()?);
        let is_new = caller.cluster.is_none() && host.contains(caller.member);
        let is_heard = is_new || it.known_peers.is_verified(host.cluster_id, caller);
        (is_heard && self.network.up(((from, to), Purpose::Raft)).is_none()).then_some(way)
    }

    /// A server sends its status first on each connection that it uses, also on an accepted one.
    pub(super) fn begin_sending_on_accepted(&mut self, (from, to): Path) -> Result<(), Broken> {
        if self.is_dial_closed((from, to)) && self.accepted_way((from, to)).is_some() {
            self.send_bootstrap_status(from, to)?;
        }
        Ok(())
    }

    /// The address of a silent caller may have become known since its last message.
    pub(super) fn verify_silent_callers(&mut self) {
        for from in 0..self.servers.len() {
            for to in self.others(from) {
                let way = ((from, to), Purpose::Raft);
                if self.network.up(way).is_some_and(|up| up.caller.is_duplex) {
                    self.verify_caller(way);
                }
            }
        }
    }

    /// Begins to hear the caller of a connection that no dial has reached. False if it is refused.
    pub(super) fn admit_undialed(&mut self, way: ConnectionKey) -> Result<bool, Broken> {
        let ((from, server), _) = way;
        let Some(caller) = self.network.up(way).map(|up| up.caller.clone()) else {
            return Ok(false);
        };
        let has_rival = self.network.up(((server, from), Purpose::Raft)).is_some();
        let Some((host, _, known)) = self.servers[server].local_and_peers() else {
            return Ok(false);
        };
        let address = known.address_to_verify(&host, &caller).filter(|_| !has_rival);
        if !address.is_some_and(|at| known.admit_undialed(&host, &caller, &at.address)) {
            return Ok(false);
        }
        self.checks.undialed_starts += 1;
        self.report_changed_processes(server)?;
        self.send_bootstrap_status(server, from).map(|()| true)
    }
}
