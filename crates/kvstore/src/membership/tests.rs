//! The decisions of one server, given the reports of the others.

use raft::node::{
    Boot, Config, DurableState, Incarnation, Learner, LearnerPlan, Position, Term, Voter,
};
use raft::storage::{BootId, DirEpoch};

use super::*;
use crate::wire::handshake::Timing;
use crate::wire::standing::Leadership;

fn member(number: u64, incarnation: u64) -> Member {
    Member {
        id: NodeId::new(&format!("s{number}")).unwrap(),
        incarnation: Incarnation(incarnation),
    }
}

/// A process with the log of a new cluster, whose voters listen at `s1:1` to `s3:1`.
struct Process {
    node: Node,
    address: String,
    predecessor: Option<Predecessor>,
    membership: Membership,
}

impl Process {
    fn new(number: u64, port: u16) -> Process {
        let voter = |it| Voter { member: member(it, 1), address: format!("s{it}:1") };
        let state = DurableState::new(Configuration::new((1..=3).map(voter).collect()).unwrap());
        let node = Node::restore(Config::new(member(number, 1), Boot(1)), state, 1).unwrap();
        let address = format!("s{number}:{port}");
        Process { node, address, predecessor: None, membership: Membership::default() }
    }

    fn rolled_back(number: u64) -> Process {
        let mut process = Process::new(number, 1);
        process.node.reincarnate(Incarnation(2));
        let cause = SuccessionCause::Rollback;
        Process { predecessor: Some(Predecessor { incarnation: Incarnation(1), cause }), ..process }
    }

    fn own(&self) -> Own<'_> {
        let server = LocalServer {
            me: self.node.me(),
            epoch: DirEpoch { boot_id: BootId { boot: Boot(1), nonce: 1 }, term: Term(1) },
            cluster: "demo",
            cluster_id: Some([7; 16]),
            node: Some(&self.node),
            initial_servers: &[],
            join_targets: &[],
            timing: Timing { heartbeat_ms: 50, election_min_ms: 500, election_max_ms: 1000 },
            level: FeatureLevel::SUPPORTED,
        };
        let (address, predecessor) = (&*self.address, self.predecessor);
        Own {
            server,
            address,
            predecessor,
            damaged: None,
            sees_two_clusters: false,
            has_sole_founder: false,
        }
    }

    fn standing(&self) -> Standing {
        Standing { is_ready: true, ..self.membership.standing(&self.own()) }
    }

    /// Takes steps for 20 seconds while probes find `found`. Returns the first decision.
    fn decide(&mut self, found: &[Standing]) -> Option<Action> {
        let at = |it: &Standing| ServerAddr { id: it.member.id, address: it.address.clone() };
        let configured = Vec::from_iter(found.iter().map(at));
        let peers = BTreeSet::new();
        let others = Others { peers: &peers, configured: &configured, applicants: &configured };
        let mut membership = std::mem::take(&mut self.membership);
        let mut decisions = Vec::new();
        for now in (0..20).map(Duration::from_secs) {
            for action in membership.step(&self.own(), &others, now) {
                match action {
                    Action::Probe(address) => {
                        let standing = found.iter().find(|it| it.address == address);
                        membership.on_probed(&address, standing.cloned(), now);
                    }
                    Action::AddPeer(..) => {}
                    action => decisions.push(action),
                }
            }
        }
        self.membership = membership;
        decisions.into_iter().next()
    }

    fn blocker(&mut self, found: &[Standing]) -> (Blocker, String) {
        assert_eq!(self.decide(found), None);
        let Some(Obstacle::NoQuorum(blocker, ids)) = self.membership.obstacle() else {
            panic!("{:?}", self.membership.obstacle());
        };
        (blocker, ids.iter().map(NodeId::to_string).collect())
    }
}

fn at(number: u64, port: u16) -> Standing {
    Process::new(number, port).standing()
}

fn leader(heard: &[Member], missed: &[Member]) -> Standing {
    let mut standing = at(2, 1);
    let log = standing.log.as_mut().unwrap();
    log.leadership = Some(Leadership { term: Term(2), heard: heard.into(), missed: missed.into() });
    (log.has_leader, log.members_committed_at) = (true, Some(log.last.index));
    standing
}

fn with_last_entry(mut standing: Standing, index: u64, term: u64) -> Standing {
    let log = standing.log.as_mut().unwrap();
    log.last = Position { index: Index(index), term: Term(term) };
    standing
}

