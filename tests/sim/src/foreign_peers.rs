//! Voices that nobody may listen to: servers of another cluster, starts of a server that are over,
//! what was meant for another life of the one that hears it, and parts of a snapshot that it does
//! not wait for. They must be turned away; that they are is checked here.

use bytes::Bytes;
use kvstore::peer_identity::{Decision, LocalServer, PeerSession};
use kvstore::wire::peer::PeerMessage;
use raft::ClusterId;
use raft::bootstrap::ServerAddr;
use raft::driver::Input;
use raft::node::{
    Boot, CampaignReason, Entries, Envelope, Incarnation, Index, Member, Message, Payload,
    Position, SnapshotId, Term,
};
use raft::replica::{SnapshotEnvelope, SnapshotMessage};
use raft::storage::{BootId, DirEpoch, EpochCheck};

use crate::check::Broken;

use super::server::address;
use super::world::World;

/// Another cluster of the same name.
const OTHER_CLUSTER: [u8; 16] = [0xee; 16];

/// Somebody who speaks and must not be listened to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ForeignPeer {
    /// One that no cluster knows.
    Stranger,
    /// One that means another life of the server that hears it.
    ToAnotherLife,
    /// A copy of a server from before its last start.
    EarlierStart,
    /// A copy of a server that runs at another address, and counts one start more.
    CopyElsewhere,
    /// One that sends a part of another snapshot.
    OtherSnapshot,
}

impl World {
    /// A server of another cluster that has the name of one of ours connects, and speaks. True if
    /// there was somebody to hear it.
    pub(super) fn speak_as_a_stranger(
        &mut self,
        server: usize,
        other: usize,
    ) -> Result<bool, Broken> {
        let me = self.servers[other].member();
        let Some((host, peer_epochs, _)) =
            self.servers[server].local_and_peers().filter(|_| server != other)
        else {
            return Ok(false);
        };
        let boot_id = BootId { boot: Boot(1_000_000), nonce: 1 };
        let epoch = DirEpoch { boot_id, term: Term(1_000_000) };
        let (cluster_id, node) = (Some(OTHER_CLUSTER), None);
        let stranger = LocalServer { me, epoch, cluster_id, node, ..host };
        let to = ServerAddr { id: host.me.id, address: address(server) };
        let is_member = host.cluster_id.is_some();
        let is_refused = host.check_hello(peer_epochs, &stranger.hello_to(Some(&to))).is_err();
        let is_heard = host.is_recipient(host.recipient(), stranger.cluster_id);
        if is_member && (!is_refused || is_heard) {
            let what = format!("{} listens to a server of another cluster", host.me);
            return Err(Broken::new("one cluster", what));
        }
        let options = self.servers[server].log_options(&self.plan);
        let Some(entrance) = &mut self.servers[server].entrance else { return Ok(true) };
        // It belongs to no cluster, and would listen; but it was never told of that one.
        let previous = Position { index: Index(5), term: Term(5) };
        let message = Message::Append {
            previous,
            tag: Default::default(),
            entries: Entries::default(),
            commit: Index(5),
            heartbeat_seq: 1,
        };
        match entrance.join_by_append(Some(ClusterId(OTHER_CLUSTER)), &message, &options) {
            Ok(None) => Ok(true),
            other => {
                Err(Broken::new("one cluster", format!("it is taken into another: {other:?}")))
            }
        }
    }

    /// A message reaches a server that was meant for another life of it, of which its directory
    /// knows nothing. True if there was somebody to hear it.
    pub(super) fn speak_to_another_life(
        &mut self,
        server: usize,
        other: usize,
    ) -> Result<bool, Broken> {
        let (me, from) = (self.servers[server].member(), self.servers[other].member());
        let is_awake = self.servers[server].busy_until <= self.now();
        let Some(process) = self.servers[server].process.as_mut().filter(|_| is_awake) else {
            return Ok(false);
        };
        if server == other {
            return Ok(false);
        }
        // No server has it: lives are counted by sixteens.
        let to = Member { incarnation: Incarnation(me.incarnation.0 + 8), ..me };
        let term = Term(process.node().term().0 + 1000);
        let last = Position { index: Index(1 << 40), term };
        let message = Message::VoteRequest { last, reason: CampaignReason::Transfer };
        process.inbox.push(Input::Message(Envelope { from, to, term, message }));
        self.trace.count_event();
        self.take_turn(server)?;
        let process = self.servers[server].process.as_ref();
        if process.is_some_and(|process| process.node().term() >= term) {
            let what = format!("{me} takes what was meant for {to}");
            return Err(Broken::new("a message is for one life", what));
        }
        Ok(true)
    }

