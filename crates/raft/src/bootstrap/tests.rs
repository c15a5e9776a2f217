//! Scenarios in which servers bootstrap a cluster or join it later.

use super::decide::UNKNOWN_PEERS_MAX;
use super::*;
use crate::node::{ConfigurationParts, Incarnation, Learner, LearnerPlan};

fn initial_servers(count: u64) -> Vec<ServerAddr> {
    let server = |n| ServerAddr { id: id(n), address: format!("127.0.0.1:{n}") };
    (1..=count).map(server).collect()
}

fn id(n: u64) -> NodeId {
    NodeId::new(&format!("s{n}")).unwrap()
}

fn member(n: u64, incarnation: u64) -> Member {
    Member { id: id(n), incarnation: Incarnation(incarnation) }
}

fn founding(n: u64, incarnation: u64, count: u64) -> Bootstrap {
    Bootstrap::new(member(n, incarnation), "demo".into(), initial_servers(count), None)
}

fn voter(n: u64, incarnation: u64) -> Voter {
    Voter { member: member(n, incarnation), address: format!("127.0.0.1:{n}") }
}

fn charter_of_two() -> InitialCluster {
    let configuration = Configuration::new(vec![voter(1, 11), voter(2, 12)]).unwrap();
    InitialCluster { name: "demo".into(), configuration }
}

fn founded(initial_cluster: &InitialCluster, members: Configuration) -> BootstrapStatus {
    BootstrapStatus::Member(ClusterInfo {
        initial_cluster: initial_cluster.clone(),
        members,
        config_index: None,
    })
}

fn known_as(server: &Bootstrap) -> KnownAs {
    let NextStep::RequestJoin(cluster_to_join) = server.step() else {
        panic!("{:?}", server.step())
    };
    cluster_to_join.known_as
}

/// Delivers every status to every server, and lets each server agree if it can.
fn gossip(servers: &mut [Bootstrap]) {
    let said: Vec<_> =
        servers.iter().map(|server| (server.me, server.bootstrap_status())).collect();
    for server in servers {
        for (from, bootstrap_status) in &said {
            if *from != server.me {
                server.record_status(*from, bootstrap_status.clone());
            }
        }
        if let NextStep::Agree(initial_cluster) = server.step() {
            server.on_agreed(initial_cluster);
        }
    }
}

#[test]
fn of_strangers_only_some_are_remembered_and_only_with_their_clusters() {
    let mut server = founding(1, 11, 3);
    for n in 10..200 {
        server.record_status(
            member(n, n),
            BootstrapStatus::Joining { address: format!("127.0.0.1:{n}") },
        );
    }
    assert!(server.peer_statuses.is_empty());
    let configuration = charter_of_two().configuration;
    for n in 10..200 {
        server.record_status(member(n, n), founded(&charter_of_two(), configuration.clone()));
    }
    assert_eq!(server.peer_statuses.len(), UNKNOWN_PEERS_MAX);
    server.record_status(
        member(2, 12),
        BootstrapStatus::New { name: "demo".into(), initial_servers: initial_servers(3) },
    );
    assert_eq!(
        server.peer_statuses.len(),
        UNKNOWN_PEERS_MAX + 1,
        "a server of the file has a place"
    );
}

#[test]
fn servers_agree_to_the_same_pairs_and_found_the_same_cluster() {
    let mut servers: Vec<_> = (1..=3).map(|n| founding(n, 10 + n, 3)).collect();
    assert_eq!(servers[0].step(), NextStep::WaitForPeers(vec![id(2), id(3)]));
    gossip(&mut servers);
    gossip(&mut servers);
    let founded: Vec<_> = servers
        .iter()
        .map(|server| match server.step() {
            NextStep::Create(initial_cluster) => initial_cluster.cluster_id(),
            other => panic!("{other:?}"),
        })
        .collect();
    assert!(founded.iter().all(|cluster| *cluster == founded[0]));
}

#[test]
fn a_cluster_of_one_founds_itself_at_once() {
    let mut alone = founding(1, 7, 1);
    let NextStep::Agree(initial_cluster) = alone.step() else { panic!("{:?}", alone.step()) };
    alone.on_agreed(initial_cluster.clone());
    assert_eq!(alone.step(), NextStep::Create(initial_cluster));
}

