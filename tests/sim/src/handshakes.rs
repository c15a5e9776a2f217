//! How servers come to be connected: whom they dial, what both sides say of themselves, and how
//! each finds out whether the other is who it says. What decides is production code.

use std::rc::Rc;

use bytes::BytesMut;
use kvstore::peer_identity::{self, HandshakeError, PeerSession, RETRY_AFTER, VERIFY_TIMEOUT};
use kvstore::wire::PROTOCOL_VERSION_MAX;
use kvstore::wire::frame::{self, HANDSHAKE_FRAME_BYTES_MAX};
use kvstore::wire::handshake::{Answer, Hello, PeerHello, Role, VersionRange, Welcome};
use raft::bootstrap::ServerAddr;
use raft::driver::Input;
use raft::node::{Member, Term};
use raft::storage::{DirEpoch, EpochCheck};

use crate::check::Broken;
use crate::check::levels::OLD_PROTOCOL_VERSION;

use super::agenda::MILLISECOND;
use super::happening::Happening;
use super::network::{self, ConnectionKey, Purpose, Up};
use super::plan::FaultKind;
use super::rng::RandomExt;
use super::wire::accepted_damage;
use super::world::World;

/// Between two attempts to connect.
const DIAL_AGAIN: u64 = RETRY_AFTER.as_micros() as u64;

/// Between a close and the dial that tells what it meant.
const SUSPECT_AFTER: u64 = 2 * MILLISECOND;

impl World {
    /// A server dials the peers whose addresses it has learned.
    pub(super) fn follow_new_addresses(&mut self, server: usize) {
        if self.servers[server].known_peers.take_new_addresses() {
            self.follow_peers(server);
        }
    }

    pub(super) fn others(&self, server: usize) -> impl Iterator<Item = usize> + use<> {
        (0..self.servers.len()).filter(move |other| *other != server)
    }

    /// Has a connection made in so many microseconds, or earlier if that is planned.
    pub(super) fn dial_in(&mut self, micros: u64, way: ConnectionKey) {
        let at = self.now() + micros;
        if self.dials.get(&way).is_none_or(|planned| at < *planned) {
            self.dials.insert(way, at);
            self.agenda.plan(at, Happening::Dial(way));
        }
    }

    /// Whether a server has something to say to another, as far as it knows.
    pub(super) fn seeks(&self, from: usize, to: usize) -> bool {
        let it = &self.servers[from];
        let Some(host) = it.host() else { return false };
        // One that is to be taken in was told where the others listen.
        let was_told = it.joins && it.entrance.is_some();
        was_told
            || it
                .known_peers
                .peers(&host)
                .iter()
                .any(|dialed| dialed.address == self.servers[to].address)
    }

    /// A server dials all that it knows and has no connection to.
    pub(super) fn follow_peers(&mut self, server: usize) {
        for other in self.others(server) {
            let way = ((server, other), Purpose::Raft);
            if self.network.up(way).is_none() && self.seeks(server, other) {
                self.dial_in(1, way);
            }
        }
    }

    /// A server has come up: it dials the others, and they it.
    pub(super) fn dial_all_of(&mut self, server: usize) {
        if self.servers[server].is_up() {
            for other in self.others(server) {
                self.dial_in(1, ((server, other), Purpose::Raft));
                self.dial_in(1, ((other, server), Purpose::Raft));
            }
        }
    }

    /// Whom there is a connection for snapshots to, a bit for each.
    pub(super) fn snapshot_ways_of(&self, server: usize) -> u32 {
        let is_up = |other: &usize| {
            self.network.up(((server, *other), Purpose::Snapshots)).is_some()
                || self.accepted_way((server, *other)).is_some()
        };
        self.others(server).filter(is_up).map(|other| 1 << other).sum()
    }

    pub(super) fn dial_for_snapshots(&mut self, server: usize, wanted: u32) {
        for other in self.others(server).filter(|other| wanted & (1 << other) != 0) {
            self.dial_in(1, ((server, other), Purpose::Snapshots));
        }
    }

    pub(super) fn on_dial(&mut self, way: ConnectionKey) -> Result<(), Broken> {
        let ((from, to), purpose) = way;
        if self.dials.get(&way).is_none_or(|at| *at > self.now()) {
            return Ok(());
        }
        self.dials.remove(&way);
        if self.network.up(way).is_some() || !self.seeks(from, to) {
            return Ok(());
        }
        match self.shake_hands(way)? {
            Some(up) => {
                self.network.connect(way, up);
                match purpose {
                    Purpose::Raft => {
                        self.send_bootstrap_status(from, to)?;
                        self.begin_sending_on_accepted((to, from))
                    }
                    Purpose::Snapshots => {
                        self.wake(from);
                        Ok(())
                    }
                }
            }
            None if purpose == Purpose::Raft && self.servers[from].is_up() => {
                self.dial_in(DIAL_AGAIN, way);
                Ok(())
            }
            None => Ok(()),
        }
    }

