//! Whose messages count, told as stories of servers that do not know the same members yet.

mod one_way;

use raft::bootstrap::{BootstrapStatus, ServerAddr};
use raft::node::{
    Boot, CampaignReason, Config, Configuration, DurableState, Incarnation, Member, Message, Node,
    NodeId, Position, Term, Voter,
};
use raft::storage::{BootId, DataDir, DirEpoch, EpochCheck};
use wal::sim_disk::SimDisk;

use super::*;
use crate::store::FeatureLevel;
use crate::wire::handshake::{Timing, Welcome};
use crate::wire::peer::{PeerMessage, Recipient};

const CLUSTER: Option<[u8; 16]> = Some([7; 16]);
const TIMING: Timing = Timing { heartbeat_ms: 50, election_min_ms: 500, election_max_ms: 1000 };

fn member(number: u64, incarnation: u64) -> Member {
    let id = NodeId::new(&format!("s{number}")).unwrap();
    Member { id, incarnation: Incarnation(incarnation) }
}

fn addr(member: Member) -> ServerAddr {
    ServerAddr { id: member.id, address: format!("{}:1", member.id) }
}

fn members(members: &[Member]) -> Configuration {
    let voter = |member: &Member| Voter { member: *member, address: addr(*member).address };
    Configuration::new(members.iter().map(voter).collect()).unwrap()
}

/// The node of s1, whose log lists these.
fn node(listed: &[Member]) -> Node {
    let config = Config::new(member(1, 1), Boot(1));
    Node::restore(config, DurableState::new(members(listed)), 1).unwrap()
}

fn epoch(boot: u64, term: u64) -> DirEpoch {
    DirEpoch { boot_id: BootId { boot: Boot(boot), nonce: 100 + boot }, term: Term(term) }
}

/// s1 with such a log, or with none.
fn local(node: Option<&Node>) -> LocalServer<'_> {
    LocalServer {
        me: member(1, 1),
        epoch: epoch(1, 1),
        cluster: "demo",
        cluster_id: node.and(CLUSTER),
        node,
        initial_servers: &[],
        join_targets: &[],
        timing: TIMING,
        level: FeatureLevel::BASE,
    }
}

/// A connection that a server has made as a member of the cluster.
fn session(member: Member) -> PeerSession {
    PeerSession::new(member, epoch(1, 1), CLUSTER)
}

fn vote_request_to(to: Recipient) -> PeerMessage {
    let reason = CampaignReason::ElectionTimeout;
    let message = Message::VoteRequest { last: Position::default(), reason };
    PeerMessage::Raft { to, term: Term(2), message }
}

/// What s1 knows of the others.
struct S1 {
    known_peers: KnownPeers,
    data_dir: DataDir,
}

impl S1 {
    fn new() -> Self {
        let disk = SimDisk::new().disk();
        let data_dir = DataDir::open(disk, member(1, 1).id, "demo", || Incarnation(1)).unwrap();
        Self { known_peers: KnownPeers::default(), data_dir }
    }

    fn dial(&mut self, local: &LocalServer<'_>, peer: &PeerSession) -> EpochCheck {
        let epochs = self.data_dir.peer_epochs_mut();
        let address = addr(peer.member).address;
        self.known_peers.record_dial(local, epochs, peer, &address).unwrap()
    }

    fn decide(
        &mut self,
        local: &LocalServer<'_>,
        peer: &PeerSession,
        message: &PeerMessage,
    ) -> Decision {
        let epochs = self.data_dir.peer_epochs_mut();
        local.decide(&mut self.known_peers, epochs, peer, message, |_| false).unwrap()
    }

    fn vote(&mut self, local: &LocalServer<'_>, peer: &PeerSession) -> Decision {
        self.decide(local, peer, &vote_request_to(local.recipient()))
    }
}

#[test]
fn a_member_counts_once_a_dial_has_reached_its_present_start() {
    let node = node(&[member(1, 1), member(2, 1)]);
    let (local, mut s1) = (local(Some(&node)), S1::new());
    let s2 = member(2, 1);
    let first = session(s2);
    assert_eq!(s1.vote(&local, &first), Decision::Verify(addr(s2)));
    assert_eq!(s1.dial(&local, &first), EpochCheck::Current);
    assert_eq!(s1.vote(&local, &first), Decision::Accept);

    // It was heard in term 2, so its next start knows that term.
    let second = PeerSession::new(s2, epoch(2, 2), CLUSTER);
    assert_eq!(s1.vote(&local, &second), Decision::Verify(addr(s2)));
    assert_eq!(s1.dial(&local, &second), EpochCheck::Restarted);
    assert_eq!(s1.vote(&local, &second), Decision::Accept);
    assert_eq!(s1.vote(&local, &first), Decision::StaleBoot);
}

