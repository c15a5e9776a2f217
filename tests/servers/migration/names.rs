//! As in etcd, a member's name is only an attribute: it can change, and need not be unique.

use std::process::Command;

use serde_json::json;
use verify::cluster::eventually;
use verify::pki::Ca;

use super::machine::{LIMIT, Machine, Member, gateway, member, member_names, member_with_tls};

fn wait_for_names(flags: &str, expected: &[&str]) {
    eventually("the names", LIMIT, || (member_names(flags) == expected).then_some(()));
}

#[test]
fn a_restart_renames_a_member_and_a_copy_with_another_name_stays_out() {
    let (machine, [(peer_a, a), (peer_b, b)]) = (Machine::new(), ["a", "b"].map(member));
    let list = format!("--initial-cluster=a=http://{peer_a},b=http://{peer_b}");
    let start = |flags: &str| machine.start(&format!("{flags} {list}"));
    let id =
        || gateway(&b).call("/v3/kv/put", &json!({ "key": "YQ==" }))["header"]["member_id"].take();
    let [_first, second] = [&*a, &b].map(start).map(Member::ready);
    let before = id();
    second.stop();
    let mut copy = Command::new("cp");
    assert!(
        copy.args(["-a", "b.etcd", "c.etcd"])
            .current_dir(machine.path())
            .status()
            .unwrap()
            .success()
    );

    let _renamed = start(&format!("{b} --name=new --data-dir=b.etcd")).ready();
    wait_for_names(&a, &["a", "new"]);
    assert_eq!(id(), before);

    let (peer_c, c) = member("c");
    let copy = start(&format!("{c} --initial-advertise-peer-urls=http://{peer_c}"));
    let is_refused =
        || ["is a copy", "rolled back", "older copy"].iter().any(|it| copy.has_logged(it));
    eventually("the copy to be refused", LIMIT, || is_refused().then_some(()));
    assert!(!copy.has_logged("ready to serve") && id() == before);
    assert_eq!(member_names(&a), ["a", "new"]);
}

#[test]
fn a_new_learner_may_have_the_name_of_a_member() {
    for scheme in ["http", "https"] {
        let (machine, ca) = (Machine::new(), Ca::new("peers"));
        let [(old_peer, old), (new_peer, new)] = ["same"; 2].map(|name| match scheme {
            "http" => member(name),
            _ => member_with_tls(&machine, &ca, name),
        });
        let (old_url, new_url) =
            (format!("{scheme}://{old_peer}"), format!("{scheme}://{new_peer}"));
        let _old = machine.start(&old).ready();
        let add = json!({ "peerURLs": [new_url], "isLearner": true });
        let added = gateway(&old).call("/v3/cluster/member/add", &add);
        let new = format!(
            "{new} --data-dir=new --initial-cluster=old={old_url},same={new_url} \
             --initial-cluster-state=existing"
        );
        let learner = machine.start(&new).ready();
        assert!(!learner.has_logged(r#""level":"fatal""#));
        wait_for_names(&old, &["same", "same"]);
        learner.stop();
        let _learner = machine.start(&new).ready();
        let promote = json!({ "ID": added["member"]["ID"] });
        let promoted = || gateway(&old).post("/v3/cluster/member/promote", &promote).0 == 200;
        eventually("the promotion", LIMIT, || promoted().then_some(()));
    }
}