    // ------------------------------------------------------------------ handshakes

    /// Both sides say who they are, and judge it. `None` if nobody answers, or either objects.
    fn shake_hands(&mut self, way: ConnectionKey) -> Result<Option<Up>, Broken> {
        let ((from, to), purpose) = way;
        let Some(caller) = self.servers[from].host().filter(|_| self.can_dial((from, to))) else {
            return Ok(None);
        };
        let dialed = ServerAddr {
            id: self.servers[to].member().id,
            address: self.servers[to].address.clone(),
        };
        let (me, hello) = (caller.me, caller.hello_to(Some(&dialed)));
        let role = match purpose {
            Purpose::Raft => Role::Peer(hello),
            Purpose::Snapshots => Role::Snapshots(hello),
        };
        self.begin_frame((from, to));
        if self.rng.frame.permille(self.schedule.network.lost_permille) {
            self.note_mishap_now();
            return Ok(None);
        }
        let version = match self.servers[from].is_old || self.servers[to].is_old {
            true => OLD_PROTOCOL_VERSION,
            false => PROTOCOL_VERSION_MAX,
        };
        let Some(Role::Peer(hello) | Role::Snapshots(hello)) = self.carry_hello(role, version)?
        else {
            return Ok(None);
        };
        let Some((mut caller, welcome)) = self.answer_hello(to, &hello, version)? else {
            return Ok(None);
        };
        let it = &self.servers[from];
        caller.is_duplex = purpose == Purpose::Raft
            && self.plan.closed_dials != 0
            && it.own().is_some_and(|own| it.membership.may_count_undialed(&own));
        assert!(caller.member == me, "a server is taken for who it says that it is");
        let Some(host) = self.take_welcome(from, &dialed, &welcome)? else { return Ok(None) };
        let (caller, host, life) = (Rc::new(caller), Rc::new(host), self.servers[to].life);
        Ok(Some(Up { number: 0, caller, host, life, led: None }))
    }

    /// What a server says of itself goes over the wire. `None` if it arrives damaged.
    fn carry_hello(&mut self, role: Role, version: u16) -> Result<Option<Role>, Broken> {
        let mut bytes = BytesMut::new();
        let hello = Hello { versions: VersionRange { max: version, ..VersionRange::OURS }, role };
        frame::encode(&mut bytes, 0, &hello, HANDSHAKE_FRAME_BYTES_MAX).expect("it is short");
        let is_damaged = self.flip_a_bit(&mut bytes);
        let frame = frame::decode(&mut bytes, HANDSHAKE_FRAME_BYTES_MAX).ok().flatten();
        match (frame, is_damaged) {
            (Some(_), true) => Err(accepted_damage()),
            (None, _) => Ok(None),
            (Some(frame), false) => match peer_identity::read_hello(&frame) {
                Ok((agreed, role)) if agreed == version => Ok(Some(role)),
                other => Err(Broken::new("the wire", format!("a hello reads as {other:?}"))),
            },
        }
    }

    /// A server answers one that has introduced itself, unless it objects.
    fn answer_hello(
        &mut self,
        server: usize,
        hello: &PeerHello,
        version: u16,
    ) -> Result<Option<(PeerSession, Welcome)>, Broken> {
        let Some((host, peer_epochs, known_peers)) = self.servers[server].local_and_peers() else {
            return Ok(None);
        };
        let caller = host.check_hello(peer_epochs, hello);
        let caller = match caller.and_then(|it| host.check_version(it, version)) {
            Ok(caller) => caller,
            Err(HandshakeError::RolledBack { member, epoch, .. }) => {
                return Err(taken_for_a_copy(member, epoch));
            }
            Err(HandshakeError::Outdated { .. }) => {
                self.checks.old_servers_refused += 1;
                return Ok(None);
            }
            Err(_) => return Ok(None),
        };
        let mut bytes = BytesMut::new();
        let welcome = known_peers.welcome_to_peer(&host, version);
        frame::encode(&mut bytes, 0, &welcome, HANDSHAKE_FRAME_BYTES_MAX).expect("it is short");
        let frame = frame::decode(&mut bytes, HANDSHAKE_FRAME_BYTES_MAX).ok().flatten();
        match frame.and_then(|frame| Answer::decode(frame.kind, &frame.body).ok()) {
            Some(Answer::Welcome(welcome)) => Ok(Some((caller, welcome))),
            _ => Err(Broken::new("the wire", "a welcome cannot be read")),
        }
    }

