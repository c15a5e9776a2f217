//! Whoever watches a run: sees after each event what has changed, and marks it for the diagram.
//! Only runs that are watched pay for it.

use kvstore::service::ForwardMessage;
use kvstore::wire::peer::PeerMessage;
use raft::node::{Message, Position, Term};
use wal::sim_disk::Fault;

use super::diagram::{DiagramEvent, Lifeline};
use super::history::ClientRequest;
use super::network::{self, Path, Travelling};
use super::plan::SERVERS_MAX;
use super::server::Server;
use super::world::World;

/// A server as it was last seen.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct LastSeen {
    life: u64,
    is_up: bool,
    is_member: bool,
    leads: Option<Term>,
    commit: u64,
    struck: u64,
    is_full: bool,
}

/// What was last seen.
#[derive(Default)]
pub(super) struct Observer {
    servers: Vec<LastSeen>,
    cut: Vec<Path>,
}

impl LastSeen {
    fn of(server: &Server) -> LastSeen {
        let node = server.process.as_ref().map(|process| process.node());
        let leads = server.process.as_ref().is_some_and(|process| process.leads());
        LastSeen {
            life: server.life,
            is_up: server.is_up(),
            is_member: server.process.is_some(),
            leads: node.filter(|_| leads).map(|node| node.term()),
            commit: node.map_or(0, |node| node.commit().0),
            struck: server.disk.struck(Fault::EIO),
            is_full: server.is_short_of_space,
        }
    }
}

impl World {
    /// An event is over.
    pub(super) fn observe(&mut self) {
        if !self.trace.is_watched() {
            return;
        }
        let now = self.now();
        let mut lifelines = [Lifeline::Down; SERVERS_MAX];
        for (server, lifeline) in self.servers.iter().zip(&mut lifelines) {
            let leads = server.process.as_ref().is_some_and(|process| process.leads());
            *lifeline = match server.is_up() {
                false => Lifeline::Down,
                // Longer than a disk takes for a write.
                true if server.busy_until > now + self.plan.disk.sync_max * 8 => Lifeline::Paused,
                true if leads => Lifeline::Leads,
                true => Lifeline::Up,
            };
        }
        self.trace.set_lifelines(lifelines);
        let seen: Vec<LastSeen> = self.servers.iter().map(LastSeen::of).collect();
        let before = std::mem::replace(&mut self.observer.servers, seen.clone());
        for (number, is) in seen.iter().enumerate() {
            let was = before.get(number).cloned().unwrap_or_default();
            for what in changes(number, &was, is) {
                self.trace.mark(now, || what);
            }
        }
        self.look_at_paths();
    }

    fn look_at_paths(&mut self) {
        let count = self.servers.len();
        let paths = (0..count).flat_map(|from| (0..count).map(move |to| (from, to)));
        let cut: Vec<Path> =
            paths.filter(|path| path.0 != path.1 && self.network.is_cut(*path)).collect();
        if cut == self.observer.cut {
            return;
        }
        let note = match cut.is_empty() {
            true => "all paths carry".to_string(),
            false => {
                let names = cut.iter().map(|(from, to)| format!("s{}>s{}", from + 1, to + 1));
                format!("CUT {}", names.collect::<Vec<_>>().join(" "))
            }
        };
        self.observer.cut = cut;
        let now = self.now();
        self.trace.mark(now, || DiagramEvent::World { is_grave: true, note });
    }

    /// A frame comes to the end of its way.
    pub(super) fn see_arrival(&mut self, frame: &Travelling) {
        if !self.trace.is_watched() {
            return;
        }
        let (from, to) = frame.path();
        let is_current = self.network.up(frame.way).is_some_and(|up| up.number == frame.up.number);
        let (told, is_dull) = match network::read(frame.bytes.clone()) {
            Some(network::Received::Peer(message)) => describe(&message),
            Some(network::Received::Forward(_, message)) => (describe_forward(&message), false),
            None => ("a frame that cannot be read".to_string(), false),
        };
        let (arrives, fate) = match () {
            () if !self.servers[to].is_up() => (false, " (nobody is there)"),
            () if self.network.is_cut((from, to)) => (false, " (the path is cut)"),
            () if !is_current && frame.outlives => (true, " (outlives its connection)"),
            () if !is_current => (false, " (its connection is gone)"),
            () => (true, ""),
        };
        let (now, note) = (self.now(), format!("{told}{fate}"));
        self.trace.mark(now, || DiagramEvent::Frame { from, to, arrives, is_dull, note });
    }
}

