//! `etcdctl member update` changes the peer URL of a member, which keeps its ID.

use serde_json::{Value, json};
use verify::cluster::{eventually, free_addresses};
use verify::http::base64;
use verify::pki::Ca;

use super::machine::{LIMIT, Machine, Member, gateway, member, member_with_tls};

/// The ID and the peer URLs of the member `s0`.
pub(super) fn first_member(through: &str) -> (Value, Value) {
    let list = eventually("the member list", LIMIT, || {
        let request = json!({ "linearizable": true });
        Some(gateway(through).post("/v3/cluster/member/list", &request).1)
            .filter(|list| list["members"].is_array())
    });
    let found = list["members"].as_array().unwrap().iter().find(|it| it["name"] == "s0").unwrap();
    (found["ID"].clone(), found["peerURLs"].clone())
}

/// Returns what [`first_member`] must return from then on.
pub(super) fn update(through: &str, urls: &str) -> (Value, Value) {
    let (id, urls) = (first_member(through).0, json!(Vec::from_iter(urls.split(','))));
    // The outcome is unknown if the request meets an election.
    eventually("the update", LIMIT, || {
        let request = json!({ "ID": id, "peerURLs": urls });
        (gateway(through).post("/v3/cluster/member/update", &request).0 == 200).then_some(())
    });
    (id, urls)
}

pub(super) fn put(through: &str) {
    eventually("a write", LIMIT, || {
        (gateway(through).post("/v3/kv/put", &json!({ "key": base64("k") })).0 == 200).then_some(())
    });
}

/// Starts three members, and returns them with their peer addresses and flags.
pub(super) fn three_members(machine: &Machine) -> ([Member; 3], [(String, String); 3]) {
    let members = ["s0", "s1", "s2"].map(member);
    let list = members.iter().enumerate().map(|(at, (peer, _))| format!("s{at}=http://{peer}"));
    let list = Vec::from_iter(list).join(",");
    let start = |(_, flags): &_| machine.start(&format!("{flags} --initial-cluster={list}"));
    (members.each_ref().map(start).map(Member::ready), members)
}

/// A new peer URL for a member, and its flags with that URL.
fn moved((peer, flags): &(String, String)) -> (String, String) {
    let url = format!("http://{}", free_addresses(1)[0]);
    let flags = flags.replace(&format!("http://{peer}"), &url);
    (url, flags)
}

#[test]
fn a_member_restarts_at_its_new_url_whether_it_was_running_during_the_update_or_not() {
    let machine = Machine::new();
    let ([mut moving, _second, third], members) = three_members(&machine);
    for is_running in [true, false] {
        let (url, flags) = moved(&members[0]);
        let still_running = is_running.then_some(moving);
        let expected = update(&members[1].1, &url);
        still_running.into_iter().for_each(Member::stop);
        moving = machine.start(&flags).ready();
        assert_eq!(first_member(&flags), expected);
    }
    // The moved member is needed for the quorum.
    third.stop();
    put(&members[1].1);
    drop(moving);
}

#[test]
fn a_member_that_missed_an_update_forms_a_quorum_with_the_updated_one() {
    let machine = Machine::new();
    let ([moving, second, absent], members) = three_members(&machine);
    absent.stop();
    let (url, flags) = moved(&members[0]);
    let expected = update(&members[0].1, &url);
    drop((moving, second));
    let _quorum = [&flags, &members[2].1].map(|flags| machine.start(flags)).map(Member::ready);
    put(&members[2].1);
    assert_eq!(first_member(&members[2].1), expected);
}

#[test]
fn the_only_member_keeps_its_new_url_although_its_flags_are_outdated() {
    let (machine, (old, flags)) = (Machine::new(), member("s0"));
    let new = format!("http://{}", free_addresses(1)[0]);
    let old = format!("http://{old}");
    let flags = flags.replace(&old, &format!("{old},{new} --initial-advertise-peer-urls={old}"));
    let first = machine.start(&flags).ready();
    let expected = update(&flags, &new);
    drop(first);

    // The new member knows only the new URL, and needs it for every write.
    let first = machine.start(&flags).ready();
    let (peer, joiner) = member("s1");
    let request = json!({ "peerURLs": [format!("http://{peer}")] });
    gateway(&flags).call("/v3/cluster/member/add", &request);
    let list =
        format!("--initial-cluster-state=existing --initial-cluster=s0={new},s1=http://{peer}");
    let _second = machine.start(&format!("{joiner} {list}")).ready();
    put(&joiner);
    assert_eq!(first_member(&joiner), expected);
    assert!(!first.has_logged("relocated"));
}

#[test]
fn a_cluster_moves_to_https_one_member_at_a_time() {
    let (machine, ca) = (Machine::new(), Ca::new("peers"));
    let members = ["s0", "s1", "s2"].map(|name| member_with_tls(&machine, &ca, name));
    let list = members.iter().enumerate().map(|(at, (peer, _))| format!("s{at}=http://{peer}"));
    let list = format!("--initial-cluster={}", Vec::from_iter(list).join(","));
    let start = |flags: &str| machine.start(&format!("{flags} {list}"));
    let with_http = members.each_ref().map(|(_, flags)| start(&flags.replace("https:", "http:")));
    let mut running = Vec::from(with_http.map(Member::ready));
    for (peer, flags) in &members {
        let expected = flags.contains("s0").then(|| update(flags, &format!("https://{peer}")));
        running.remove(0).stop();
        running.push(start(flags).ready());
        members.iter().for_each(|(_, flags)| put(flags));
        assert!(expected.is_none_or(|expected| first_member(&members[1].1) == expected));
    }
    assert!(running.iter().all(|member| !member.has_logged("plaintext is accepted")));
}

#[test]
fn members_with_http_with_https_and_with_both_bootstrap_one_cluster() {
    let (machine, [(a, http), (b, https), (c, both)]) =
        (Machine::new(), ["a", "b", "c"].map(member));
    let flags = [
        http,
        https.replace("peer-urls=http:", "peer-urls=https:"),
        both.replace(
            &format!("http://{c}"),
            &format!("https://{c},http://{}", free_addresses(1)[0]),
        ),
    ];
    let list =
        format!("--peer-auto-tls --initial-cluster=a=http://{a},b=https://{b},c=https://{c}");
    let running = flags.each_ref().map(|flags| machine.start(&format!("{flags} {list}")));
    let _running = running.map(Member::ready);
    flags.iter().for_each(|flags| put(flags));
}

#[test]
fn an_http_listener_needs_no_usable_files() {
    let machine = Machine::new();
    let (_, flags) = member_with_tls(&machine, &Ca::new("peers"), "s0");
    std::fs::write(machine.path().join("ca.crt"), "").unwrap();
    let member = machine.start(&flags.replace("https:", "http:")).ready();
    assert!(member.has_logged("peers are NOT verified"));
}