    /// A server has dialled another, which answers: it notes that start. `None` if it objects, or
    /// fails over it.
    fn take_welcome(
        &mut self,
        server: usize,
        dialed: &ServerAddr,
        welcome: &Welcome,
    ) -> Result<Option<PeerSession>, Broken> {
        let Some((host, peer_epochs, known_peers)) = self.servers[server].local_and_peers() else {
            return Ok(None);
        };
        let Ok(peer) = host.check_welcome(Some(dialed.id), &dialed.address, welcome) else {
            return Ok(None);
        };
        match known_peers.record_dial(&host, peer_epochs, &peer, &dialed.address) {
            Ok(EpochCheck::Current | EpochCheck::Restarted) => {
                self.report_changed_processes(server)?
            }
            Ok(EpochCheck::RolledBack { .. } | EpochCheck::Implausible { .. }) => {
                return Err(taken_for_a_copy(peer.member, peer.epoch));
            }
            Err(error) => return self.on_fatal(server, error).map(|()| None),
        }
        Ok(Some(peer))
    }

    /// Tells a node for which members another process speaks now.
    pub(super) fn report_changed_processes(&mut self, server: usize) -> Result<(), Broken> {
        while let Some(member) = self.servers[server].known_peers.take_changed_process() {
            self.checks.on_restart_seen(self.servers[server].member(), member);
            self.hand_in(server, Input::Restarted(member))?;
        }
        Ok(())
    }

    /// A bit of a frame flips, if chance has it so.
    pub(super) fn flip_a_bit(&mut self, bytes: &mut BytesMut) -> bool {
        let flips = self.rng.frame.permille(self.schedule.network.flipped_permille);
        if flips {
            let bit = self.rng.frame.place(bytes.len() * 8);
            bytes[bit / 8] ^= 1 << (bit % 8);
            self.note_mishap_now();
            self.note_fired(FaultKind::Message);
        }
        flips
    }

    // ------------------------------------------------------------------ proofs

    /// Whether the other side of a connection is to be met before a frame of it is heard. Then a
    /// server dials it.
    pub(super) fn must_be_met(&mut self, way: ConnectionKey, bytes: &BytesMut) -> bool {
        let (_, server) = way.0;
        if let Some(host) = self.servers[server].host().filter(|host| host.node.is_none())
            && let Some(network::Received::Peer(message)) = network::read(bytes.clone())
            && host.counts_unverified(&message)
        {
            return false;
        }
        self.verify_caller(way)
    }

    /// Dials the caller of a connection if it must be verified. Returns whether it must.
    pub(super) fn verify_caller(&mut self, way: ConnectionKey) -> bool {
        let (_, server) = way.0;
        let it = &self.servers[server];
        let (Some(host), Some(up)) = (it.host(), self.network.up(way)) else { return false };
        let (number, place) = (up.number, it.known_peers.address_to_verify(&host, &up.caller));
        if place.is_some() && self.network.held_until(number).is_none() {
            self.network.hold(number, self.now() + VERIFY_TIMEOUT.as_micros() as u64);
            self.plan_proof(0, way, number);
        }
        place.is_some()
    }

    /// A dial takes as long as a frame there and one back.
    fn plan_proof(&mut self, micros: u64, way: ConnectionKey, number: u64) {
        let round_trip = |plan, rng: &mut _| network::delay(plan, rng) + network::delay(plan, rng);
        let (plan, calm_plan) = (self.schedule.network, self.schedule.network.calm());
        let calm = round_trip(&calm_plan, &mut self.rng.frame.clone());
        let delay = round_trip(&plan, &mut self.rng.frame);
        if delay != calm {
            self.note_mishap_now();
        }
        self.plan_in(micros + delay, Happening::Prove { way, number });
    }

