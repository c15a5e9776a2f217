//! `tests/system/takeover.rs` and the interop suites use the directories of a real etcd.

use super::messages::Peer;
use super::relay::targets;

#[test]
fn a_relay_never_leads_back_to_this_machine() {
    let urls =
        ["http://127.0.0.1:1", "http://0.0.0.0:2", "https://b:3", "http://b:4", "unix://b:5"];
    let (name, address, client_urls) = ("b".into(), "b:2380".into(), urls.map(String::from).into());
    let peer = Peer { id: 1, name, address, peer_urls: Vec::new(), client_urls, is_learner: false };
    assert_eq!(targets(&peer, false), ["b:2", "b:4"]);
    assert_eq!(targets(&peer, true), ["b:3"]);
}

#[test]
fn a_member_is_not_fenced_for_a_plan_after_which_etcd_has_continued() {
    use raft::takeover::{Acceptor, LogEnd, Quorums};

    use super::directory::Directory;
    use super::messages::{self, Call, Origin, Request};
    use super::states::States;
    use super::voter::Voter;

    let end = |term, index| LogEnd { term, index };
    let (origin, quorums) =
        (Origin { cluster: 1, restored: None }, Quorums(vec![[1, 2, 3].into()]));
    // The second plan is longer than the committed entries, but ends with an uncommitted tail.
    for (planned, is_granted) in [(end(3, 104), false), (end(2, 110), false), (end(3, 105), true)] {
        let data = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(data.path().join("member/snap")).unwrap();
        let record = messages::Record {
            origin,
            members: Vec::new(),
            committed: end(3, 105),
            acceptor: Acceptor::new(2, end(3, 105), quorums.clone()),
            decided: None,
            is_installed: false,
        };
        let mut candidate = Acceptor::<messages::Plan>::new(1, end(4, 200), quorums.clone());
        let campaign = candidate.campaign(&[record.acceptor.status()]).unwrap();
        let directory = Directory::new(data.path(), None);
        let voter = Voter::new(directory.clone(), States::new(directory).into(), record);
        let request = Request::Prepare(campaign.ballot, campaign.rank, Some(planned));
        let vote = voter.respond(Call { origin, to: 2, request }).unwrap();
        assert_eq!((vote.is_granted, voter.directory.is_fenced()), (is_granted, is_granted));
    }
}

#[test]
fn a_report_is_compatible_with_earlier_releases() {
    use raft::takeover::{Acceptor, LogEnd, Quorums, Status};

    use super::messages::{Plan, Standing};

    let status = Acceptor::<Plan>::new(u64::MAX, LogEnd::default(), Quorums(Vec::new())).status();
    let current = serde_json::to_string(&Standing { status, reached: Some([1].into()) }).unwrap();
    assert_eq!(serde_json::from_str::<Status>(&current).unwrap(), status);
    let earlier = serde_json::from_str(&serde_json::to_string(&status).unwrap());
    assert_eq!(Standing { status, reached: None }, earlier.unwrap());
}
