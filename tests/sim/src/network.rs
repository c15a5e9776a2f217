//! What lies between servers: connections that carry encoded frames, each made by the side that
//! sends on it, and a second one for snapshots.
//!
//! A sender knows whom its connection leads to, and every frame names that life of the receiver. A
//! frame is delayed, lost, repeated, overtaken or changed on its way, and may arrive after its
//! connection was replaced; a connection ends when either side dies, when it is reset, and when a
//! frame arrives that cannot be read.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytes::BytesMut;
use kvstore::forward;
use kvstore::peer_identity::PeerSession;
use kvstore::service::ForwardMessage;
use kvstore::wire::frame::{self, FRAME_BYTES_MAX};
use kvstore::wire::peer::{self, PeerMessage, Recipient};
use raft::bootstrap::BootstrapStatus;
use raft::node::{Envelope, Member, Message, Term};
use raft::replica::{Carried, SnapshotEnvelope, Transport};
use wal::sim_disk::Random;

use super::agenda::Moment;
use super::clock::ServerClock;
use super::plan::NetworkPlan;
use super::rng::RandomExt;
use super::schedule::FrameName;
use super::server::number_of;

/// From one server to another.
pub(super) type Path = (usize, usize);

/// What a connection is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Purpose {
    /// Raft's messages, and what servers stand for.
    Raft,
    /// Snapshots.
    Snapshots,
}

/// A connection's two ends, the one that made it first, and what it is for.
pub(super) type ConnectionKey = (Path, Purpose);

/// A connection, as both of its ends know it since their handshake.
#[derive(Clone, Debug)]
pub(super) struct Up {
    /// Frames of an earlier connection do not arrive on a later one.
    pub(super) number: u64,
    /// Who made it, as the other side takes it.
    pub(super) caller: Rc<PeerSession>,
    /// Who accepted it, as the one that made it takes it.
    pub(super) host: Rc<PeerSession>,
    /// Which of its server's processes that is.
    pub(super) life: u64,
    /// The term of the last append that arrived over it.
    pub(super) led: Option<Term>,
}

/// A connection that is not read before its other side was met where it listens.
struct Unread {
    /// Then nobody waits for that any more.
    until: Moment,
    /// What has come over it.
    frames: Vec<Travelling>,
}

/// Who says something on a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Speaker {
    /// Whoever made it.
    Caller,
    /// Whoever took it.
    Host,
}

impl Speaker {
    /// From whom to whom something goes on a connection that was made from the first to the second.
    pub(super) fn path(self, (from, to): (usize, usize)) -> (usize, usize) {
        match self {
            Speaker::Caller => (from, to),
            Speaker::Host => (to, from),
        }
    }
}

/// A frame on its way over a connection.
#[derive(Clone, Debug)]
pub(super) struct Travelling {
    pub(super) way: ConnectionKey,
    pub(super) up: Up,
    pub(super) name: FrameName,
    /// From the side that accepted the connection to the one that made it.
    pub(super) by: Speaker,
    /// It says what its sender stands for.
    pub(super) is_standing: bool,
    /// A bit of it has flipped.
    pub(super) is_damaged: bool,
    /// It is read even if the connection is gone by then, by whoever is there.
    pub(super) outlives: bool,
    pub(super) bytes: BytesMut,
}

impl Travelling {
    /// Where it comes from and where it goes.
    pub(super) fn path(&self) -> Path {
        let ((from, to), _) = self.way;
        self.by.path((from, to))
    }
}

#[derive(Default)]
pub(super) struct Network {
    ups: BTreeMap<ConnectionKey, Up>,
    connections: u64,
    /// By the numbers of the connections.
    unread: BTreeMap<u64, Unread>,
    /// Paths that carry nothing, and how many reasons there are for it.
    cut: BTreeMap<Path, u32>,
    /// Paths on which frames are held back, and until when.
    clogged: BTreeMap<Path, Moment>,
    /// What was last acknowledged on each path, of each kind, if such frames outlive connections.
    acknowledged: BTreeMap<(Path, &'static str), Travelling>,
    /// Servers that no path leads to or from.
    pub(super) isolated: BTreeSet<usize>,
}

impl Network {
    /// Both sides have accepted.
    pub(super) fn connect(&mut self, way: ConnectionKey, up: Up) {
        self.connections += 1;
        self.ups.insert(way, Up { number: self.connections, ..up });
    }