    /// A server dials one that has introduced itself, where that should listen.
    pub(super) fn on_proof(&mut self, way: ConnectionKey, number: u64) -> Result<(), Broken> {
        let ((from, server), _) = way;
        let Some(until) = self.network.held_until(number) else { return Ok(()) };
        let Some(caller) = self.network.up(way).map(|up| Rc::clone(&up.caller)) else {
            return Ok(());
        };
        let is_verified = |world: &World| {
            let it = &world.servers[server];
            it.host().is_some_and(|host| it.known_peers.is_verified(host.cluster_id, &caller))
        };
        let it = &self.servers[server];
        let place = it.host().and_then(|host| it.known_peers.address_to_verify(&host, &caller));
        if place.is_some_and(|place| place.address == self.servers[from].address) {
            self.shake_hands(((server, from), Purpose::Raft))?;
        }
        if is_verified(self) {
            return self.read_on(number);
        }
        if self.now() < until {
            self.plan_proof(DIAL_AGAIN, way, number);
            return Ok(());
        }
        if self.admit_undialed(way)? {
            return self.read_on(number);
        }
        let it = &self.servers[server];
        let goes_on = it.host().is_some_and(|host| {
            let place = it.known_peers.address_to_verify(&host, &caller);
            place.is_none_or(|place| it.known_peers.verification_failed(&host, &caller, place))
        });
        if goes_on {
            return self.read_on(number);
        }
        self.reset(way);
        Ok(())
    }

    // ------------------------------------------------------------------ ends

    /// A connection ends while both sides live.
    pub(super) fn reset(&mut self, way: ConnectionKey) {
        let Some(up) = self.network.disconnect(way) else { return };
        let ((from, to), purpose) = way;
        if purpose == Purpose::Raft {
            let micros = self.rng.network.between(MILLISECOND, DIAL_AGAIN);
            self.dial_in(micros, way);
            return;
        }
        for (server, other) in [(from, up.host.member), (to, up.caller.member)] {
            if let Some(process) = &mut self.servers[server].process {
                process.inbox.push(Input::SnapshotStreamLost(other));
                self.wake(server);
            }
        }
    }

    /// The machine of a process that died closes its connections; whoever followed it notices.
    pub(super) fn close_all_of(&mut self, server: usize) -> Result<(), Broken> {
        for other in self.others(server) {
            if let Some(up) = self.network.disconnect(((server, other), Purpose::Raft))
                && let Some(term) = up.led
            {
                let (leader, life) = (server, self.servers[server].life);
                let suspect = Happening::Suspect { server: other, leader, life, term };
                self.plan_in(SUSPECT_AFTER, suspect);
            }
            self.reset(((other, server), Purpose::Raft));
            self.reset(((server, other), Purpose::Snapshots));
            self.reset(((other, server), Purpose::Snapshots));
        }
        self.forget_joiners(server);
        Ok(())
    }

    /// The machine is gone, and nobody is told; those who send to it notice in time.
    pub(super) fn lose_all_of(&mut self, server: usize) {
        for other in self.others(server) {
            self.network.disconnect(((server, other), Purpose::Raft));
            self.reset(((other, server), Purpose::Raft));
            self.reset(((server, other), Purpose::Snapshots));
            self.reset(((other, server), Purpose::Snapshots));
        }
        self.forget_joiners(server);
    }

    /// Others forget that a server has announced itself.
    fn forget_joiners(&mut self, server: usize) {
        let id = self.servers[server].member().id;
        for process in self.servers.iter_mut().filter_map(|it| it.process.as_mut()) {
            process.joiners.remove(&id);
        }
    }

    /// A server makes all its connections anew, to say which cluster it belongs to.
    pub(super) fn renew_ways_of(&mut self, server: usize) -> Result<(), Broken> {
        for other in self.others(server) {
            let way = ((server, other), Purpose::Raft);
            if self.is_dial_closed((server, other)) {
                self.reset(((other, server), Purpose::Raft));
            }
            self.network.disconnect(way);
            self.dial_in(1, way);
        }
        self.forget_joiners(server);
        Ok(())
    }

    pub(super) fn on_suspicion(
        &mut self,
        server: usize,
        leader: usize,
        life: u64,
        term: Term,
    ) -> Result<(), Broken> {
        let is_gone = match [(server, leader), (leader, server)].map(|it| self.network.is_cut(it)) {
            [false, false] => !self.is_alive(leader, life),
            [is_cut, is_cut_back] => is_cut && is_cut_back,
        };
        if !is_gone {
            return Ok(());
        }
        let gone = self.servers[leader].member();
        if let Some(process) = &mut self.servers[server].process {
            process.inbox.push(Input::LeaderCrashed(gone, term));
            self.trace.count_event();
            self.wake(server);
        }
        Ok(())
    }
}

fn taken_for_a_copy(member: Member, epoch: DirEpoch) -> Broken {
    let what = format!("{member} is taken for an older copy of itself: {epoch:?}");
    Broken::new("no start is counted twice", what)
}