    /// While a server receives a snapshot, it gets what follows next of another one.
    pub(super) fn speak_of_another_snapshot(&mut self, server: usize) -> Result<(), Broken> {
        let Some(process) = &mut self.servers[server].process else { return Ok(()) };
        let (to, replica) = (process.node().me(), process.driver.replica_mut());
        let Some((from, snapshot, received)) = replica.receiving() else { return Ok(()) };
        if received == snapshot.bytes {
            return Ok(());
        }
        let other = SnapshotId { hash: snapshot.hash.map(|byte| !byte), ..snapshot };
        let content = Payload::new(Bytes::from_static(b"?"));
        let message = SnapshotMessage::Chunk { offset: received, content };
        replica.step_snapshot(SnapshotEnvelope { from, to, snapshot: other, message });
        *self.checks.foreign_messages.entry(ForeignPeer::OtherSnapshot).or_default() += 1;
        if replica.receiving() == Some((from, snapshot, received)) {
            return Ok(());
        }
        let what =
            format!("{to} takes a part of another snapshot for one of {:?}", snapshot.position);
        Err(Broken::new("a part belongs to its snapshot", what))
    }

    /// A copy of a server's directory from before its last start connects to one that has seen
    /// this. True if there was somebody to hear it.
    pub(super) fn speak_as_an_earlier_start(
        &mut self,
        server: usize,
        other: usize,
    ) -> Result<bool, Broken> {
        let way = ((other, server), super::network::Purpose::Raft);
        let Some(up) = self.network.up(way).cloned() else { return Ok(false) };
        let speaker = self.servers[other].host();
        let Some((epoch, cluster)) = speaker.map(|host| (host.epoch, host.cluster_id)) else {
            return Ok(false);
        };
        let it = &mut self.servers[server];
        let (me, life) = (it.member(), it.life);
        let is_sound = !self.budget.is_harmed(me);
        let Some((host, peer_epochs, known_peers)) = it.local_and_peers() else { return Ok(false) };
        // Only of its own cluster does a member keep account, and only of those that it has met.
        let is_ours = up.caller.cluster == host.cluster_id && cluster == host.cluster_id;
        if !is_ours || up.life != life || !known_peers.is_verified(host.cluster_id, &up.caller) {
            return Ok(false);
        }
        if known_peers.is_undialed(up.caller.member) {
            return Ok(false);
        }
        let boot = Boot(epoch.boot_id.boot.0.saturating_sub(1));
        let earlier = DirEpoch { boot_id: BootId { boot, nonce: 1 }, ..epoch };
        let from = up.caller.member;
        let recorded = peer_epochs.recorded(from);
        let is_known = recorded.is_some_and(|recorded| earlier.is_rolled_back_from(recorded));
        let copy = PeerSession::new(from, earlier, cluster);
        match known_peers.record_dial(&host, peer_epochs, &copy, &address(other)) {
            Ok(EpochCheck::RolledBack { .. }) if is_known => Ok(true),
            Ok(_) if is_sound => {
                let what = format!("{me} listens to a start of {from} that is over");
                Err(Broken::new("no start is counted twice", what))
            }
            _ => Ok(false),
        }
    }

    /// A copy of a member's directory was started at another address, beside the original. It
    /// connects, says that it listens there, and gives its vote.
    pub(super) fn speak_as_a_copy_elsewhere(
        &mut self,
        server: usize,
        other: usize,
    ) -> Result<(), Broken> {
        let original = self.servers[other].member();
        let Some((host, peer_epochs, known_peers)) = self.servers[server].local_and_peers() else {
            return Ok(());
        };
        let listed = host.members().and_then(|members| members.address_of_member(original));
        let Some((listed, epoch)) = listed.zip(peer_epochs.recorded(original)) else {
            return Ok(());
        };
        if server == other {
            return Ok(());
        }
        let boot = Boot(epoch.boot_id.boot.0 + 1);
        let epoch = DirEpoch { boot_id: BootId { boot, nonce: 1 }, ..epoch };
        let copy = PeerSession::new(original, epoch, host.cluster_id);
        known_peers.add_address(original, "elsewhere:1");
        let term = host.node.map_or(Term(0), |node| node.term());
        let message =
            PeerMessage::Raft { to: host.recipient(), term, message: Message::VoteGranted };
        let decision = host.decide(known_peers, peer_epochs, &copy, &message, |_| false);
        known_peers.forget_learned_addresses(&host, |_| true);
        let is_refused = match &decision {
            Ok(Decision::Accept) => false,
            Ok(Decision::Verify(at)) => at.address == listed,
            Ok(_) | Err(_) => true,
        };
        if !is_refused {
            let what = format!("{} counts a copy of {original}: {decision:?}", host.me);
            return Err(Broken::new("a member is where the log says", what));
        }
        *self.checks.foreign_messages.entry(ForeignPeer::CopyElsewhere).or_default() += 1;
        Ok(())
    }
}
