//! `--discovery-endpoints`, with another server as the registry.

use serde_json::json;
use verify::cluster::{eventually, free_addresses};
use verify::http::base64;
use verify::pki::{self, Ca};

use super::machine::{LIMIT, Machine, Member, gateway, member, member_names};

#[test]
fn members_find_each_other_in_a_registry_and_restart_without_it() {
    let (machine, ca, secure) = (Machine::new(), Ca::new("registry"), free_addresses(1)[0]);
    let [(_, registry), (_, a), (peer_b, b), (_, late)] =
        ["registry", "a", "b", "late"].map(member);
    std::fs::write(machine.path().join("ca.crt"), &ca.root).unwrap();
    let [cert, key] = machine.install("own", &ca.issue(pki::server(&secure.ip().to_string())));
    let plain = gateway(&registry).address;
    let service = machine.start(&format!(
        "{registry} --listen-client-urls=http://{plain},https://{secure} --cert-file={cert} \
         --key-file={key} --trusted-ca-file=ca.crt"
    ));
    let service = service.ready();
    let by_plain = format!("--discovery-token=t --discovery-endpoints=http://{plain}");
    machine.etcd(&format!("{a} {by_plain}")).expect_text(1, "has no valid size");
    let size = json!({ "key": base64("/_etcd/registry/t/_config/size"), "value": base64("2") });
    for (path, request) in [
        ("kv/put", size),
        ("auth/user/add", json!({ "name": "root", "password": "secret" })),
        ("auth/user/grant", json!({ "user": "root", "role": "root" })),
        ("auth/enable", json!({})),
    ] {
        gateway(&registry).call(&format!("/v3/{path}"), &request);
    }

    let by_plain = format!("{by_plain} --discovery-user=root --discovery-password=secret");
    let file = json!({
        "name": "b",
        "listen-peer-urls": format!("http://{peer_b}"),
        "listen-client-urls": format!("http://{}", gateway(&b).address),
        "discovery-config": { "token": "t", "client": {
            "endpoints": [free_addresses(1)[0].to_string(), secure.to_string()],
            "secure": { "cacert": "ca.crt", "cert": cert, "key": key },
            "auth": { "username": "root", "password": "secret" },
        }},
    });
    std::fs::write(machine.path().join("b.json"), file.to_string()).unwrap();
    let lines = [format!("{a} {by_plain}"), "--config-file=b.json".to_owned()];
    let members = lines.each_ref().map(|line| machine.start(line)).map(Member::ready);
    eventually("both names", LIMIT, || (member_names(&a) == ["a", "b"]).then_some(()));
    machine.etcd(&format!("{late} {by_plain}")).expect_text(1, "2 other members have registered");

    drop((service, members));
    drop(lines.each_ref().map(|line| machine.start(line)).map(Member::ready));
}
