//! The steps after a rollback, as s1 sees them.

use raft::node::Payload;

use super::*;
use crate::store::{Revision, Store, StoreLimits};

const LISTED: [u64; 3] = [1, 2, 3];

/// The step of s1 in this incarnation, if it has dialed the first servers, and all request to join.
fn step(incarnation: u64, dialed: &[u64], undialed: &[u64]) -> Option<RejoinStep> {
    let node = node(&LISTED.map(|number| member(number, 1)));
    let me = member(1, incarnation);
    let (local, mut s1) = (LocalServer { me, ..local(Some(&node)) }, S1::new());
    for number in dialed {
        let mut peer = session(member(*number, 2));
        peer.level = FeatureLevel::SUPPORTED;
        s1.dial(&local, &peer);
    }
    let others = dialed.iter().chain(undialed).map(|number| member(*number, 2));
    local.rejoin_step(&s1.known_peers, &Vec::from_iter(others.chain([me])))
}

#[test]
fn a_voter_keeps_its_incarnation_while_a_quorum_may_be_left() {
    assert_eq!(step(1, &[2], &[]), None);
    assert_eq!(step(1, &[2], &[3]), None, "a copy elsewhere proves nothing");
    assert_eq!(step(1, &[2, 3], &[]), Some(RejoinStep::Reincarnate));
}

#[test]
fn the_election_needs_all_voters() {
    assert_eq!(step(2, &[2], &[3]), Some(RejoinStep::Await(vec![member(3, 1).id])));
    let all = members(&LISTED.map(|number| member(number, 2)));
    assert_eq!(step(2, &[2, 3], &[]), Some(RejoinStep::Elect(all)));
}

#[test]
fn the_first_commands_skip_revisions_at_any_level() {
    let mut store = Store::new(StoreLimits::default());
    for target in [1_000_000, 5] {
        for Payload { bytes, .. } in RejoinStep::first_commands(Revision(target)) {
            store.execute(store.applied() + 1, &bytes).unwrap().unwrap();
        }
    }
    assert_eq!(store.revision(), Revision(1_000_001));
}