#[test]
fn nobody_founds_before_all_have_agreed() {
    let mut servers: Vec<_> = (1..=3).map(|n| founding(n, 10 + n, 3)).collect();
    gossip(&mut servers);
    // All servers agreed in that round, but none has received the others' agreements yet.
    assert!(servers.iter().all(|server| matches!(server.step(), NextStep::WaitForPeers(_))));
}

#[test]
fn a_server_that_was_wiped_after_agreeing_stops_the_founding() {
    let mut servers: Vec<_> = (1..=2).map(|n| founding(n, 10 + n, 2)).collect();
    gossip(&mut servers);
    servers[1] = founding(2, 99, 2);
    gossip(&mut servers);
    for (server, me) in servers.iter().zip([id(1), id(2)]) {
        assert_eq!(
            server.step(),
            NextStep::Blocked(BootstrapError::PeerWiped { wiped: id(2), me })
        );
    }
}

#[test]
fn a_late_server_adopts_a_founding_only_of_its_very_incarnation() {
    let mut servers: Vec<_> = (1..=2).map(|n| founding(n, 10 + n, 2)).collect();
    gossip(&mut servers);
    gossip(&mut servers);
    let NextStep::Create(initial_cluster) = servers[0].step() else {
        panic!("{:?}", servers[0].step())
    };
    let agreed = Some(initial_cluster.clone());
    let mut late = Bootstrap::new(member(2, 12), "demo".into(), initial_servers(2), agreed);
    late.record_status(
        member(1, 11),
        founded(&initial_cluster, initial_cluster.configuration.clone()),
    );
    assert_eq!(late.step(), NextStep::Create(initial_cluster.clone()));
    let mut wiped = founding(2, 13, 2);
    wiped.record_status(
        member(1, 11),
        founded(&initial_cluster, initial_cluster.configuration.clone()),
    );
    assert_eq!(known_as(&wiped), KnownAs::OtherIncarnation);
    let mut stranger = founding(3, 14, 3);
    stranger.record_status(
        member(1, 11),
        founded(&initial_cluster, initial_cluster.configuration.clone()),
    );
    assert_eq!(known_as(&stranger), KnownAs::NotListed);
}

/// The cluster exists, so the server has agreed to it. A directory that lacks the agreement also
/// lacks the server's later votes.
#[test]
fn a_founder_that_does_not_know_that_it_agreed_is_no_voter_again() {
    let initial_cluster = charter_of_two();
    let said = founded(&initial_cluster, initial_cluster.configuration.clone());
    let forgotten = NextStep::Blocked(BootstrapError::OutdatedDataDir { peer: id(1), me: id(2) });
    let mut older = founding(2, 12, 2);
    older.record_status(member(1, 11), said.clone());
    assert_eq!(older.step(), forgotten);
    let mut joining = Bootstrap::joining(member(2, 12), "127.0.0.1:2".into(), None, None);
    joining.record_status(member(1, 11), said);
    assert_eq!(joining.step(), forgotten);
}

#[test]
fn a_server_that_was_removed_before_it_ever_started_must_be_taken_in_again() {
    let initial_cluster = charter_of_two();
    let agreed = Some(initial_cluster.clone());
    let mut late = Bootstrap::new(member(2, 12), "demo".into(), initial_servers(2), agreed);
    let alone = Configuration::new(vec![voter(1, 11)]).unwrap();
    late.record_status(member(1, 11), founded(&initial_cluster, alone));
    assert_eq!(known_as(&late), KnownAs::NotListed);
}

#[test]
fn a_server_that_joins_waits_for_a_cluster_and_founds_none() {
    let mut joiner = Bootstrap::joining(member(5, 15), "127.0.0.1:5".into(), None, None);
    assert_eq!(joiner.step(), NextStep::FindCluster);
    joiner.record_status(member(1, 11), founding(1, 11, 2).bootstrap_status());
    assert_eq!(joiner.step(), NextStep::FindCluster);
    assert_eq!(
        joiner.bootstrap_status(),
        BootstrapStatus::Joining { address: "127.0.0.1:5".into() }
    );
    let mut founder = founding(1, 11, 2);
    founder.record_status(member(2, 12), joiner.bootstrap_status());
    assert_eq!(founder.step(), NextStep::WaitForPeers(vec![id(2)]));
}

