//! What passes between servers: what they say over their connections, and how they take it. What
//! decides is production code.

use kvstore::peer_identity::{Decision, PeerSession};
use kvstore::service::{ForwardMessage, ForwardedOperation};
use kvstore::wire::peer::{PeerMessage, Recipient};
use raft::ClusterId;
use raft::bootstrap::BootstrapStatus;
use raft::driver::Input;
use raft::node::{Envelope, Member, Message};
use raft::replica::SnapshotEnvelope;

use crate::check::Broken;

use super::happening::Happening;
use super::network::{self, ConnectionKey, Purpose, Received, Said, Speaker, Travelling, Up};
use super::plan::FaultKind;
use super::rng::RandomExt;
use super::server::{Process, number_of};
use super::world::World;

impl World {
    // ------------------------------------------------------------------ what servers stand for

    pub(super) fn send_bootstrap_status(&mut self, from: usize, to: usize) -> Result<(), Broken> {
        let Some(bootstrap_status) = self.servers[from].bootstrap_status() else { return Ok(()) };
        let dialed = (((from, to), Purpose::Raft), Speaker::Caller);
        let (way, by) = self.accepted_way((from, to)).map_or(dialed, |way| (way, Speaker::Host));
        self.transmit(way, &Said::BootstrapStatus(bootstrap_status), 0, by);
        Ok(())
    }

    /// Tells all others what a server stands for.
    pub(super) fn tell_standing(&mut self, server: usize) -> Result<(), Broken> {
        self.others(server).try_for_each(|other| self.send_bootstrap_status(server, other))
    }

    /// The membership has changed: whoever waits to be taken in should know where to ask now.
    pub(super) fn tell_joiners(&mut self, server: usize) -> Result<(), Broken> {
        let Some(process) = &mut self.servers[server].process else { return Ok(()) };
        let node = process.driver.replica().node();
        let joiners: Vec<usize> = process.joiners.keys().map(|id| number_of(*id)).collect();
        process.joiners.retain(|_, joiner| !node.has_admitted(*joiner));
        for joiner in joiners {
            self.answer_standing(server, joiner);
        }
        Ok(())
    }

    /// On the connection that the other side made, since there may be no other.
    fn answer_standing(&mut self, server: usize, to: usize) {
        if let Some(bootstrap_status) = self.servers[server].bootstrap_status() {
            let way = ((to, server), Purpose::Raft);
            self.transmit(way, &Said::BootstrapStatus(bootstrap_status), 0, Speaker::Host);
        }
    }

    fn on_bootstrap_status(
        &mut self,
        to: usize,
        from: Member,
        said: BootstrapStatus,
    ) -> Result<(), Broken> {
        let initial_cluster =
            self.servers[to].process.as_ref().and_then(|process| process.initial_cluster());
        if let BootstrapStatus::Member(cluster_info) = &said
            && initial_cluster
                .is_none_or(|initial_cluster| *initial_cluster == cluster_info.initial_cluster)
        {
            self.servers[to].known_peers.learn_address(from, &cluster_info.members);
            if let Some((host, _, known_peers)) = self.servers[to].local_and_peers() {
                known_peers.learn_members(&host, from, cluster_info);
            }
            self.follow_new_addresses(to);
        }
        if let Some(entrance) = &mut self.servers[to].entrance {
            entrance.record_status(from, said);
            return self.advance(to);
        }
        if !self.servers[to].host().is_some_and(|host| host.is_non_member(from, &said)) {
            // A listed server that has no log hears of the cluster only on its own connection.
            let other = number_of(from.id);
            let own = self.servers[to].bootstrap_status();
            if self.is_dial_closed((to, other))
                && own.is_some_and(|it| it.may_respond_to(&said))
                && !matches!(said, BootstrapStatus::Member(_))
            {
                self.answer_standing(to, other);
            }
            return Ok(());
        }
        if let (BootstrapStatus::Joining { .. }, Some(process)) =
            (&said, &mut self.servers[to].process)
        {
            process.joiners.insert(from.id, from);
        }
        if self.servers[to].bootstrap_status().is_some_and(|own| own.may_respond_to(&said)) {
            self.answer_standing(to, number_of(from.id));
        }
        Ok(())
    }