    /// What comes over a connection waits, until then at most.
    pub(super) fn hold(&mut self, connection: u64, until: Moment) {
        self.unread.insert(connection, Unread { until, frames: Vec::new() });
    }

    /// How long what comes over a connection waits; `None` if it does not.
    pub(super) fn held_until(&self, connection: u64) -> Option<Moment> {
        self.unread.get(&connection).map(|unread| unread.until)
    }

    /// Has a frame wait until its connection is read.
    pub(super) fn wait(&mut self, frame: Travelling) {
        if let Some(unread) = self.unread.get_mut(&frame.up.number) {
            unread.frames.push(frame);
        }
    }

    /// A connection is read again. Returns what has come over it, in order.
    pub(super) fn release(&mut self, connection: u64) -> Vec<Travelling> {
        self.unread.remove(&connection).map(|unread| unread.frames).unwrap_or_default()
    }

    pub(super) fn up(&self, way: ConnectionKey) -> Option<&Up> {
        self.ups.get(&way)
    }

    /// Ends a connection.
    pub(super) fn disconnect(&mut self, way: ConnectionKey) -> Option<Up> {
        let up = self.ups.remove(&way)?;
        self.unread.remove(&up.number);
        Some(up)
    }

    pub(super) fn is_cut(&self, path: Path) -> bool {
        let is_alone = !self.isolated.is_empty()
            && (self.isolated.contains(&path.0) || self.isolated.contains(&path.1));
        is_alone || self.cut.contains_key(&path)
    }

    pub(super) fn cut(&mut self, path: Path) {
        *self.cut.entry(path).or_default() += 1;
    }

    /// One of the reasons for which the path is cut is gone.
    pub(super) fn mend(&mut self, path: Path) {
        if let Some(reasons) = self.cut.get_mut(&path) {
            *reasons -= 1;
            if *reasons == 0 {
                self.cut.remove(&path);
            }
        }
    }

    /// Whatever leaves on the path arrives not before `until`.
    pub(super) fn clog(&mut self, path: Path, until: Moment) {
        self.clogged.insert(path, until);
    }

    /// When a frame arrives on the path that would do so at this moment.
    pub(super) fn arrival(&self, path: Path, at: Moment) -> Moment {
        self.clogged.get(&path).map_or(at, |until| at.max(*until))
    }

    /// Remembers what is acknowledged, for the day on which its receiver leads again.
    pub(super) fn remember(&mut self, kind: &'static str, frame: &Travelling) {
        self.acknowledged.insert((frame.path(), kind), frame.clone());
    }

    /// What a server was told last when it led before.
    pub(super) fn take_remembered(&mut self, leader: usize) -> Vec<Travelling> {
        let is_for_it = |((_, to), _): &(Path, &str), _: &mut Travelling| *to == leader;
        self.acknowledged.extract_if(.., is_for_it).map(|(_, frame)| frame).collect()
    }

    pub(super) fn mend_all(&mut self) {
        self.acknowledged.clear();
        self.cut.clear();
        self.clogged.clear();
        self.isolated.clear();
    }

    /// Notes an append that arrived.
    pub(super) fn note_append(&mut self, way: ConnectionKey, term: Term) {
        if let Some(up) = self.ups.get_mut(&way) {
            up.led = Some(term);
        }
    }
}

/// How long after it left each copy of a frame arrives, if any does.
pub(super) fn fates(plan: &NetworkPlan, rng: &mut Random) -> [Option<u64>; 2] {
    let is_lost = rng.permille(plan.lost_permille);
    let first = delay(plan, rng);
    let is_repeated = rng.permille(plan.repeated_permille);
    let second = is_repeated.then(|| delay(plan, rng));
    [(!is_lost).then_some(first), second]
}

pub(super) fn delay(plan: &NetworkPlan, rng: &mut Random) -> u64 {
    let delay = rng.between(plan.delay_min, plan.delay_max.max(plan.delay_min));
    if rng.permille(plan.late_permille) { delay * rng.between(2, 100) } else { delay }
}

/// Where a replica leaves what it says, until the turn is over.
pub(super) struct Outbox {
    pub(super) said: Vec<(Said, u64)>,
    /// Whom there is a connection for snapshots to, a bit for each.
    snapshot_ways: u32,
    /// Whom one is wanted to.
    pub(super) wanted: u32,
    /// The server's clock, which goes on while the disk is waited for.
    clock: ServerClock,
    begun: u64,
    /// Nothing about snapshots can leave now.
    is_congested: bool,
}

pub(super) enum Said {
    Raft(Envelope),
    Snapshot(SnapshotEnvelope),
    BootstrapStatus(BootstrapStatus),
    Forward(Member, ForwardMessage),
}

impl Said {
    pub(super) fn purpose(&self) -> Purpose {
        match self {
            Said::Raft(_) | Said::BootstrapStatus(_) | Said::Forward(..) => Purpose::Raft,
            Said::Snapshot(_) => Purpose::Snapshots,
        }
    }