#[test]
fn what_is_for_another_server_start_or_cluster_is_ignored() {
    let node = node(&[member(1, 1), member(2, 1)]);
    let (local, mut s1) = (local(Some(&node)), S1::new());
    let s2 = session(member(2, 1));
    s1.dial(&local, &s2);
    let Recipient { incarnation, boot } = local.recipient();
    let others =
        [Recipient { incarnation: Incarnation(2), boot }, Recipient { incarnation, boot: Boot(2) }];
    for to in others {
        assert_eq!(s1.decide(&local, &s2, &vote_request_to(to)), Decision::Ignore);
    }
    let foreign = PeerSession::new(member(3, 1), epoch(1, 1), Some([8; 16]));
    assert_eq!(s1.vote(&local, &foreign), Decision::Ignore);
}

/// Its agreement would make it a founder, and anybody can claim its name.
#[test]
fn a_server_that_may_create_a_cluster_believes_initial_servers_only_where_they_listen() {
    let s2 = member(2, 1);
    let servers = [addr(member(1, 1)), addr(s2)];
    let (local, mut s1) = (LocalServer { initial_servers: &servers, ..local(None) }, S1::new());
    let peer = PeerSession::new(s2, epoch(1, 0), None);
    let status = BootstrapStatus::New { name: "demo".into(), initial_servers: servers.to_vec() };
    let status = PeerMessage::BootstrapStatus(status);
    assert_eq!(s1.decide(&local, &peer, &status), Decision::Verify(addr(s2)));
    assert!(s1.known_peers.verification_failed(&local, &peer, addr(s2)));
    assert_eq!(s1.decide(&local, &peer, &status), Decision::Reconnect);
    s1.dial(&local, &peer);
    assert_eq!(s1.decide(&local, &peer, &status), Decision::Accept);
}

/// s4 was added while s1 was cut off from the leader. It connected to s1 when it had become a
/// member, before it had any entry, so it could not say where it listens, and it never said so
/// again. What it said later counted nowhere at s1: when the old leader was lost and only these two
/// could elect another, they did not.
#[test]
fn a_member_that_this_server_does_not_know_says_again_where_it_listens() {
    let node = node(&[member(1, 1), member(2, 1), member(3, 1)]);
    let (local, mut s1, s4) = (local(Some(&node)), S1::new(), member(4, 1));
    s1.known_peers.learn_address(s4, &Configuration::default());
    assert!(!s1.known_peers.take_new_addresses());
    assert_eq!(s1.vote(&local, &session(s4)), Decision::Reconnect);

    let again = session(s4);
    s1.known_peers.learn_address(s4, &members(&[member(1, 1), member(2, 1), s4]));
    assert!(s1.known_peers.take_new_addresses());
    assert_eq!(s1.vote(&local, &again), Decision::Verify(addr(s4)));
    assert_eq!(s1.dial(&local, &again), EpochCheck::Current);
    assert_eq!(s1.vote(&local, &again), Decision::Accept);
    assert!(s1.known_peers.peers(&local).contains(&addr(s4)), "and can be answered");
}

/// s3 lost its disk and was replaced by itself. s1 had a connection to it from when it asked to be
/// added, so it did not dial it again, and heard what it said as a member before its own log listed
/// that incarnation of it.
#[test]
fn a_server_that_was_unknown_when_it_connected_is_dialled_once_the_log_lists_it() {
    let (old, new, mut s1) = (member(3, 1), member(3, 2), S1::new());
    let before = node(&[member(1, 1), member(2, 1), old]);
    s1.dial(&local(Some(&before)), &PeerSession::new(new, epoch(1, 0), None));
    let peer = session(new);
    assert_eq!(s1.vote(&local(Some(&before)), &peer), Decision::Reconnect);

    let after = node(&[member(1, 1), member(2, 1), new]);
    assert_eq!(s1.vote(&local(Some(&after)), &peer), Decision::Verify(addr(new)));
}

/// What s4 had said of itself was forgotten while it was silent, and its connection was still the
/// old one: s1 heard it ask for a vote, and did not know where to send the answer.
#[test]
fn a_peer_that_speaks_after_a_long_silence_is_answered_where_it_was_reached() {
    let node = node(&[member(1, 1), member(2, 1), member(3, 1)]);
    let (local, mut s1, s4) = (local(Some(&node)), S1::new(), member(4, 1));
    let peer = session(s4);
    s1.known_peers.learn_address(s4, &members(&[member(1, 1), s4]));
    s1.dial(&local, &peer);
    assert_eq!(s1.vote(&local, &peer), Decision::Accept);
    s1.known_peers.forget_learned_addresses(&local, |_| false);
    assert!(!s1.known_peers.peers(&local).contains(&addr(s4)));
    assert_eq!(s1.vote(&local, &peer), Decision::Accept);
    assert!(s1.known_peers.peers(&local).contains(&addr(s4)));
}