    // ------------------------------------------------------------------ messages

    pub(super) fn send(&mut self, from: usize, said: &Said, after: u64) -> Result<(), Broken> {
        let to = match said {
            Said::Raft(envelope) => {
                if let Some(process) = &self.servers[from].process {
                    self.checks.on_spoken(envelope, process.node())?;
                    let hearer = &self.servers[number_of(envelope.to.id)].process;
                    let is_meant = |it: &&Process| it.node().me() == envelope.to;
                    if let Some(hearer) = hearer.as_ref().filter(is_meant) {
                        self.checks.on_answer(envelope, process.node(), hearer.node())?;
                    }
                }
                if let Message::TimeoutNow { .. } = envelope.message {
                    self.deafen(from);
                }
                envelope.to
            }
            Said::Snapshot(envelope) => envelope.to,
            Said::Forward(to, _) => *to,
            Said::BootstrapStatus(_) => return Ok(()),
        };
        let way = ((from, number_of(to.id)), said.purpose());
        if self.network.up(way).is_some_and(|up| up.host.member == to) {
            self.transmit(way, said, after, Speaker::Caller);
        } else if let Some(way) = self.accepted_way(way.0)
            && self.network.up(way).is_some_and(|up| up.caller.member == to)
        {
            self.transmit(way, said, after, Speaker::Host);
        }
        Ok(())
    }

    /// Sets a frame on its way, as often as chance has it.
    fn transmit(&mut self, way: ConnectionKey, said: &Said, after: u64, by: Speaker) {
        let Some(up) = self.network.up(way).cloned() else { return };
        let receiver = if by == Speaker::Caller { &up.host } else { &up.caller };
        let bytes = said.encode(receiver.recipient());
        let (from, to) = way.0;
        self.trace.note(&[3, from as u64, to as u64, u64::from(crc32fast::hash(&bytes))]);
        let now = self.now();
        let path = by.path((from, to));
        let name = self.begin_frame(path);
        let calm = network::fates(&self.schedule.network.calm(), &mut self.rng.frame.clone());
        let mut fates = network::fates(&self.schedule.network, &mut self.rng.frame);
        let is_standing = matches!(said, Said::BootstrapStatus(_));
        if fates != calm {
            // Even if these fates are overridden below: drawing them has advanced the generator.
            self.note_mishap_now();
        }
        if is_standing {
            // It is said once, so it must come in order and cannot be lost but with its connection.
            fates = [Some(self.plan.network.delay_max), None];
        }
        if let Said::Forward(..) = said {
            // TCP delivers nothing twice. Raft does not rely on that, but forwarding does.
            fates[1] = None;
        }
        if fates[0].is_none() || fates[1].is_some() {
            self.note_fired(FaultKind::Message);
        }
        if fates != calm && !is_standing {
            self.trace.note_fates(now, path, said.name(), fates);
        }
        for delay in fates.into_iter().flatten() {
            let mut bytes = bytes.clone();
            let is_damaged = self.flip_a_bit(&mut bytes);
            let outlives = self.rng.frame.permille(self.schedule.network.outlives_permille);
            let outlives = outlives && !is_standing;
            let (kind, up) = (said.name(), up.clone());
            self.trace.tell(now, || {
                format!("s{} -> s{} {kind}, {delay} us, by its {by:?}", from + 1, to + 1)
            });
            let frame = Travelling { way, up, name, by, is_standing, is_damaged, outlives, bytes };
            if frame.outlives && said.is_acknowledgement() {
                self.network.remember(kind, &frame);
            }
            let at = self.network.arrival(frame.path(), now + (after + delay));
            self.agenda.plan(at, Happening::Arrive(frame));
        }
    }

