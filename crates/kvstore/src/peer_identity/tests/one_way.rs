//! Starts that no dial reaches.

use raft::bootstrap::{ClusterInfo, InitialCluster};
use raft::node::Index;

use super::*;

fn duplex(member: Member, boot: u64) -> PeerSession {
    PeerSession { is_duplex: true, ..PeerSession::new(member, epoch(boot, 1), CLUSTER) }
}

impl S1 {
    fn admit(&mut self, local: &LocalServer<'_>, peer: &PeerSession) -> bool {
        let address = addr(peer.member).address;
        self.known_peers.admit_undialed(local, peer, &address)
    }
}

#[test]
fn one_start_is_heard_at_a_time_and_a_copy_leaves_no_trace() {
    let (s2, node) = (member(2, 1), node(&[member(1, 1), member(2, 1)]));
    let (local, mut s1) = (local(Some(&node)), S1::new());
    let (original, copy) = (duplex(s2, 1), duplex(s2, 2));
    s1.dial(&local, &original);
    assert_eq!(s1.vote(&local, &original), Decision::Accept);

    assert!(s1.admit(&local, &copy));
    assert_eq!(s1.known_peers.take_changed_process(), Some(s2));
    assert_eq!(s1.vote(&local, &copy), Decision::Accept);
    assert_eq!(s1.vote(&local, &original), Decision::Verify(addr(s2)));

    assert_eq!(s1.dial(&local, &original), EpochCheck::Current);
    assert_eq!(s1.known_peers.take_changed_process(), Some(s2));
    assert_eq!(s1.vote(&local, &original), Decision::Accept);
    assert_eq!(s1.vote(&local, &copy), Decision::Verify(addr(s2)));
}

#[test]
fn a_process_needs_a_dial_if_it_has_moved_or_its_member_has_run_twice() {
    let (s2, node) = (member(2, 1), node(&[member(1, 1), member(2, 1)]));
    let (local, mut s1) = (local(Some(&node)), S1::new());
    assert!(!s1.admit(&local, &session(s2)));

    let restart = s1.known_peers.note_rival(&local, &duplex(s2, 1), &duplex(s2, 2));
    assert_eq!(restart, None, "the caller may have exited before the dialed process started");
    assert!(s1.admit(&local, &duplex(s2, 3)));

    assert!(s1.known_peers.note_rival(&local, &duplex(s2, 5), &duplex(s2, 4)).is_some());
    assert!(!s1.admit(&local, &duplex(s2, 6)));
    s1.dial(&local, &duplex(s2, 6));
    assert_eq!(s1.vote(&local, &duplex(s2, 6)), Decision::Accept);
}

#[test]
fn a_successor_is_ignored_while_the_listed_incarnation_responds_unless_a_member_lists_it() {
    let ([s1, s2, s3], successor) = ([1, 2, 3].map(|number| member(number, 1)), member(3, 2));
    let node = node(&[s1, s2, s3]);
    let (local, mut known_peers) = (local(Some(&node)), KnownPeers::default());
    let cluster = ClusterInfo {
        initial_cluster: InitialCluster { name: "demo".into(), configuration: members(&[s1]) },
        members: members(&[s1, s2, successor]),
        config_index: None,
    };
    assert!(!known_peers.is_false_successor(&local, successor, |_| false));
    assert!(known_peers.is_false_successor(&local, member(1, 2), |_| false));
    known_peers.learn_members(&local, successor, &cluster);
    assert!(known_peers.is_false_successor(&local, successor, |_| true));
    known_peers.learn_members(&local, s2, &cluster);
    assert!(!known_peers.is_false_successor(&local, successor, |_| true));
}

#[test]
fn a_server_that_was_away_dials_the_members_that_a_listed_peer_reports() {
    let [s1, s2, s3] = [1, 2, 3].map(|number| member(number, 1));
    let node = node(&[s1, s2]);
    let (local, mut known_peers) = (local(Some(&node)), KnownPeers::default());
    let mut dials_s3 = |from, index: Option<u64>| {
        let configuration = members(&[s1, s2]);
        let cluster = ClusterInfo {
            initial_cluster: InitialCluster { name: "demo".into(), configuration },
            members: members(&[s1, s2, s3]),
            config_index: index.map(Index),
        };
        known_peers.learn_members(&local, from, &cluster);
        known_peers.peers(&local).contains(&addr(s3))
    };
    assert!(!dials_s3(member(9, 1), Some(9)), "the log does not list the sender");
    assert!(!dials_s3(s2, None), "the list is not committed");
    assert!(!dials_s3(s2, Some(0)), "the log is as new");
    assert!(dials_s3(s2, Some(5)));
}
