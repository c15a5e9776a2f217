//! How members that have etcd's flags enter and leave a cluster.

use std::fs;
use std::io::Write;
use std::net::TcpListener;

use serde_json::json;
use verify::cluster::eventually;

use super::machine::{LIMIT, Machine, Member, gateway, member};

/// The peer address and all flags of each member of a new cluster.
fn listed<const COUNT: usize>() -> [(String, String); COUNT] {
    let members: [_; COUNT] = std::array::from_fn(|number| member(&format!("s{number}")));
    let list = members.iter().enumerate().map(|(at, (peer, _))| format!("s{at}=http://{peer}"));
    let list = Vec::from_iter(list).join(",");
    members.map(|(peer, flags)| (peer, format!("{flags} --initial-cluster={list}")))
}

fn voters(flags: &str) -> usize {
    let (_, list) = gateway(flags).post("/v3/cluster/member/list", &json!({}));
    let members = list["members"].as_array().into_iter().flatten();
    members.filter(|it| it["name"].is_string() && it["isLearner"].is_null()).count()
}

#[test]
fn a_majority_bootstraps_unless_something_responds_for_the_others() {
    // This stands for a frozen member that has the data.
    let (third_machine, [(frozen, _), (_, v), (_, w)]) = (Machine::new(), listed());
    let _frozen = TcpListener::bind(frozen).unwrap();
    let waiting = [v, w].map(|flags| third_machine.start(&flags));
    // This stands for an etcd that still has the data.
    let (other_machine, [(taken, _), (_, x), (_, y)]) = (Machine::new(), listed());
    let etcd = TcpListener::bind(taken).unwrap();
    let blocked = [x, y].map(|flags| other_machine.start(&flags));
    let mut connections = Vec::new();
    while !blocked.iter().all(|it| it.has_logged("an HTTP server responds")) {
        let (mut connection, _) = etcd.accept().unwrap();
        let _ = connection.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n");
        connections.push(connection);
    }
    drop(etcd);

    let (machine, [(late_peer, late), (peer, first), (_, second)]) = (Machine::new(), listed());
    let founders = [&first, &second].map(|flags| machine.start(flags)).map(Member::ready);
    machine.kvctl(&format!("-e {peer} --timeout 60s set key value")).expect_code(0);
    drop(founders);
    let _all = [&first, &second, &late].map(|flags| machine.start(flags)).map(Member::ready);
    eventually("the late member to vote", LIMIT, || (voters(&late) == 3).then_some(()));
    machine.kvctl(&format!("-e {late_peer} --timeout 60s get key")).expect_code(0);
    assert!(!blocked.iter().chain(&waiting).any(|it| it.has_logged("ready to serve")));
}

#[test]
fn a_removed_member_exits_whether_it_was_running_or_not() {
    let (machine, all) = (Machine::new(), listed::<3>());
    let [_stays, running, stopped] =
        all.each_ref().map(|it| machine.start(&it.1)).map(Member::ready);
    stopped.stop();
    for name in ["s2", "s1"] {
        let remove = format!("-e {} --timeout 60s member remove {name} --yes", all[0].0);
        machine.kvctl(&remove).expect_code(0);
    }
    running.exits();
    all[1..].iter().for_each(|(_, flags)| machine.start(flags).exits());
}

#[test]
fn a_member_is_replaced_after_only_its_member_directory_is_deleted() {
    let (machine, all) = (Machine::new(), listed::<3>());
    let [_first, _second, old] = all.each_ref().map(|it| machine.start(&it.1)).map(Member::ready);
    let [(_, first), _, (peer, replaced)] = &all;
    let status = || gateway(replaced).call("/v3/maintenance/status", &json!({}));
    eventually("all members to vote", LIMIT, || (voters(first) == 3).then_some(()));
    machine.kvctl(&format!("-e {peer} --timeout 60s set key value")).expect_code(0);
    let old_id = status()["header"]["member_id"].take();
    old.stop();

    // An election can fail a change, or hide that it was committed.
    let post = |call, request| gateway(first).post(&format!("/v3/cluster/member/{call}"), &request);
    eventually("the removal", LIMIT, || {
        post("remove", json!({ "ID": old_id }));
        (voters(first) == 2).then_some(())
    });
    fs::remove_dir_all(machine.path().join("s2.etcd/member")).unwrap();
    let urls = json!([format!("http://{peer}")]);
    let added = eventually("the addition", LIMIT, || {
        post("add", json!({ "peerURLs": urls }));
        let (_, list) = post("list", json!({}));
        list["members"].as_array()?.iter().find(|it| it["peerURLs"] == urls).cloned()
    });

    let _new = machine.start(&format!("{replaced} --initial-cluster-state=existing")).ready();
    eventually("the new member to vote", LIMIT, || (voters(first) == 3).then_some(()));
    let new_id = status()["header"]["member_id"].take();
    assert!(new_id == added["ID"] && new_id != old_id, "{new_id}: {added}");
    let get = machine.kvctl(&format!("-e {peer} --timeout 60s get --stale key")).expect_code(0);
    assert_eq!(get.stdout.trim(), "value");
}

#[test]
fn a_forced_cluster_keeps_its_data_and_is_forced_only_once() {
    let (machine, [(peer, survivor), (lost_peer, lost)]) = (Machine::new(), listed());
    let survivor = format!("{survivor} --wal-dir=wal");
    let original = [&survivor, &lost].map(|flags| machine.start(flags)).map(Member::ready);
    machine.kvctl(&format!("-e {peer} --timeout 60s set key value")).expect_code(0);
    let id = || gateway(&survivor).call("/v3/maintenance/status", &json!({}))["header"].take();
    let original_id = id()["member_id"].take();
    drop(original);

    let forced = format!("{survivor} --force-new-cluster");
    let first = machine.start(&forced).ready();
    assert_eq!((voters(&survivor), id()["member_id"].take()), (1, original_id.clone()));
    let add = json!({ "peerURLs": [format!("http://{lost_peer}")] });
    gateway(&survivor).call("/v3/cluster/member/add", &add);
    let joins = format!("{lost} --data-dir=new --initial-cluster-state=existing");
    let second = machine.start(&joins).ready();
    eventually("the new member to vote", LIMIT, || (voters(&survivor) == 2).then_some(()));

    first.stop();
    let first = machine.start(&forced).ready();
    assert!(first.has_logged("the previous start had it too") && voters(&survivor) == 2);
    first.stop();
    drop((machine.start(&survivor).ready(), second));
    let _alone = machine.start(&forced).ready();
    assert_eq!((voters(&survivor), id()["member_id"].take()), (1, original_id));
    machine.kvctl(&format!("-e {peer} --timeout 60s get key")).expect_code(0);
}