    /// A server begins to lead, and hears once more what it was told when it led before. That says
    /// nothing of the logs of today.
    pub(super) fn hear_again(&mut self, leader: usize) {
        for frame in self.network.take_remembered(leader) {
            self.note_mishap(frame.name);
            self.plan_in(0, Happening::Arrive(frame));
        }
    }

    pub(super) fn on_arrival(&mut self, frame: Travelling) -> Result<(), Broken> {
        let (path, way) = (frame.path(), frame.way);
        let is_current = self.network.up(way).is_some_and(|up| up.number == frame.up.number);
        if self.network.is_cut(path) || !self.servers[path.1].is_up() {
            // What cannot be asked for again is lost only with its connection.
            if is_current && frame.is_standing {
                self.reset(way);
            }
            return Ok(());
        }
        if !is_current {
            if !frame.outlives || frame.by == Speaker::Host {
                return Ok(());
            }
            self.note_fired(FaultKind::Message);
            self.note_mishap(frame.name);
        }
        self.receive(frame)
    }

    /// What came over a connection is read, unless its sender is to be met before.
    fn receive(&mut self, frame: Travelling) -> Result<(), Broken> {
        let is_current = self.network.up(frame.way).is_some_and(|up| up.number == frame.up.number);
        if is_current && frame.by == Speaker::Caller && self.must_be_met(frame.way, &frame.bytes) {
            self.network.wait(frame);
            return Ok(());
        }
        self.read(frame)
    }

    /// The sender of what has waited was met, or cannot be. What comes first is heard.
    pub(super) fn read_on(&mut self, connection: u64) -> Result<(), Broken> {
        let mut frames = self.network.release(connection).into_iter();
        if let Some(first) = frames.next() {
            self.read(first)?;
        }
        for frame in frames {
            let up = self.network.up(frame.way);
            if up.is_some_and(|up| up.number == connection) {
                self.receive(frame)?;
            }
        }
        Ok(())
    }

    fn read(&mut self, frame: Travelling) -> Result<(), Broken> {
        let way = frame.way;
        let is_current = self.network.up(way).is_some_and(|up| up.number == frame.up.number);
        let Some(message) = network::read(frame.bytes) else {
            self.reset(way);
            return Ok(());
        };
        if frame.is_damaged {
            return Err(accepted_damage());
        }
        let message = match message {
            Received::Peer(message) => message,
            Received::Forward(to, message) => {
                return self.take_forwarded((way, frame.by), &frame.up, to, message);
            }
        };
        if is_current
            && frame.by == Speaker::Caller
            && let Some(term) = network::term_of_append(&message)
        {
            self.network.note_append(way, term);
        }
        if way.1 == Purpose::Snapshots
            && is_current
            && let Some(cut) = self.snapshot_cut(frame.name)
        {
            self.note_mishap(frame.name);
            return self.interrupt_a_snapshot(way, cut);
        }
        self.take(way, &frame.up, frame.by, message)
    }