/// What has become of a server.
fn changes(server: usize, was: &LastSeen, is: &LastSeen) -> Vec<DiagramEvent> {
    let mut changes = Vec::new();
    let mut mark = |sign, is_grave, note: String| {
        changes.push(DiagramEvent::Server { server, sign, is_grave, note });
    };
    let name = format!("s{}", server + 1);
    if was.is_up && (!is.is_up || is.life != was.life) {
        mark("CRASH", true, format!("{name} is down"));
    }
    if is.is_up && (!was.is_up || is.life != was.life) {
        mark("start", true, format!("{name} starts, life {}", is.life));
    }
    if is.is_member && (!was.is_member || is.life != was.life) {
        mark("member", false, format!("{name} has its log, commit {}", is.commit));
    }
    if is.leads != was.leads {
        match is.leads {
            Some(term) => mark("LEADS", true, format!("{name} leads term {term}")),
            None if is.is_up => mark("yields", true, format!("{name} leads no more")),
            None => {}
        }
    }
    if is.is_member && was.is_member && is.commit > was.commit && is.life == was.life {
        mark("commit", false, format!("{name} takes {} for committed", is.commit));
    }
    if is.struck > was.struck {
        mark("disk!", true, format!("a sync fails at {name}"));
    }
    if is.is_full != was.is_full {
        let what = if is.is_full { "is nearly full" } else { "has room again" };
        mark("disk", true, format!("the disk of {name} {what}"));
    }
    changes
}

fn at(position: &Position) -> String {
    format!("{}@{}", position.index, position.term)
}

/// A message in few words, and whether it says nothing new.
fn describe(message: &PeerMessage) -> (String, bool) {
    match message {
        PeerMessage::BootstrapStatus(bootstrap_status) => {
            let text = format!("{bootstrap_status:?}");
            let name: String = text.chars().take_while(|it| it.is_alphanumeric()).collect();
            (format!("stands for: {name}"), false)
        }
        PeerMessage::Snapshot { message, .. } => (message.name().to_string(), false),
        PeerMessage::Raft { term, message, .. } => {
            let is_dull = match message {
                Message::Append { entries, .. } => entries.is_empty(),
                Message::HeartbeatAck { .. } => true,
                _ => false,
            };
            (format!("{} term {term}{}", message.name(), details(message)), is_dull)
        }
    }
}

fn describe_forward(message: &ForwardMessage) -> String {
    match message {
        ForwardMessage::Request { attempt, .. } => format!("forwards {attempt:?}"),
        ForwardMessage::Failed(attempt, error) => format!("{attempt:?} failed: {error}"),
        ForwardMessage::Lease(attempt, _) => format!("lease for {attempt:?}"),
        ForwardMessage::MembersChanged(attempt, _) => format!("members changed for {attempt:?}"),
        ForwardMessage::Watching => "has watchers".to_owned(),
        ForwardMessage::ClientUrls(urls) => format!("client URLs {urls}"),
        ForwardMessage::Attributes(attributes) => format!("attributes: {attributes}"),
        ForwardMessage::NoSpace(is_raised) => format!("no space: {is_raised}"),
    }
}

fn details(message: &Message) -> String {
    match message {
        Message::Append { previous, entries, commit, .. } => {
            format!(", {} after {}, commit {commit}", entries.len(), at(previous))
        }
        Message::AppendAccepted { matched } => format!(", up to {matched}"),
        Message::AppendAcceptedInPart { matched, verified } => {
            format!(", up to {matched} of {verified}")
        }
        Message::AppendRejected { previous, hint } => {
            format!(", not {previous}, perhaps {}", at(hint))
        }
        Message::PreVoteRequest { campaign, last } => {
            format!(", for term {campaign}, log ends {}", at(last))
        }
        Message::VoteRequest { last, .. } => format!(", log ends {}", at(last)),
        Message::PreVoteGranted { campaign } | Message::PreVoteRefused { campaign } => {
            format!(", for term {campaign}")
        }
        Message::SnapshotOffer { snapshot, .. } => format!(", up to {}", at(&snapshot.position)),
        Message::ReadIndexResponse { index, .. } => format!(", index {index}"),
        _ => String::new(),
    }
}

/// What a client wants, as a script says it.
pub(super) fn words(key: u64, ask: ClientRequest) -> String {
    match ask {
        ClientRequest::Get => format!("get key {key}"),
        ClientRequest::Scan(to) => format!("scan key {key} to {to}"),
        ClientRequest::Set(value) => format!("set key {key} to {value}"),
        ClientRequest::SetIfAbsent(value) => format!("set absent key {key} to {value}"),
        ClientRequest::SetIf(from, to) => format!("set key {key} from {from} to {to}"),
        ClientRequest::Delete => format!("delete key {key}"),
        ClientRequest::Txn(name) => format!("txn {name}"),
        ClientRequest::Query(name) => format!("query {name}"),
        ClientRequest::Compact(name) => format!("compaction {name}"),
    }
}