#[test]
fn a_joining_server_knows_its_place_and_whom_to_tell_of_itself() {
    let initial_cluster = charter_of_two();
    let mut joiner = Bootstrap::joining(member(5, 15), "127.0.0.1:5".into(), None, None);
    joiner.record_status(
        member(1, 11),
        founded(&initial_cluster, initial_cluster.configuration.clone()),
    );
    let NextStep::RequestJoin(cluster_to_join) = joiner.step() else {
        panic!("{:?}", joiner.step())
    };
    assert_eq!(
        (cluster_to_join.name.as_str(), cluster_to_join.cluster),
        ("demo", initial_cluster.cluster_id())
    );
    assert_eq!(cluster_to_join.known_as, KnownAs::NotListed);
    assert_eq!(cluster_to_join.me, ServerAddr { id: id(5), address: "127.0.0.1:5".into() });
    assert_eq!(cluster_to_join.members, initial_servers(2));

    let mut wiped = Bootstrap::joining(member(2, 13), "127.0.0.1:2".into(), None, None);
    wiped.record_status(
        member(1, 11),
        founded(&initial_cluster, initial_cluster.configuration.clone()),
    );
    let NextStep::RequestJoin(cluster_to_join) = wiped.step() else { panic!("{:?}", wiped.step()) };
    assert_eq!(cluster_to_join.known_as, KnownAs::OtherIncarnation);
    assert_eq!(
        cluster_to_join.members,
        initial_servers(1),
        "it does not announce itself to its own address"
    );
}

#[test]
fn of_members_that_lag_behind_each_other_the_one_that_knows_the_server_is_believed() {
    let initial_cluster = charter_of_two();
    let mut joiner = Bootstrap::joining(member(5, 15), "127.0.0.1:5".into(), None, None);
    let learner = Learner {
        member: member(5, 15),
        address: "127.0.0.1:5".into(),
        plan: LearnerPlan::Promote { replaces: None },
    };
    let parts = ConfigurationParts {
        learners: vec![learner],
        ..initial_cluster.configuration.clone().into_parts()
    };
    let listed = Configuration::from_parts(parts).unwrap();
    joiner.record_status(
        member(1, 11),
        founded(&initial_cluster, initial_cluster.configuration.clone()),
    );
    joiner.record_status(member(2, 12), founded(&initial_cluster, listed));
    assert_eq!(known_as(&joiner), KnownAs::Member);
}

#[test]
fn an_outdated_member_list_does_not_hide_the_leader_from_a_joiner() {
    let initial_cluster = charter_of_two();
    let report = |voters, index: Option<u64>| {
        BootstrapStatus::Member(ClusterInfo {
            initial_cluster: initial_cluster.clone(),
            members: Configuration::new(voters).unwrap(),
            config_index: index.map(Index),
        })
    };
    // s2 does not know that it and the first incarnation of s3 were removed, and that s4 was added.
    for (outdated_index, current_index, expected, place) in [
        (Some(5), Some(9), vec![id(1), id(4)], KnownAs::NotListed),
        (Some(5), None, vec![id(1), id(2), id(4)], KnownAs::OtherIncarnation),
        (None, Some(9), vec![id(1), id(2), id(4)], KnownAs::OtherIncarnation),
    ] {
        let mut joiner = founding(3, 99, 3);
        let outdated = report(vec![voter(1, 11), voter(2, 12), voter(3, 13)], outdated_index);
        joiner
            .record_status(member(1, 11), report(vec![voter(1, 11), voter(4, 14)], current_index));
        joiner.record_status(member(2, 12), outdated);
        let NextStep::RequestJoin(cluster) = joiner.step() else { panic!("{:?}", joiner.step()) };
        let targets: Vec<NodeId> = cluster.members.iter().map(|server| server.id).collect();
        assert_eq!((targets, cluster.known_as), (expected, place));
    }
}