/// The sole voter s1, which has not heard from its learner s3 for so many ticks of 5 ms.
fn leader_of_a_silent_learner(ticks: u32) -> Process {
    let mut leader = Process::new(1, 1);
    let mut parts = leader.node.configuration().clone().into_parts();
    let (member, address, plan) = (member(3, 1), "s3:1".to_owned(), LearnerPlan::Stay);
    parts.voters.truncate(1);
    parts.learners.push(Learner { member, address, plan });
    let state = DurableState::new(Configuration::from_parts(parts).unwrap());
    leader.node = Node::restore(Config::new(leader.node.me(), Boot(1)), state, 1).unwrap();
    for _ in 0..ticks {
        leader.node.tick();
        while let Some(append) = leader.node.drain().append {
            leader.node.on_durable(append.ticket, 0);
        }
    }
    leader
}

#[test]
fn a_leader_replaces_a_missed_member_only_with_an_applicant_that_has_a_claim_to_it() {
    let is_replaced = |ticks, applicant: &Standing| {
        let decision = leader_of_a_silent_learner(ticks).decide(std::slice::from_ref(applicant));
        matches!(decision, Some(Action::Replace { member, .. }) if member == applicant.member)
    };
    let applicant = |cause, port| Standing {
        state: State::Applicant(cause),
        address: format!("s3:{port}"),
        ..Process::rolled_back(3).standing()
    };
    for cause in [Cause::Empty, Cause::Damaged, Cause::RolledBack, Cause::Moved] {
        let there = applicant(cause, 1);
        assert!(is_replaced(1100, &there) && !is_replaced(900, &there), "{cause:?}");
        assert_eq!(is_replaced(1100, &applicant(cause, 2)), cause == Cause::Moved, "{cause:?}");
        assert!(!is_replaced(1100, &Standing { may_replace: false, ..there.clone() }));
        assert!(!is_replaced(1100, &Standing { cluster_id: Some([8; 16]), ..there }));
    }
    assert!(!is_replaced(1100, &Standing { predecessor: None, ..applicant(Cause::Moved, 2) }));
}

#[test]
fn a_moved_server_keeps_its_incarnation_until_a_leader_misses_it() {
    let (me, reincarnate) = (member(1, 1), Some(Action::Reincarnate(SuccessionCause::Move)));
    assert_eq!(Process::new(1, 2).decide(&[]), None);
    assert_eq!(Process::new(1, 2).decide(&[leader(&[], &[])]), None);
    assert_eq!(Process::new(1, 2).decide(&[leader(&[], &[me])]), reincarnate);
}

#[test]
fn a_process_that_has_run_next_to_its_original_never_takes_its_place() {
    let me = member(1, 1);
    for evidence in [leader(&[me], &[]), at(1, 1)] {
        let mut copy = Process::new(1, 2);
        assert_eq!(copy.decide(&[evidence]), Some(Action::MarkAsCopy));
        assert_eq!(copy.decide(&[leader(&[], &[me])]), None);
        assert_eq!(copy.membership.obstacle(), Some(Obstacle::Copy("s1:1".to_owned())));
    }
}

#[test]
fn an_intact_voter_gives_up_its_incarnation_only_if_no_quorum_is_left_and_all_are_ready() {
    let decide = |found: &[Standing]| Process::new(1, 1).decide(found);
    assert_eq!(decide(&[at(2, 1), at(3, 2)]), None);
    assert_eq!(decide(&[at(3, 2)]), None, "s2 may still be at its address");
    assert_eq!(decide(&[at(2, 2), Standing { is_ready: false, ..at(3, 2) }]), None);
    assert_eq!(decide(&[at(2, 2), at(3, 2)]), Some(Action::Reincarnate(SuccessionCause::Move)));
    let rolled_back = Process::rolled_back(3).standing();
    let expected = Some(Action::Reincarnate(SuccessionCause::Rollback));
    assert_eq!(decide(&[at(2, 2), rolled_back]), expected);
}

#[test]
fn a_unanimous_election_needs_exactly_one_listed_log_of_each_voter() {
    let blocker = |found: &[Standing]| Process::new(1, 2).blocker(found);
    let stranger = Standing { member: member(3, 9), ..at(3, 1) };
    let empty = Standing { log: None, ..stranger.clone() };
    let forked = Standing { state: State::Forked, ..at(3, 1) };
    let s3 = "s3".to_owned();
    assert_eq!(blocker(&[at(2, 2)]), (Blocker::Absent, s3.clone()));
    assert_eq!(blocker(&[at(2, 2), empty]), (Blocker::Lost, s3.clone()));
    assert_eq!(blocker(&[at(2, 2), stranger]), (Blocker::Hidden, s3.clone()));
    assert_eq!(blocker(&[at(2, 2), at(3, 1), at(3, 2)]), (Blocker::Duplicate, s3.clone()));
    let outdated = Standing { state: State::Applicant(Cause::RolledBack), ..at(3, 2) };
    assert_eq!(blocker(&[at(2, 2), outdated]), (Blocker::Outdated, s3.clone()));
    assert_eq!(blocker(&[at(2, 2), forked]), (Blocker::Forked, s3));
}