    /// A server takes what arrived, as the connection's handshake said whose it is.
    fn take(
        &mut self,
        way: ConnectionKey,
        up: &Up,
        by: Speaker,
        message: PeerMessage,
    ) -> Result<(), Broken> {
        let (from, to) = way.0;
        let (to, peer) = match by {
            Speaker::Caller => (to, &up.caller),
            Speaker::Host => (from, &up.host),
        };
        let life = self.servers[to].life;
        // No socket outlives its process, and a bootstrap status names nobody.
        let is_life = by == Speaker::Host || up.life == life;
        if !is_life && matches!(message, PeerMessage::BootstrapStatus(_)) {
            return Ok(());
        }
        let dialed = |other| Some(self.network.up(((to, other), Purpose::Raft))?.host.member);
        let reached = Vec::from_iter(self.others(to).filter_map(dialed));
        let Some((local, epochs, known_peers)) = self.servers[to].local_and_peers() else {
            return Ok(());
        };
        let (sender, me) = (peer.member, local.me);
        match local.decide(known_peers, epochs, peer, &message, |it| reached.contains(&it)) {
            Ok(Decision::Accept) if !is_life => {
                let what = format!("{me} takes what an earlier life of it was told");
                return Err(Broken::new("a message is for one life", what));
            }
            Ok(Decision::Accept) => {}
            Ok(Decision::Ignore | Decision::StaleBoot) => return Ok(()),
            // What is to be verified first has waited for that, or its connection is gone.
            Ok(Decision::Reconnect | Decision::Verify(_)) => {
                self.reset(way);
                return Ok(());
            }
            Err(error) => return self.on_fatal(to, error),
        }
        self.follow_new_addresses(to);
        match message {
            PeerMessage::BootstrapStatus(bootstrap_status) => {
                self.on_bootstrap_status(to, sender, bootstrap_status)
            }
            PeerMessage::Raft { term, message, .. } => {
                if self.servers[to].entrance.is_some() && !self.admit(to, peer, &message)? {
                    return Ok(());
                }
                self.hand_in(to, Input::Message(Envelope { from: sender, to: me, term, message }))
            }
            PeerMessage::Snapshot { snapshot, message, .. } => {
                let envelope = SnapshotEnvelope { from: sender, to: me, snapshot, message };
                self.hand_in(to, Input::Snapshot(envelope))
            }
        }
    }

    fn take_forwarded(
        &mut self,
        (way, by): (ConnectionKey, Speaker),
        up: &Up,
        recipient: Recipient,
        message: ForwardMessage,
    ) -> Result<(), Broken> {
        // A late membership change would disturb the checks at the end of the run, so it is lost.
        if let ForwardMessage::Request { operation: ForwardedOperation::Members(_), .. } = message
            && self.has_no_faults
        {
            return Ok(());
        }
        let (_, server) = by.path(way.0);
        let peer = if by == Speaker::Caller { &up.caller } else { &up.host };
        let Some((local, epochs, known_peers)) = self.servers[server].local_and_peers() else {
            return Ok(());
        };
        let (from, me) = (peer.member, local.me);
        match local.decide_forwarded(known_peers, epochs, peer, recipient) {
            Decision::Accept if by == Speaker::Caller && up.life != self.servers[server].life => {
                let what = format!("{me} takes what was forwarded to an earlier start of it");
                Err(Broken::new("a message is for one life", what))
            }
            Decision::Accept => self.with_service(server, |service, host, now| {
                service.on_forward_message(host, now, from, message);
            }),
            Decision::Ignore | Decision::StaleBoot => Ok(()),
            Decision::Reconnect | Decision::Verify(_) => {
                self.reset(way);
                Ok(())
            }
        }
    }

    pub(super) fn hand_in(&mut self, server: usize, input: Input) -> Result<(), Broken> {
        if let Some(process) = &mut self.servers[server].process {
            process.inbox.push(input);
            self.trace.count_event();
            self.wake(server);
        }
        Ok(())
    }

    /// A message of Raft came to a server that belongs to no cluster. True if it does now.
    fn admit(
        &mut self,
        server: usize,
        from: &PeerSession,
        message: &Message,
    ) -> Result<bool, Broken> {
        let options = self.servers[server].log_options(&self.plan);
        let Some(entrance) = &mut self.servers[server].entrance else { return Ok(false) };
        match entrance.join_by_append(from.cluster.map(ClusterId), message, &options) {
            Ok(None) => Ok(false),
            Ok(Some(_)) => {
                self.advance(server)?;
                Ok(self.servers[server].process.is_some())
            }
            Err(error) => self.on_fatal(server, error).map(|()| false),
        }
    }
}

pub(super) fn accepted_damage() -> Broken {
    Broken::new("a damaged frame is refused", "a frame with a flipped bit was read")
}