/// Both were in no cluster when s1 dialled s2. If s1 did not record that s2 is a member, it would
/// accept a copy of its directory from before, which has forgotten its votes.
#[test]
fn a_peer_that_was_reached_before_the_cluster_existed_is_recorded_as_a_member() {
    let (s2, mut s1) = (member(2, 1), S1::new());
    s1.dial(&local(None), &PeerSession::new(s2, epoch(1, 0), None));
    let peer = PeerSession::new(s2, epoch(1, 0), CLUSTER);
    assert!(s1.known_peers.is_verified(None, &peer), "by what it said before");

    let node = node(&[member(1, 1), s2]);
    assert_eq!(s1.vote(&local(Some(&node)), &peer), Decision::Accept);
    assert_eq!(s1.data_dir.peer_epochs().recorded(s2), Some(epoch(1, 2)));
}

/// The table on disk was full of former members when s4 was heard first, as the leader of a change
/// that s1 had missed.
#[test]
fn a_peer_for_which_there_was_no_place_is_recorded_once_the_log_lists_it() {
    let (s4, mut s1) = (member(4, 1), S1::new());
    let before = node(&[member(1, 1), member(2, 1)]);
    for incarnation in 1..=200 {
        s1.dial(&local(Some(&before)), &session(member(3, incarnation)));
    }
    let peer = session(s4);
    s1.dial(&local(Some(&before)), &peer);
    assert_eq!(s1.vote(&local(Some(&before)), &peer), Decision::Accept);
    assert_eq!(s1.data_dir.peer_epochs().recorded(s4), None);

    let after = node(&[member(1, 1), member(2, 1), s4]);
    assert_eq!(s1.vote(&local(Some(&after)), &peer), Decision::Accept);
    assert!(s1.data_dir.peer_epochs().recorded(s4).is_some());
}

/// A dial has reached a later start at its address, so this one runs on a copy, or is gone. One
/// that runs learns from the answer to its next hello that it must stop.
#[test]
fn an_older_start_that_no_dial_has_reached_is_made_to_connect_again() {
    let node = node(&[member(1, 1), member(2, 1)]);
    let (local, mut s1, s2) = (local(Some(&node)), S1::new(), member(2, 1));
    let copy = session(s2);
    s1.dial(&local, &PeerSession::new(s2, epoch(2, 1), CLUSTER));
    assert_eq!(s1.vote(&local, &copy), Decision::Reconnect);
}

#[test]
fn a_replaced_incarnation_does_not_hide_its_successor_from_a_joiner() {
    let replaced = member(2, 1);
    let successor = ServerAddr { id: replaced.id, address: "elsewhere:1".into() };
    let local = LocalServer { join_targets: std::slice::from_ref(&successor), ..local(None) };
    let mut known_peers = KnownPeers::default();
    known_peers.learn_address(replaced, &members(&[replaced]));
    assert!(known_peers.peers(&local).contains(&successor));
}

#[test]
fn a_peer_with_protocol_version_7_never_has_a_level_above_5() {
    let s2 = member(2, 1);
    let node = node(&[member(1, 1), s2]);
    let (local, mut s1) = (local(Some(&node)), S1::new());
    let welcome = LocalServer { me: s2, ..local }.welcome(7);
    assert_eq!([welcome.level, session(s2).level], [FeatureLevel(5); 2]);
    for level in [5, 6].map(FeatureLevel) {
        let welcome = Welcome { level, ..welcome.clone() };
        s1.dial(&local, &local.check_welcome(Some(s2.id), "s2:1", &welcome).unwrap());
        let below = |level| s1.known_peers.members_below(&node, FeatureLevel(level));
        assert_eq!(below(5).count(), 0);
        assert_eq!(below(6).collect::<Vec<_>>(), [(s2, Some(FeatureLevel(5)))]);
    }
}

#[test]
fn a_hold_is_announced_to_peers_and_never_excludes_its_server() {
    let s2 = member(2, 1);
    let node = node(&[member(1, 1), s2]);
    let (local, mut s1) = (local(Some(&node)), S1::new());
    let holder = LocalServer { me: s2, ..local };
    let welcome = KnownPeers::with_hold(Some(FeatureLevel(3))).welcome_to_peer(&holder, 7);
    assert_eq!(welcome.level, FeatureLevel(3));
    let raised = LocalServer { level: FeatureLevel(4), ..local };
    s1.dial(&local, &raised.check_welcome(Some(s2.id), "s2:1", &welcome).unwrap());
    let holders = |level| Vec::from_iter(s1.known_peers.holders_below(&node, FeatureLevel(level)));
    assert_eq!([holders(3), holders(4)], [vec![], vec![s2]]);
    assert_eq!(s1.known_peers.members_below(&node, FeatureLevel(4)).count(), 0);
}