#[test]
fn a_server_with_later_entries_or_a_hold_prevents_the_election_after_a_rollback() {
    let [s2, s3] = [2, 3].map(|number| Process::rolled_back(number).standing());
    let mut s1 = Process::rolled_back(1);
    let ahead = with_last_entry(at(4, 1), 9, 2);
    assert_eq!(s1.blocker(&[s2.clone(), s3.clone(), ahead]), (Blocker::Ahead, "s4".to_owned()));
    let holder = Standing { holds_level: true, ..s3.clone() };
    let blocker = Process::rolled_back(1).blocker(&[s2.clone(), holder]);
    assert_eq!(blocker, (Blocker::HoldLevel, "s3".to_owned()));
    let decision = Process::rolled_back(1).decide(&[s2, s3]);
    assert!(matches!(decision, Some(Action::Elect(_, SuccessionCause::Rollback))), "{decision:?}");
}

#[test]
fn the_epochs_that_a_forked_peer_knows_are_no_evidence() {
    let by = ServerAddr { id: member(3, 1).id, address: "s3:1".to_owned() };
    let decide = |found: &[Standing]| {
        let mut accused = Process::new(1, 1);
        assert!(accused.membership.on_accused(&by, "it was rolled back"));
        accused.decide(found)
    };
    let reincarnate = Some(Action::Reincarnate(SuccessionCause::Rollback));
    assert_eq!(decide(&[at(3, 1)]), reincarnate);
    assert_eq!(decide(&[]), reincarnate);
    assert_eq!(decide(&[Standing { state: State::Forked, ..at(3, 1) }]), None);
}

#[test]
fn a_standing_survives_its_encoding_and_no_damaged_one_causes_a_panic() {
    use crate::wire::{frame, standing};
    let sent = Standing { predecessor: Process::rolled_back(1).predecessor, ..leader(&[], &[]) };
    let mut bytes = bytes::BytesMut::new();
    standing::encode(&mut bytes, &sent).unwrap();
    let intact = frame::decode(&mut bytes, frame::FRAME_BYTES_MAX).unwrap().unwrap();
    assert_eq!(standing::decode(&intact).unwrap(), sent);
    for at in 0..intact.body.len() {
        let cut = frame::Frame { body: intact.body.slice(..at), ..intact.clone() };
        assert!(standing::decode(&cut).is_err());
        for bit in 0..8 {
            let mut body = intact.body.to_vec();
            body[at] ^= 1 << bit;
            let decoded = standing::decode(&frame::Frame { body: body.into(), ..intact.clone() });
            assert_ne!(decoded.ok().as_ref(), Some(&sent));
        }
    }
}

#[test]
fn equal_terms_with_different_tags_are_a_fork_although_nothing_is_committed() {
    let tagged = |tag| {
        let mut log = at(1, 1).log.unwrap();
        log.tags.insert(Term(2), raft::node::TermTag(tag));
        log
    };
    assert!(tagged(1).is_forked_from(&tagged(2)));
    assert!(!tagged(1).is_forked_from(&tagged(1)) && !tagged(1).is_forked_from(&tagged(0)));
}

#[test]
fn of_two_new_clusters_only_one_goes_on() {
    let restored = |number| {
        let mut process = Process::new(number, 1);
        let voter = Voter { member: member(number, 1), address: process.address.clone() };
        let state = DurableState::new(Configuration::new(vec![voter]).unwrap());
        process.node = Node::restore(Config::new(member(number, 1), Boot(1)), state, 1).unwrap();
        process
    };
    let of_another =
        |standing| Standing { cluster_id: Some([8; 16]), has_sole_founder: true, ..standing };
    let second = restored(2);
    let judge = |other: Standing| second.own().judge_rival(&other);
    assert_eq!(judge(of_another(restored(1).standing())), Verdict::Yield);
    let mut third = of_another(restored(3).standing());
    assert_eq!(judge(third.clone()), Verdict::Wait);
    third.log.as_mut().unwrap().has_leader = true;
    assert_eq!(judge(third.clone()), Verdict::Yield);
    assert_eq!(judge(Standing { has_sole_founder: false, ..third }), Verdict::Serve);
    // The cluster that lists s2 is the one from which it was recovered.
    assert_eq!(judge(of_another(leader(&[], &[]))), Verdict::Serve);
}