    /// The frame that it is sent as.
    pub(super) fn encode(&self, to: Recipient) -> BytesMut {
        let mut bytes = BytesMut::new();
        let encoded = match self {
            Said::Raft(it) => peer::encode_raft(&mut bytes, to, it.term, &it.message),
            Said::Snapshot(it) => peer::encode_snapshot(&mut bytes, to, it.snapshot, &it.message),
            Said::BootstrapStatus(it) => peer::encode_bootstrap_status(&mut bytes, it),
            Said::Forward(_, it) => forward::encode(&mut bytes, to, it),
        };
        encoded.expect("limits in bytes keep messages far below a frame");
        bytes
    }

    /// Whether a leader counts it.
    pub(super) fn is_acknowledgement(&self) -> bool {
        use Message::{AppendAccepted, AppendAcceptedInPart, HeartbeatAck};
        let Said::Raft(Envelope { message, .. }) = self else { return false };
        matches!(message, AppendAccepted { .. } | AppendAcceptedInPart { .. } | HeartbeatAck { .. })
    }

    /// In a few words.
    pub(super) fn name(&self) -> &'static str {
        match self {
            Said::Raft(envelope) => envelope.message.name(),
            Said::Snapshot(envelope) => envelope.message.name(),
            Said::BootstrapStatus(_) => "Standing",
            Said::Forward(..) => "Forward",
        }
    }
}

impl Outbox {
    /// For a turn that begins now.
    pub(super) fn new(clock: &ServerClock, snapshot_ways: u32, is_congested: bool) -> Outbox {
        let (clock, begun) = (clock.clone(), clock.shown());
        Outbox { said: Vec::new(), snapshot_ways, wanted: 0, clock, begun, is_congested }
    }

    /// How long the server has stood still since the turn began, in microseconds.
    pub(super) fn stood_still(&self) -> u64 {
        self.clock.shown() - self.begun
    }
}

impl Transport for Outbox {
    fn send(&mut self, envelope: Envelope) {
        let after = self.stood_still();
        self.said.push((Said::Raft(envelope), after));
    }

    fn send_snapshot(&mut self, envelope: &SnapshotEnvelope) -> Carried {
        let to = 1 << number_of(envelope.to.id);
        if self.snapshot_ways & to == 0 {
            self.wanted |= to;
            return Carried::NotNow;
        }
        if self.is_congested {
            return Carried::NotNow;
        }
        let after = self.stood_still();
        self.said.push((Said::Snapshot(envelope.clone()), after));
        Carried::Taken
    }

    fn flush(&mut self) {}
}

/// What a frame carries.
pub(super) enum Received {
    Peer(PeerMessage),
    Forward(Recipient, ForwardMessage),
}

/// What arrived, if it can be read.
pub(super) fn read(mut bytes: BytesMut) -> Option<Received> {
    let frame = frame::decode(&mut bytes, FRAME_BYTES_MAX).ok().flatten()?;
    if frame.kind != forward::FORWARD {
        return peer::decode(&frame).ok().map(Received::Peer);
    }
    let (to, message) = forward::decode(&frame, |command| frame.body.slice_ref(command)).ok()?;
    Some(Received::Forward(to, message))
}

/// The term in which an append was sent.
pub(super) fn term_of_append(message: &PeerMessage) -> Option<Term> {
    match message {
        PeerMessage::Raft { term, message: Message::Append { .. }, .. } => Some(*term),
        _ => None,
    }
}