#[test]
fn only_the_cluster_that_was_meant_admits_a_server() {
    let initial_cluster = charter_of_two();
    let cluster = initial_cluster.cluster_id();
    let said = founded(&initial_cluster, initial_cluster.configuration.clone());
    let joiner = |name: Option<&str>, agreed| {
        let name = name.map(str::to_owned);
        Bootstrap::joining(member(5, 15), "127.0.0.1:5".into(), name, agreed)
    };
    let mut any = joiner(None, None);
    assert_eq!(
        any.cluster_that_added_us(cluster),
        None,
        "nobody has told what it was founded with"
    );
    any.record_status(member(1, 11), said.clone());
    assert_eq!(any.cluster_that_added_us(cluster), Some(initial_cluster.clone()));
    assert_eq!(any.cluster_that_added_us(ClusterId([9; 16])), None);

    let mut named = joiner(Some("other"), None);
    named.record_status(member(1, 11), said.clone());
    assert_eq!(named.cluster_that_added_us(cluster), None);
    assert!(matches!(named.step(), NextStep::Blocked(BootstrapError::ClusterNameDiffers { .. })));

    let other = InitialCluster { name: "demo".into(), configuration: Configuration::default() };
    let mut agreed = joiner(None, Some(other));
    agreed.record_status(member(1, 11), said.clone());
    assert_eq!(agreed.cluster_that_added_us(cluster), None);
    let mut same = joiner(None, Some(initial_cluster.clone()));
    same.record_status(member(1, 11), said);
    assert_eq!(same.cluster_that_added_us(cluster), Some(initial_cluster));
}

#[test]
fn servers_with_different_files_do_not_found() {
    let mut one = founding(1, 11, 2);
    one.record_status(member(2, 12), founding(2, 12, 3).bootstrap_status());
    assert_eq!(one.step(), NextStep::Blocked(BootstrapError::ServerListDiffers { peer: id(2) }));
}

#[test]
fn an_empty_directory_does_not_unsay_what_another_life_of_its_server_said_of_the_cluster() {
    let initial_cluster = charter_of_two();
    let mut server = founding(1, 99, 2);
    server.record_status(
        member(2, 12),
        founded(&initial_cluster, initial_cluster.configuration.clone()),
    );
    assert_eq!(known_as(&server), KnownAs::OtherIncarnation);
    server.record_status(member(2, 98), founding(2, 98, 2).bootstrap_status());
    assert_eq!(known_as(&server), KnownAs::OtherIncarnation);
}

#[test]
fn where_the_cluster_exists_empty_servers_found_none_and_join_it_when_they_hear_of_it() {
    let mut servers: Vec<Bootstrap> =
        (1..=3).map(|n| founding(n, 10 + n, 3).of_existing_cluster()).collect();
    (0..5).for_each(|_| gossip(&mut servers));
    for server in &servers {
        assert_eq!(server.step(), NextStep::FindCluster, "all of them may only lack their disks");
    }
    // A server that is configured to bootstrap does not create a cluster with them either.
    let mut unaware = founding(3, 13, 3);
    servers.iter().for_each(|it| unaware.record_status(it.me, it.bootstrap_status()));
    assert!(matches!(unaware.step(), NextStep::WaitForPeers(_)), "{:?}", unaware.step());

    let voters = vec![voter(1, 1), voter(2, 2), voter(3, 3)];
    let configuration = Configuration::new(voters).unwrap();
    let initial_cluster =
        InitialCluster { name: "demo".into(), configuration: configuration.clone() };
    servers[0].record_status(member(2, 2), founded(&initial_cluster, configuration));
    assert_eq!(known_as(&servers[0]), KnownAs::OtherIncarnation);
}

#[test]
fn a_request_to_join_is_not_a_response_to_another() {
    let joining = BootstrapStatus::Joining { address: "127.0.0.1:1".into() };
    let new = BootstrapStatus::New { name: "demo".into(), initial_servers: Vec::new() };
    assert!(!joining.may_respond_to(&joining));
    // A new server must still learn that it cannot create a cluster with this one.
    assert!(joining.may_respond_to(&new));
}
